package reasons_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/annotations"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

func (w *watched) mute(key api.Key, codes string) {
	i := slices.IndexFunc(w.objects, func(o api.Object) bool { return api.KeyOf(o) == key })
	w.objects[i].SetAnnotations(map[string]string{annotations.Mute: codes})
}

// expectSent checks the codes of all problems, and that "troupe why" shows key as muted exactly if there are none.
func (w *watched) expectSent(t *testing.T, key api.Key, want ...string) {
	t.Helper()
	s := w.serve(t)
	var got []string
	for _, p := range checkProblems(t, s, key).Problems {
		got = append(got, p.Code)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the problems are %q, want %q", got, want)
	}
	r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
	must.Succeed(t, err)
	if muted := len(want) == 0; rootcause.IsMuted(r) != muted || r.Severity < messages.Severity_SEVERITY_WARNING {
		t.Errorf("got %v, want a problem with muted=%t", r, muted)
	}
}

func TestAMuteCoversOnlyItsCodes(t *testing.T) {
	for codes, want := range map[string][]string{
		"*":                                 nil,
		"CrashLoopBackOff, ImagePullFailed": nil,
		"CrashLoopBackOff":                  {catalog.ImagePullFailed},
		"ImagePullFailed":                   {catalog.CrashLoopBackOff},
		"":                                  {catalog.CrashLoopBackOff},
	} {
		t.Run(codes, func(t *testing.T) {
			w := newWatched()
			app := w.workload("app", why.For(why.Waiting(catalog.NotReady, "is not ready"),
				why.Of("container a", why.Stuck(catalog.CrashLoopBackOff, "has exited")),
				why.Of("container b", why.Stuck(catalog.ImagePullFailed, "has no image"))))
			w.mute(app, codes)
			w.expectSent(t, app, want...)
			w.expectSent(t, api.Key{Resource: "pods", Namespace: "team", Name: "app-x"}, want...)
		})
	}
}

func TestAMuteEndsAtItsNamespace(t *testing.T) {
	for namespace, want := range map[string][]string{"team": nil, "other": {catalog.CrashLoopBackOff}} {
		w := newWatched()
		team := &corev1.Namespace{ObjectMeta: meta("", "team")}
		w.objects = append(w.objects, team)
		w.mute(api.KeyOf(team), "*")
		database := w.workload("db", why.Stuck(catalog.CrashLoopBackOff, "has exited"))
		client := w.pod("client")
		client.Namespace = namespace
		w.says[api.KeyOf(client)] = why.For(why.Waiting(catalog.NotReady, "is not ready"), why.Object(database))
		w.expectSent(t, api.KeyOf(client), want...)
	}
}

func TestAMuteHidesNoProblemOfANode(t *testing.T) {
	w := newWatched()
	lost := w.node("n2", corev1.ConditionUnknown)
	w.says[lost] = why.Stuck(catalog.NodeUnreachable, "is unreachable")
	app := w.workload("app", why.For(why.Stuck(catalog.NodeUnreachable, "is on n2"), why.Object(lost)))
	w.mute(app, "*")
	w.mute(lost, "*")
	w.expectSent(t, app, catalog.NodeUnreachable)
	w.expectSent(t, lost, catalog.NodeUnreachable)
}

func TestMutingAFullVolumeHidesNoFailedBackup(t *testing.T) {
	w := newWatched()
	pvc := &corev1.PersistentVolumeClaim{ObjectMeta: meta("team", "data"), Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound}}
	w.objects = append(w.objects, pvc)
	key := api.KeyOf(pvc)
	w.says[key] = why.For(why.Warn(why.Waiting(catalog.BackupOverdue, "has no backup")), why.Of("its volume", why.Stuck(catalog.VolumeNearlyFull, "is full")))
	w.mute(key, catalog.VolumeNearlyFull)
	w.expectSent(t, key, catalog.BackupOverdue)
}

func TestAMutedProblemDoesNotDelayTheRecoveryFromAnother(t *testing.T) {
	w := newWatched()
	key := api.KeyOf(w.pod("app"))
	w.says[key] = why.Stuck(catalog.ProcessLimit, "has too many processes")
	w.mute(key, catalog.ProcessLimit)
	if report := checkProblems(t, w.serve(t), key); len(report.Problems) > 0 || report.Undecided[key] {
		t.Errorf("got %+v, want the pod's earlier problems to be over", report)
	}
}
