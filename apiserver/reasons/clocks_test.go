package reasons_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/actors/node/clock"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// clockOffsets implements [clock.Peers].
type clockOffsets struct {
	atomic.Pointer[map[string]time.Duration]
}

func (c *clockOffsets) Nodes() []string { return slices.Sorted(maps.Keys(*c.Load())) }

func (c *clockOffsets) Offset(_ context.Context, node string) (time.Duration, error) {
	return (*c.Load())[node], nil
}

// The real clock actor (a component of the agent) runs on n1 in virtual time, and measures the others' offsets from n1
// once a minute. A node is skewed if it is more than 10 seconds from the median clock, so n1 itself is reported when n2
// and n3 agree. Of only two nodes, both are reported. flatten joins a reason and its causes with " | ".
func TestClockSkewIsReportedByName(t *testing.T) {
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, name := range []string{"n1", "n2", "n3"} {
		node := &corev1.Node{ObjectMeta: meta("", name)}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		value, err := api.Encode(node)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(node), Value: value})
	}
	state, err := journal.NewState(api.Decode).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	peers := &clockOffsets{}
	peers.Store(&map[string]time.Duration{})
	actortest.Run(t, clock.New(clock.Config{Kernel: mailbox.Real(), Log: slog.New(slog.DiscardHandler), Node: "n1", Peers: peers}), func(k *actortest.Kit) {
		s := reasons.New(reasons.Deps{
			Node: "n1", Leader: func() string { return "n1" }, Hub: func() *journal.Hub { return journal.NewHub(state) },
			Actor: func(_ context.Context, path string, _ api.Key) (*messages.Reason, error) {
				if path == why.Clock {
					return k.Ask(why.Question{}).(why.Told).Reason, nil
				}
				return why.Done("is ready"), nil
			},
		})
		line := func(node, offset, reference string) string {
			return fmt.Sprintf("node %s is ready, but its clock is skewed | its host has a clock that is %s that of node %s: synchronize the clocks (NTP)", node, offset, reference)
		}
		for _, c := range []struct {
			offsets map[string]time.Duration
			want    []string
		}{
			{map[string]time.Duration{"n2": 0, "n3": 960*time.Hour - time.Second}, []string{line("n3", "40d ahead of", "n1")}},
			{map[string]time.Duration{"n2": 3 * time.Hour, "n3": 3 * time.Hour}, []string{line("n1", "3h behind", "n2")}},
			{map[string]time.Duration{"n2": 30 * time.Second}, []string{line("n1", "30s behind", "n2"), line("n2", "30s ahead of", "n1")}},
			{map[string]time.Duration{"n2": 5 * time.Second, "n3": 0}, nil},
		} {
			peers.Store(&c.offsets)
			k.Advance(61 * time.Second)
			list, err := s.ListReasons(context.Background(), &messages.ListReasons{})
			var got []string
			for _, r := range list.GetReasons() {
				got = append(got, flatten(r))
			}
			if err != nil || !slices.Equal(got, c.want) {
				t.Errorf("%v: %q, %v; want %q", c.offsets, got, err, c.want)
			}
			if r, err := s.AskActor(context.Background(), &messages.AskActor{Path: why.Clock}); err != nil || len(r.Causes) != len(c.want) {
				t.Errorf("%v: the query of doctor returns %v, %v", c.offsets, r, err)
			}
		}
	})
}
