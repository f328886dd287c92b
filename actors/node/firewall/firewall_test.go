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

func run(t *testing.T, body func(k *actortest.Kit, f *fake.Firewalls, told *[]netproxy.Barred)) {
	t.Helper()
	var kit *actortest.Kit
	f := &fake.Firewalls{}
	var told []netproxy.Barred
	producer := func() actor.Actor {
		return firewall.New(firewall.Config{
			Kernel: mailbox.Real(), Log: kit.Log(), Firewalls: f, Machine: func() *actor.PID { return kit.PID("node/machine") },
		})()
	}
	actortest.Run(t, producer, func(k *actortest.Kit) {
		kit = k
		k.Play("node/machine", func(ctx actor.Context) {
			if m, ok := ctx.Message().(netproxy.Barred); ok {
				told = append(told, m)
			}
		})
		k.Start()
		body(k, f, &told)
	})
}

func TestAllowRulesAreRestoredAfterAReload(t *testing.T) {
	run(t, func(k *actortest.Kit, f *fake.Firewalls, _ *[]netproxy.Barred) {
		if room, _ := f.Room(); !room {
			t.Fatal("none at first")
		}
		for _, mute := range []bool{false, true} {
			f.Load(nil, mute, nil)
			if mute { // only a sync reveals that the firewall sends no notifications
				k.Crash()
				f.Load(nil, mute, nil)
			}
			k.Advance(16 * time.Second)
			if room, _ := f.Room(); !room {
				t.Errorf("none after it was loaded anew, mute: %v", mute)
			}
		}
	})
}

func TestFrequentChangesAreCoalesced(t *testing.T) {
	run(t, func(k *actortest.Kit, f *fake.Firewalls, _ *[]netproxy.Barred) {
		_, before := f.Room()
		for range 100 {
			f.Load(nil, false, nil)
			k.Advance(10 * time.Millisecond)
		}
		k.Advance(time.Second)
		if room, looks := f.Room(); !room || looks-before > 3 {
			t.Errorf("room %v, looked at %d times in a second", room, looks-before)
		}
	})
}

func TestAFailureIsReportedOnceAndRetried(t *testing.T) {
	run(t, func(k *actortest.Kit, f *fake.Firewalls, told *[]netproxy.Barred) {
		f.Load([]netproxy.Barrier{{Firewall: "one", Why: "it is starting", Remedy: "wait"}}, false, nil)
		k.Advance(time.Second)
		f.Load(nil, false, nil)
		k.Advance(time.Minute)
		if len(*told) != 0 {
			t.Errorf("told %v of a firewall that was starting", *told)
		}
		f.Load([]netproxy.Barrier{{Firewall: "one", Why: "owned", Remedy: "ask"}}, false, nil)
		_, before := f.Room()
		k.Advance(10 * time.Minute)
		if _, looks := f.Room(); looks-before < 10 || looks-before > 20 {
			t.Errorf("tried %d times in ten minutes", looks-before)
		}
		if len(*told) != 1 || len((*told)[0].By) != 1 {
			t.Errorf("told %v", *told)
		}
		f.Load(nil, false, errors.New("no netlink"))
		k.Advance(2 * time.Minute)
		f.Load(nil, false, nil)
		k.Advance(2 * time.Minute)
		if room, _ := f.Room(); !room || len(*told) != 2 || len((*told)[1].By) != 0 {
			t.Errorf("room %v, told %v", room, *told)
		}
	})
}
