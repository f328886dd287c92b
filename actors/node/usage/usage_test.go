package usage_test

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/usage"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The actor samples the node's and the containers' resource usage. CPU rates are in nanocores, and need two samples.
// The test's container uses a quarter of a core and 5 MiB.

// machine uses two cores.
type machine struct{ booted time.Time }

func (m machine) Usage(context.Context) (container.Use, error) {
	return container.Use{CPU: 2 * time.Since(m.booted), Memory: 1 << 30, At: time.Now()}, nil
}

func run(t *testing.T, body func(k *actortest.Kit, r *fake.Runtime)) {
	t.Helper()
	var r *fake.Runtime
	var c usage.Config
	actortest.Run(t, func() actor.Actor { return usage.New(c)() }, func(k *actortest.Kit) {
		r = fake.New(fake.Options{})
		c = usage.Config{Kernel: mailbox.Real(), Log: slog.New(slog.DiscardHandler), Runtime: r, Host: machine{time.Now()}}
		r.AddImage("busy:1", fake.Behaviour{CPU: 0.25, Memory: 5 << 20})
		k.Play("asker", nil)
		k.Play("other", nil)
		body(k, r)
	})
}

// startContainer runs a container of the pod u.
func startContainer(t *testing.T, r *fake.Runtime, name string) {
	t.Helper()
	ctx, of := context.Background(), container.Pod{Namespace: "default", Name: "p", UID: "u"}
	if err := r.Configure(ctx, container.Network{PodCIDR: netip.MustParsePrefix("10.244.0.0/24")}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.RunSandbox(ctx, container.SandboxSpec{ID: "u", Pod: of}); err != nil {
		t.Fatal(err)
	}
	if err := r.Create(ctx, container.Spec{ID: name, Sandbox: "u", Pod: of, Name: name, Image: "busy:1"}); err != nil {
		t.Fatal(err)
	}
	if err := r.Start(ctx, name); err != nil {
		t.Fatal(err)
	}
}

// A sample is reused for up to 5 s. The first query therefore reuses the sample from the start, and the second
// takes a new one, 20 s later.
func TestAQueryReturnsRates(t *testing.T) {
	run(t, func(k *actortest.Kit, r *fake.Runtime) {
		startContainer(t, r, "c")
		k.Start()
		first := k.Ask(pod.AskUsage{}).(pod.UsageOf)
		if first.Err != nil || len(first.Usage.Pods) != 0 || first.Usage.Node.Window != 0 {
			t.Errorf("after one sample: %+v, want no rates", first)
		}
		k.Advance(20 * time.Second)
		u := k.Ask(pod.AskUsage{}).(pod.UsageOf)
		if u.Err != nil {
			t.Fatal(u.Err)
		}
		if n := u.Usage.Node; n.CPU != 2_000_000_000 || n.Memory != 1<<30 || n.Window < 15*time.Second {
			t.Errorf("unexpected node usage %+v", n)
		}
		p := u.Usage.Pods["u"]
		if len(p.Containers) != 1 || p.Containers[0].Name != "c" || p.Containers[0].CPU != 250_000_000 || p.Containers[0].Memory != 5<<20 {
			t.Errorf("unexpected pod usage %+v", p)
		}
		if age := time.Since(p.At); age < 0 || age >= 5*time.Second {
			t.Errorf("the answer is %s old", age)
		}
	})
}

// Without queries, the actor samples once a minute, and the first sample gives no rate.
func TestHistoryIsRecorded(t *testing.T) {
	run(t, func(k *actortest.Kit, r *fake.Runtime) {
		startContainer(t, r, "c")
		k.Advance(10 * time.Minute)
		machine, one := k.Ask(pod.AskUsagePast{}).(*pod.UsagePast), k.Ask(pod.AskUsagePast{Pod: "u"}).(*pod.UsagePast)
		if n := len(machine.Points); n < 8 || n > 10 || machine.Points[0].CPU != 2_000_000_000 || machine.Points[n-1].Memory != 1<<30 {
			t.Errorf("unexpected node usage %+v", machine)
		}
		if n := len(one.Points); n < 8 || n > 10 || one.Points[n-1].CPU != 250_000_000 || one.Points[0].Memory != 5<<20 {
			t.Errorf("unexpected pod usage %+v", one)
		}
		if none := k.Ask(pod.AskUsagePast{Pod: "nobody"}).(*pod.UsagePast); len(none.Points) != 0 {
			t.Errorf("an unknown pod has the history %+v", none)
		}
	})
}

// The actor samples once a minute, and every 5 s for a minute after a query.
func TestQueriesRaiseTheSamplingRate(t *testing.T) {
	run(t, func(k *actortest.Kit, r *fake.Runtime) {
		k.Start()
		seen := 0
		samples := func() (n int) {
			n, seen = r.Calls("Usage")-seen, r.Calls("Usage")
			return n
		}
		if n := samples(); n != 1 {
			t.Errorf("%d samples at the start, want 1", n)
		}
		k.Advance(3 * time.Minute)
		if n := samples(); n != 3 {
			t.Errorf("%d samples in three minutes without a query, want 3", n)
		}
		k.Advance(30 * time.Second)
		k.Ask(pod.AskUsage{}) // the last sample is stale by now
		if n := samples(); n != 1 {
			t.Errorf("%d samples for the first query, want 1", n)
		}
		k.Ask(pod.AskUsage{})
		if n := samples(); n != 0 {
			t.Errorf("%d samples for a query right after another, want 0", n)
		}
		k.Advance(time.Minute)
		if n := samples(); n != 12 {
			t.Errorf("%d samples in the minute after a query, want 12", n)
		}
		k.Advance(5 * time.Minute)
		if n := samples(); n != 5 {
			t.Errorf("%d samples in five minutes after that, want 5", n)
		}
	})
}

func TestConcurrentQueriesShareASample(t *testing.T) {
	run(t, func(k *actortest.Kit, r *fake.Runtime) {
		k.Advance(20 * time.Second)
		before := r.Calls("Usage")
		for _, who := range []string{"asker", "other", "asker"} {
			k.Root().RequestWithCustomSender(k.PID(actortest.Path), pod.AskUsage{}, k.PID(who))
		}
		k.Advance(0)
		if a, o := len(k.Messages("asker")), len(k.Messages("other")); a != 2 || o != 1 {
			t.Errorf("answers: %d and %d", a, o)
		}
		if n := r.Calls("Usage") - before; n != 1 {
			t.Errorf("%d samples, want 1", n)
		}
	})
}

func TestAFailureIsReturnedAndTheNextQueryRetries(t *testing.T) {
	run(t, func(k *actortest.Kit, r *fake.Runtime) {
		k.Start()
		k.Advance(20 * time.Second)
		r.Inject(fake.Fault{Method: "Usage", Err: container.ErrGone})
		if u := k.Ask(pod.AskUsage{}).(pod.UsageOf); !errors.Is(u.Err, container.ErrGone) || u.Usage != nil {
			t.Errorf("got %+v, want ErrGone and no usage", u)
		}
		if u := k.Ask(pod.AskUsage{}).(pod.UsageOf); u.Err != nil || u.Usage.Node.Window != 20*time.Second {
			t.Errorf("got %+v, want a window of 20s", u)
		}
	})
}

func TestARestartMeasuresAnew(t *testing.T) {
	run(t, func(k *actortest.Kit, _ *fake.Runtime) {
		k.Advance(20 * time.Second)
		k.Crash()
		if u := k.Ask(pod.AskUsage{}).(pod.UsageOf); u.Err != nil || u.Usage.Node.Window != 0 {
			t.Errorf("got %+v, want an empty window and no error", u)
		}
	})
}

// A sample is reused for 30 s, so only every second request takes a new one: 15, plus one at the start.
func TestRequestsForLimitsShareSamples(t *testing.T) {
	run(t, func(k *actortest.Kit, r *fake.Runtime) {
		k.Start()
		for range 30 {
			if reached := k.Ask(usage.AskLimits{}).(usage.LimitsReached); reached.Err != nil {
				t.Fatal(reached.Err)
			}
			k.Advance(20 * time.Second)
		}
		if n := r.Calls("Usage"); n > 16 {
			t.Errorf("%d samples in 10 minutes", n)
		}
	})
}
