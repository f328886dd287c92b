package annotation_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/annotation"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api/command"
)

func TestFailedWritesBackOffAndAreReportedOnce(t *testing.T) {
	var (
		kit       *actortest.Kit
		publisher annotation.Publisher
		node      = &corev1.Node{}
		value     string
		failure   error // of every write
		reported  int
	)
	producer := func() actor.Actor {
		work := mailbox.Real().New()
		w := writer.New(func() *actor.PID { return kit.PID("registry") }, work)
		publisher = annotation.Publisher{Work: work, Writer: w, Key: "status", RetryMin: time.Second, RetryMax: time.Minute}
		return actor.ReceiveFunc(func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case string:
				value = m
			case step.Continuation:
				m.Run(ctx)
			case *command.Committed:
				if publisher.Committed(ctx, m) != nil {
					reported++
				}
			}
			publisher.Set(ctx, node, value)
		})
	}
	actortest.Run(t, producer, func(k *actortest.Kit) {
		kit = k
		k.Play("registry", func(ctx actor.Context) {
			m := ctx.Message().(*command.Commit)
			if failure == nil {
				node = m.Changes[0].Object.(*corev1.Node)
			}
			ctx.Respond(&command.Committed{ID: m.ID, Results: []command.Result{{Err: failure}}})
		})
		conflict := apierrors.NewConflict(corev1.Resource("nodes"), "n1", errors.New("changed"))
		for _, c := range []struct {
			what, value      string
			failure          error
			wait             time.Duration
			writes, reported int
			want             string
		}{
			{"failures at 0, 1 and 3 s", "a", errors.New("denied"), 3 * time.Second, 3, 1, "map[]"},
			{"a new value during the backoff", "b", nil, 3 * time.Second, 0, 0, "map[]"},
			{"the retry at 7 s", "b", nil, time.Second, 1, 0, "map[status:b]"},
			{"a conflict", "", conflict, 0, 1, 0, "map[status:b]"},
			{"the removal, after the shortest delay", "", nil, time.Second, 1, 0, "map[]"},
		} {
			failure, reported = c.failure, 0
			k.Tell(c.value)
			k.Advance(c.wait)
			writes, got := len(k.Messages("registry")), fmt.Sprint(node.Annotations)
			if writes != c.writes || reported != c.reported || got != c.want {
				t.Errorf("%s: %d writes, %d errors and %s, want %d, %d and %s", c.what, writes, reported, got, c.writes, c.reported, c.want)
			}
		}
	})
}
