package sdk

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/messages"
)

func TestOnlySafeCallsWaitForALeader(t *testing.T) {
	unavailable := status.New(codes.Unavailable, "")
	refusal := func(cause metav1.CauseType) *status.Status {
		data, err := encode(&metav1.Status{Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: cause}}}}, metav1.Unversioned.WithKind("Status"))
		if err != nil {
			t.Fatal(err)
		}
		s, err := unavailable.WithDetails(&messages.RequestRefused{Status: data})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	const createToken, createObject = messages.Cluster_CreateToken_FullMethodName, messages.Objects_CreateObject_FullMethodName
	for name, c := range map[string]struct {
		failure callFailure
		want    time.Duration
	}{
		"a rejected token":           {callFailure{unavailable, createToken, rejected}, time.Minute},
		"a token that may exist":     {callFailure{unavailable, createToken, noResponse}, 0},
		"an agent that is down":      {callFailure{unavailable, createToken, notSent}, 0},
		"an unreachable node":        {callFailure{unavailable, messages.Agent_ListActors_FullMethodName, rejected}, 0},
		"a write without a leader":   {callFailure{refusal(causeNoLeader), createObject, rejected}, time.Minute},
		"a write with another cause": {callFailure{refusal("Other"), createObject, rejected}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var reported time.Duration
			pool := &serverPool{leaderWait: time.Minute, onLeaderWait: func() func() {
				began := time.Now()
				return func() { reported += time.Since(began) }
			}}
			began := time.Now()
			err := pool.withLeaderWait(t.Context(), func() error { return &c.failure })
			if waited := time.Since(began); err == nil || waited != c.want {
				t.Errorf("%s: returned %v after %s, want the failure after %s", name, err, waited, c.want)
			}
			if reported != c.want {
				t.Errorf("%s: reported a wait of %s, want %s", name, reported, c.want)
			}
		})
	}
}
