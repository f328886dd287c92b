//go:build integration && long

package reachability_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

// A token is the text in a packet that identifies its probe.
type token string

var (
	tokenPattern = regexp.MustCompile(`reach-\d{8}`)
	tokenCount   atomic.Int64
)

func newToken() token { return token(fmt.Sprintf("reach-%08d", tokenCount.Add(1))) }

// tap records the tokens that pass one point of a network namespace.
type tap struct{ tokens sync.Map }

func (p *tap) saw(id token) bool {
	_, ok := p.tokens.Load(id)
	return ok
}

// tapDelivery records the TCP and UDP packets that are delivered locally. Raw sockets get them after the
// last netfilter hook, so this also detects a packet whose sender never sees a response.
func tapDelivery(t *testing.T, in enterFunc) *tap {
	p := &tap{}
	for _, domain := range []int{unix.AF_INET, unix.AF_INET6} {
		for _, protocol := range []int{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			p.record(t, in, domain, protocol, "")
		}
	}
	return p
}

// tapLink records the frames on an interface, or on all interfaces if link is empty.
func tapLink(t *testing.T, in enterFunc, link string) *tap {
	p := &tap{}
	allProtocols := binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL}) // in network byte order
	p.record(t, in, unix.AF_PACKET, int(allProtocols), link)
	return p
}

// record reads from a raw socket until the test ends.
func (p *tap) record(t *testing.T, in enterFunc, domain, protocol int, link string) {
	var socket *os.File
	var reading sync.WaitGroup
	must.Succeed(t, in(func() error {
		fd, err := unix.Socket(domain, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, protocol)
		if err != nil {
			return err
		}
		socket = os.NewFile(uintptr(fd), "tap")
		t.Cleanup(func() { socket.Close(); reading.Wait() })
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20); err != nil || link == "" {
			return err
		}
		device, err := net.InterfaceByName(link)
		if err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: device.Index})
	}))
	reading.Go(func() {
		for packet := make([]byte, 512); ; {
			n, err := socket.Read(packet)
			if err != nil {
				if !errors.Is(err, os.ErrClosed) {
					t.Errorf("a tap stopped: %v", err)
				}
				return
			}
			if id := tokenPattern.Find(packet[:n]); id != nil {
				p.tokens.Store(token(id), true)
			}
		}
	})
}
