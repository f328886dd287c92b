package reasons_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
)

func TestAContainerThatSurvivesSIGKILL(t *testing.T) {
	w := newWatched()
	p := w.pod("db")
	survivor := why.OfContainer("c", why.Stuck(catalog.KillFailed, "has survived SIGKILL"))

	// Only the Event shows a list that the ready pod needs attention.
	w.says[api.KeyOf(p)] = why.For(why.Waiting(catalog.Restarting, "is ready, but a container is being restarted"), survivor)
	w.objects = append(w.objects, &corev1.Event{
		ObjectMeta: meta("team", "db.1"), Type: corev1.EventTypeWarning, Reason: catalog.KillFailed, LastTimestamp: minutesAgo(4),
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Pod", Namespace: "team", Name: "db", UID: p.UID},
	})
	if r := w.expectEverywhere(t, p, rule.Error, catalog.KillFailed); len(r.Causes) != 1 || !strings.Contains(r.NextStep, "frozen file system") {
		t.Errorf("got %v, want one cause and a next step", r)
	}

	p.DeletionTimestamp = new(minutesAgo(3))
	w.says[api.KeyOf(p)] = why.For(why.Waiting(catalog.Terminating, "is terminating"), survivor)
	if r := w.expectEverywhere(t, p, rule.Error, catalog.KillFailed); r.Code != catalog.TerminatingTooLong {
		t.Errorf("the pod has the code %s, want TerminatingTooLong", r.Code)
	}
}
