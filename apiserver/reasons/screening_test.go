package reasons_test

import (
	"context"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

func TestChecksDecodeASecretOnceAndDoNotCacheIt(t *testing.T) {
	secret := &corev1.Secret{ObjectMeta: meta("team", "release")}
	value, err := api.Encode(secret)
	must.Succeed(t, err)
	var decodes atomic.Int32
	state, err := journal.NewState(func(key api.Key, value []byte, seq uint64) (api.Object, error) {
		decodes.Add(1)
		return api.Decode(key, value, seq)
	}).Apply(1, journal.Entry{
		Epoch:   journal.Epoch{Incarnation: 1, Term: 1},
		Changes: []journal.Change{{Key: api.KeyOf(secret), Value: value}},
	})
	must.Succeed(t, err)
	hub := journal.NewHub(state)
	s := reasons.New(reasons.Deps{
		Node: "n1", Leader: func() string { return "n1" }, Hub: func() *journal.Hub { return hub },
		Actor: func(context.Context, string, api.Key) (*messages.Reason, error) { return nil, supervise.ErrUnknown },
	})

	checkProblems(t, s)
	checkProblems(t, s)
	if n := decodes.Load(); n != 1 {
		t.Fatalf("two checks decoded the Secret %d times, want once", n)
	}
	journal.MustGet[*corev1.Secret](hub, "team", "release")
	if decodes.Load() != 2 {
		t.Error("the checks left the decoded Secret in the cache")
	}
}
