package images_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// These tests cover kubelet credential provider plugins. r.Offer puts an image in the fake registry. The fake actor
// "asker" requests it with find, and expectReplies checks what it has received (both in images_test.go). find's empty
// policy is IfNotPresent. "present" means that no pull was needed.

// providers has the plugins good, failing and hanging. Each matches the images that start with its name.
type providers struct{ calls, hanging atomic.Int32 }

var token = container.Auth{Username: "node", Password: "token", Provider: "good"}

func (*providers) Matching(image string) []string {
	if name, _, found := strings.Cut(image, "/"); found {
		return []string{name}
	}
	return nil
}

func (p *providers) Credentials(ctx context.Context, provider, _ string) ([]container.Auth, error) {
	p.calls.Add(1)
	switch provider {
	case "good":
		return []container.Auth{token}, nil
	case "hanging":
		p.hanging.Add(1)
		<-ctx.Done()
		p.hanging.Add(-1)
	}
	return nil, errors.New("the plugin failed")
}

func runWithProviders(t *testing.T, body func(k *actortest.Kit, r *fake.Runtime, p *providers)) {
	t.Helper()
	r, p := fake.New(fake.Options{}), &providers{}
	config := images.Config{Kernel: mailbox.Real(), Log: slog.New(slog.DiscardHandler), Runtime: r, Feed: secretFeed{}, Providers: p}
	actortest.Run(t, func() actor.Actor { return images.New(config)() }, func(k *actortest.Kit) {
		k.Play("asker", nil)
		k.Start()
		body(k, r, p)
	})
}

func TestAPresentImageNeedsNoPlugin(t *testing.T) {
	runWithProviders(t, func(k *actortest.Kit, r *fake.Runtime, p *providers) {
		r.Offer("good/app:1", fake.Offer{Auth: token})
		k.TellFrom("asker", find("good/app:1", ""))
		expectReplies(t, k, "asker", "pulling, pulled in 0s")
		k.TellFrom("asker", find("good/app:1", ""))
		expectReplies(t, k, "asker", "present")
		if n := p.calls.Load(); n != 1 {
			t.Errorf("the plugin ran %d times, want 1", n)
		}
	})
}

func TestAFailingPluginFailsOnlyPullsThatNeedIt(t *testing.T) {
	runWithProviders(t, func(k *actortest.Kit, r *fake.Runtime, _ *providers) {
		r.Offer("failing/public:1", fake.Offer{})
		r.Offer("failing/private:1", fake.Offer{Auth: token})
		k.TellFrom("asker", find("failing/public:1", ""))
		expectReplies(t, k, "asker", "pulling, pulled in 0s")
		k.TellFrom("asker", find("failing/private:1", ""))
		all := k.Messages("asker")
		if err := all[len(all)-1].(pod.ImageFound).Err; !errors.Is(err, container.ErrDenied) || !strings.HasPrefix(err.Error(), "the plugin failed; ") {
			t.Errorf("got %v, want ErrDenied after the plugin's error", err)
		}
	})
}

// Ten hanging lookups would fill all four pull slots. In the end, pod0 requests another image, which cancels its
// lookup.
func TestAHangingPluginHoldsNoPullSlot(t *testing.T) {
	runWithProviders(t, func(k *actortest.Kit, r *fake.Runtime, p *providers) {
		const waiting = 10
		r.Offer("app:1", fake.Offer{})
		for i := range waiting {
			k.Play(fmt.Sprint("pod", i), nil)
			k.TellFrom(fmt.Sprint("pod", i), find(fmt.Sprint("hanging/app:", i), ""))
		}
		k.TellFrom("asker", find("app:1", ""))
		expectReplies(t, k, "asker", "pulling, pulled in 0s")
		k.TellFrom("pod0", find("app:1", ""))
		if n := p.hanging.Load(); n != waiting-1 {
			t.Errorf("%d lookups are running after one was abandoned", n)
		}
	})
}
