package reasons_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/messages"
)

func TestEveryExpiringCredentialIsAProblem(t *testing.T) {
	var observed []*messages.Observation
	for i := range reconcile.Named + 1 {
		observed = append(observed, why.Observation(problem.Cluster, "", why.Of(strconv.Itoa(i), why.Stuck(catalog.CredentialExpiring, "expires"))))
	}
	w := newWatched()
	w.observer = func(context.Context) ([]*messages.Observation, error) { return observed, nil }
	if got := checkProblems(t, w.serve(t)).Problems; len(got) != len(observed) {
		t.Errorf("got %v, want %d problems", got, len(observed))
	}
}

func TestAnUnchangedServiceAccountGetsTheProblemOfItsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		account := &corev1.ServiceAccount{ObjectMeta: meta("team", "ci")}
		var observed []*messages.Observation
		w := newWatched()
		w.objects = append(w.objects, account)
		w.observer = func(context.Context) ([]*messages.Observation, error) { return observed, nil }
		s := w.serve(t)
		if got := checkProblems(t, s).Problems; len(got) != 0 {
			t.Fatalf("got %v, want no problem", got)
		}
		observed = append(observed, why.Observation(api.KeyOf(account), "", why.Of("a token", why.Stuck(catalog.TokenExpiring, "expires"))))
		time.Sleep(time.Minute)
		if got := checkProblems(t, s).Problems; len(got) != 1 || got[0].Object != api.KeyOf(account) {
			t.Errorf("got %v, want a problem of the ServiceAccount", got)
		}
	})
}

func TestJobsThatNothingDeletesAreAProblem(t *testing.T) {
	for _, c := range []struct {
		name string
		jobs int
		ttl  *int32
		want int
	}{
		{"below the threshold", 4999, nil, 0},
		{"at the threshold", 5000, nil, 1},
		{"with a TTL", 5000, new(int32(3600)), 0},
	} {
		synctest.Test(t, func(t *testing.T) { // a check has a time limit
			w := newWatched()
			w.objects = append(w.objects, &corev1.Namespace{ObjectMeta: meta("", "team")})
			for i := range c.jobs {
				w.objects = append(w.objects, &batchv1.Job{
					ObjectMeta: meta("team", strconv.Itoa(i)),
					Spec:       batchv1.JobSpec{TTLSecondsAfterFinished: c.ttl},
					Status:     batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue}}},
				})
			}
			if got := checkProblems(t, w.serve(t)).Problems; len(got) != c.want {
				t.Errorf("%s: got %v, want %d problems", c.name, got, c.want)
			}
		})
	}
}
