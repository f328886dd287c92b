package main

import (
	"reflect"
	"sync/atomic"

	"golang.zx2c4.com/wireguard/conn"
)

// familyBind sends each IP family through its own [conn.StdNetBind]. That type pools its destination addresses,
// and copies only four bytes of an IPv6 address into one that last held an IPv4 address.
type familyBind struct {
	conn.Bind // never opened; it provides the methods that need no socket

	ipv4, ipv6 atomic.Pointer[conn.StdNetBind] // ipv4 owns the sockets of both
}

func newFamilyBind() *familyBind {
	closed := conn.NewStdNetBind().(*conn.StdNetBind)
	b := &familyBind{Bind: closed}
	b.ipv4.Store(closed)
	b.ipv6.Store(closed)
	return b
}

// Open implements [conn.Bind].
func (b *familyBind) Open(port uint16) ([]conn.ReceiveFunc, uint16, error) {
	ipv4, ipv6 := conn.NewStdNetBind().(*conn.StdNetBind), new(conn.StdNetBind)
	receivers, port, err := ipv4.Open(port)
	if err != nil {
		return nil, 0, err
	}
	// A second bind cannot open the same port, but a copy shares the sockets. Copying is safe only here, while the
	// pools are unused and no other goroutine has the bind. go vet would reject a plain assignment.
	reflect.ValueOf(ipv6).Elem().Set(reflect.ValueOf(ipv4).Elem())
	b.ipv4.Store(ipv4)
	b.ipv6.Store(ipv6)
	return receivers, port, nil
}

// Send implements [conn.Bind].
func (b *familyBind) Send(datagrams [][]byte, to conn.Endpoint) error {
	if to.DstIP().Is6() {
		return b.ipv6.Load().Send(datagrams, to)
	}
	return b.ipv4.Load().Send(datagrams, to)
}

// SetMark implements [conn.Bind].
func (b *familyBind) SetMark(mark uint32) error { return b.ipv4.Load().SetMark(mark) }

// Close implements [conn.Bind].
func (b *familyBind) Close() error { return b.ipv4.Load().Close() }
