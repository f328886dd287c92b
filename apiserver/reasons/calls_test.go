package reasons_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

func TestOnlyAnOverdueCallIsObservedOfATerminatingPod(t *testing.T) {
	for code, shown := range map[catalog.Code]bool{catalog.CallOverdue: true, catalog.VolumeNearlyFull: false} {
		w := newWatched()
		p := w.pod("app")
		p.DeletionTimestamp = new(minutesAgo(3))
		w.observe(p, why.Stuck(code, "is in the way"))
		w.expectAdvice(t, p, "is in the way", shown)
		w.expectAdvice(t, p, "troupe actors --hot", shown)
	}
}

func TestAnOverdueCallDoesNotHideThatAPodWaitsTooLong(t *testing.T) {
	for _, c := range []struct {
		step    catalog.Code
		minutes int
		want    string
	}{
		{catalog.Mounting, 1, "SEVERITY_WARNING Mounting"},
		{catalog.Mounting, 3, "SEVERITY_ERROR NotReadyTooLong"},
		{catalog.Terminating, 1, "SEVERITY_WARNING Terminating"},
		{catalog.Terminating, 3, "SEVERITY_ERROR TerminatingTooLong"},
	} {
		w := newWatched()
		p := w.pod("app")
		p.CreationTimestamp = minutesAgo(c.minutes)
		p.Spec.RestartPolicy = corev1.RestartPolicyAlways
		p.Status = corev1.PodStatus{Phase: corev1.PodPending}
		if c.step == catalog.Terminating {
			p.DeletionTimestamp = new(minutesAgo(c.minutes))
		}
		w.says[api.KeyOf(p)] = why.Waiting(c.step, "waits")
		w.observe(p, why.Warn(why.Stuck(catalog.CallOverdue, "has not finished")))
		r := must.Get(w.serve(t).GetReason(t.Context(), &messages.GetReason{Resource: "pods", Namespace: p.Namespace, Name: p.Name}))(t)
		if got := fmt.Sprint(r.Severity, " ", r.Code); got != c.want || rootcause.Of(r).Code != catalog.CallOverdue {
			t.Errorf("got %v, want %s with the root cause CallOverdue", r, c.want)
		}
	}
}
