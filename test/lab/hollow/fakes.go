package hollow

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	netfake "github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// fakeHost is an [actors.Host] with ample free resources.
type fakeHost struct{ facts host.Facts }

func newHost(addr netip.Addr) fakeHost {
	return fakeHost{host.Facts{
		Addr: addr, OS: "linux", Arch: "amd64", BootID: "hollow",
		CPUs: 8, Memory: 32 << 30, MemoryFree: 24 << 30, Storage: 100 << 30, StorageFree: 50 << 30, PIDs: 100, PIDsMax: 4 << 20,
	}}
}

func (h fakeHost) Facts(context.Context) (host.Facts, error) { return h.facts, nil }

func (fakeHost) Usage(context.Context) (container.Use, error) {
	return container.Use{At: time.Now()}, nil
}

// probes is an [actors.Probes] whose probes and hooks all succeed.
type probes struct{}

func (probes) Probe(context.Context, pod.Target, *corev1.Probe) pod.Answer {
	return pod.Answer{Outcome: pod.Passed}
}

func (probes) Hook(context.Context, pod.Target, *corev1.LifecycleHandler) error { return nil }

// stopwatch records when an event first happens after it was reset.
type stopwatch struct {
	since atomic.Int64 // Unix nanoseconds
	first atomic.Int64 // likewise; 0: not yet
}

func (s *stopwatch) reset(now time.Time) {
	s.since.Store(now.UnixNano())
	s.first.Store(0)
}

// record notes an event that ends now, unless it began before the reset.
func (s *stopwatch) record(began time.Time) {
	if began.UnixNano() >= s.since.Load() {
		s.first.CompareAndSwap(0, time.Now().UnixNano())
	}
}

// stopped returns the zero time if there was no event yet.
func (s *stopwatch) stopped() time.Time {
	if at := s.first.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}

// lease takes the keeper's place, and records when the leader grants a lease.
type lease struct{ stopwatch }

func (l *lease) Extend(_ context.Context, sent time.Time, _ time.Duration) error {
	l.record(sent)
	return nil
}

// table records when the node's Service rules change.
type table struct {
	*netfake.Table
	stopwatch
}

func (t *table) Change(ctx context.Context, c ruleset.Change) error {
	began := time.Now()
	err := t.Table.Change(ctx, c)
	if err == nil {
		t.record(began)
	}
	return err
}
