//go:build integration

package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"
)

// reaches returns an error unless b can connect to a.
func reaches(b, a *Host) error {
	var l net.Listener
	if err := a.In(func() (err error) {
		l, err = net.Listen("tcp", a.Addr.String()+":0")
		return err
	}); err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	c, err := b.Dial(ctx, "tcp", l.Addr().String())
	if err != nil {
		return err
	}
	return c.Close()
}

// The hosts are network namespaces on a virtual switch. Cut disconnects a host, Drop discards the packets from one host
// to another, Slow limits the traffic to a host in kbit/s, and Heal undoes them all.
func TestSwitchInjectsAndHealsFaults(t *testing.T) {
	s := NewSwitch(t)
	a, b, c := NewHost(t, Options{Switch: s}), NewHost(t, Options{Switch: s}), NewHost(t, Options{Switch: s})
	waitAllConnected := func(when string) {
		t.Helper()
		for _, pair := range [][2]*Host{{a, b}, {b, a}, {a, c}, {c, b}} {
			Eventually(t, waitTimeout, when, func() error { return reaches(pair[0], pair[1]) }) // a reconnected port takes a moment to forward
		}
	}
	waitAllConnected("at first")
	s.Cut(c)
	Eventually(t, waitTimeout, "with another one cut off", func() error { return errors.Join(reaches(a, b), reaches(b, a)) })
	if reaches(a, c) == nil || reaches(c, a) == nil {
		t.Error("the host that is cut off is reached, or reaches another")
	}
	s.Heal()
	waitAllConnected("healed")
	s.Drop(a, b)
	if reaches(a, b) == nil {
		t.Error("a connection succeeded despite Drop")
	}
	s.Heal()
	s.Slow(b, 64)
	waitAllConnected("slow")
	s.Heal()
	c.Reboot()
	waitAllConnected("after a reboot")
}
