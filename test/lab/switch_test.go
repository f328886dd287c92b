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

// reaches says why b does not reach a.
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

func TestASwitch(t *testing.T) {
	s := NewSwitch(t)
	a, b, c := NewHost(t, Options{Switch: s}), NewHost(t, Options{Switch: s}), NewHost(t, Options{Switch: s})
	whole := func(when string) {
		t.Helper()
		for _, pair := range [][2]*Host{{a, b}, {b, a}, {a, c}, {c, b}} {
			Eventually(t, patience, when, func() error { return reaches(pair[0], pair[1]) }) // a port that was plugged in takes a moment
		}
	}
	whole("at first")
	s.Cut(c)
	Eventually(t, patience, "with another one cut off", func() error { return errors.Join(reaches(a, b), reaches(b, a)) })
	if reaches(a, c) == nil || reaches(c, a) == nil {
		t.Error("the host that is cut off is reached, or reaches another")
	}
	s.Heal()
	whole("healed")
	s.Drop(a, b)
	if reaches(a, b) == nil {
		t.Error("what is dropped arrives")
	}
	s.Heal()
	s.Slow(b, 64)
	whole("slow")
	s.Heal()
	c.Reboot()
	whole("after a reboot")
}
