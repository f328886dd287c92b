package listener

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// An offset of 1,000 hours makes the peer's certificate look expired or not yet valid. ClockOffset must still measure
// it, and must still verify the peer's name and CA. s2 is a server and w1 a worker; newNode (listener_test.go) takes
// that role as its boolean, and open starts the node's TLS listener. Both use the real clock, so setting the caller's
// clock back puts them ahead. newFirstServer creates an unrelated cluster.
func TestClockOffsetIsMeasuredDespiteInvalidDates(t *testing.T) {
	var clock clocktest.Clock
	own := must.Get(pki.Open(t.TempDir(), clock.Now))(t)
	ca := must.Get(own.Found(must.Get(seal.Load(filepath.Join(t.TempDir(), "seal.key")))(t), ranges, "s1", local))(t)
	foreign, _ := newFirstServer(t)
	for node, l := range map[string]*Listener{
		"s2": open(t, newNode(t, ca, "s2", true), nil),
		"w1": open(t, newNode(t, ca, "w1", false), func() []string { return nil }),
	} {
		// ClockOffset reads the HTTP Date header, which has whole seconds. It returns exactly 0 for an offset within
		// one second plus the round-trip time, so that case needs no rounding. The others are rounded to the hour.
		for _, want := range []time.Duration{0, 1000 * time.Hour, -1000 * time.Hour} {
			clock.Step(-want)
			if got := must.Get(ClockOffset(t.Context(), own, node, l.address(), clock.Now))(t); got.Round(want.Abs()/1000) != want {
				t.Errorf("the offset of %s is %s, want %s", node, got, want)
			}
			clock.Step(want)
		}
		if _, err := ClockOffset(t.Context(), own, "other", l.address(), clock.Now); !errors.Is(err, pki.ErrRole) {
			t.Errorf("another node at the address: %v, want ErrRole", err)
		}
		if _, err := ClockOffset(t.Context(), foreign, node, l.address(), clock.Now); !errors.Is(err, pki.ErrForeign) {
			t.Errorf("a node of another cluster: %v, want ErrForeign", err)
		}
	}
}
