package firewall_test

import (
	"errors"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/firewall"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/fake"
)

// The actor keeps allow rules for pod traffic in the host's firewalls. On the fake, Load(barriers, mute, err) is a
// reload that removes them: barriers or err keep them from being added again, and mute suppresses the notification.
// Room returns whether the rules exist, and the number of syncs.

// run starts the actor. reports collects what it reports about firewalls that block pods.
func run(t *testing.T, body func(k *actortest.Kit, f *fake.Firewalls, reports *[]netproxy.Barred)) {
	t.Helper()
	var kit *actortest.Kit
	f := &fake.Firewalls{}
	var reports []netproxy.Barred
	producer := func() actor.Actor {
		return firewall.New(firewall.Config{
			Kernel: mailbox.Real(), Log: kit.Log(), Firewalls: f, Machine: func() *actor.PID { return kit.PID("node/machine") },
		})()
	}
	actortest.Run(t, producer, func(k *actortest.Kit) {
		kit = k
		k.Play("node/machine", func(ctx actor.Context) {
			if m, ok := ctx.Message().(netproxy.Barred); ok {
				reports = append(reports, m)
			}
		})
		k.Start()
		body(k, f, &reports)
	})
}

// A firewall without notifications is polled every 15 s.
func TestAllowRulesAreRestoredAfterAReload(t *testing.T) {
	run(t, func(k *actortest.Kit, f *fake.Firewalls, _ *[]netproxy.Barred) {
		if allowed, _ := f.Room(); !allowed {
			t.Fatal("no allow rules after the start")
		}
		for _, mute := range []bool{false, true} {
			f.Load(nil, mute, nil)
			if mute { // only a sync reveals that the firewall sends no notifications
				k.Crash()
				f.Load(nil, mute, nil)
			}
			k.Advance(16 * time.Second)
			if allowed, _ := f.Room(); !allowed {
				t.Errorf("no allow rules after a reload, mute: %v", mute)
			}
		}
	})
}

// A sync follows 500 ms after a change, so a second of changes causes at most three.
func TestFrequentChangesAreCoalesced(t *testing.T) {
	run(t, func(k *actortest.Kit, f *fake.Firewalls, _ *[]netproxy.Barred) {
		_, before := f.Room()
		for range 100 {
			f.Load(nil, false, nil)
			k.Advance(10 * time.Millisecond)
		}
		k.Advance(time.Second)
		if allowed, syncs := f.Room(); !allowed || syncs-before > 3 {
			t.Errorf("allowed: %v after %d syncs, want true after at most 3", allowed, syncs-before)
		}
	})
}

// The first two failures in a row are not reported. The retry delay doubles from a second to a minute, which gives
// about 15 syncs in ten minutes.
func TestAFailureIsReportedOnceAndRetried(t *testing.T) {
	run(t, func(k *actortest.Kit, f *fake.Firewalls, reports *[]netproxy.Barred) {
		f.Load([]netproxy.Barrier{{Firewall: "one", Why: "it is starting", Remedy: "wait"}}, false, nil)
		k.Advance(time.Second)
		f.Load(nil, false, nil)
		k.Advance(time.Minute)
		if len(*reports) != 0 {
			t.Errorf("got the reports %v for a brief failure, want none", *reports)
		}
		f.Load([]netproxy.Barrier{{Firewall: "one", Why: "owned", Remedy: "ask"}}, false, nil)
		_, before := f.Room()
		k.Advance(10 * time.Minute)
		if _, syncs := f.Room(); syncs-before < 10 || syncs-before > 20 {
			t.Errorf("%d syncs in ten minutes, want 10 to 20", syncs-before)
		}
		if len(*reports) != 1 || len((*reports)[0].By) != 1 {
			t.Errorf("got the reports %v, want one with one barrier", *reports)
		}
		// An error is only logged, so the second report is that of the recovery.
		f.Load(nil, false, errors.New("no netlink"))
		k.Advance(2 * time.Minute)
		f.Load(nil, false, nil)
		k.Advance(2 * time.Minute)
		if allowed, _ := f.Room(); !allowed || len(*reports) != 2 || len((*reports)[1].By) != 0 {
			t.Errorf("allowed: %v, reports %v; want true, and a second report without barriers", allowed, *reports)
		}
	})
}
