package agent

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The gRPC API pulls through the node's images actor. The caller gets the progress and the result, and the pull stops
// when its only caller gives up. Offer puts an image in the fake registry, which delivers it in four equal steps, here
// of 100 bytes.
func TestPullFromOutsideAnActor(t *testing.T) {
	r := fake.New(fake.Options{})
	actortest.Run(t, images.New(images.Config{Kernel: mailbox.Real(), Runtime: r}), func(k *actortest.Kit) {
		k.Start()
		r.Offer("app:1", fake.Offer{Takes: 25 * time.Second, Size: 400}) // longer than the retry interval, so the retry finds the pull in progress
		pull := func(ctx context.Context, name string, step func(container.Step)) (container.Image, error) {
			return pullImage(ctx, k.Root(), k.PID(actortest.Path), pod.PullImage{Name: name}, step)
		}
		var seen []int64
		if i, err := pull(context.Background(), "app:1", func(s container.Step) { seen = append(seen, s.BytesHere) }); err != nil || i.ID == "" {
			t.Errorf("pull = %+v, %v; want an image with an ID", i, err)
		}
		if !slices.IsSorted(seen) || !slices.Contains(seen, 100) || !slices.Contains(seen, 300) || r.Calls("Pull") != 1 {
			t.Errorf("got the progress %v and %d pulls, want rising byte counts and 1 pull", seen, r.Calls("Pull"))
		}
		if _, err := pull(context.Background(), "none:1", func(container.Step) {}); !errors.Is(err, container.ErrNotFound) {
			t.Errorf("a missing image: got %v, want ErrNotFound", err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 1100*time.Millisecond) // expires between two progress reports
		defer cancel()
		r.Offer("slow:1", fake.Offer{Takes: time.Hour})
		if _, err := pull(ctx, "slow:1", func(container.Step) {}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a timeout: got %v, want DeadlineExceeded", err)
		}
		k.Advance(2 * time.Hour)
		if _, err := r.Image(context.Background(), "slow:1"); !errors.Is(err, container.ErrNotFound) {
			t.Errorf("the image of an abandoned pull: got %v, want ErrNotFound", err)
		}
	})
}
