package reasons_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/messages"
)

func TestAnUnfinishedRollingUpdate(t *testing.T) {
	w := newWatched()
	controller := func(name, annotation, value string) *corev1.ReplicationController {
		rc := &corev1.ReplicationController{ObjectMeta: meta("team", name), Spec: corev1.ReplicationControllerSpec{Replicas: new(int32), Template: &corev1.PodTemplateSpec{}}}
		rc.CreationTimestamp, rc.Annotations = minutesAgo(60), map[string]string{annotation: value}
		w.objects = append(w.objects, rc)
		return rc
	}
	old := controller("web", "kubectl.kubernetes.io/original-replicas", "2")
	next := controller("web-next", "kubectl.kubernetes.io/update-source-id", "web:another-uid")
	w.expectEverywhere(t, old, messages.Severity_SEVERITY_OK, catalog.OK)

	next.Annotations["kubectl.kubernetes.io/update-source-id"] = "web:" + string(old.UID)
	next.CreationTimestamp = minutesAgo(6)
	w.expectEverywhere(t, old, rule.Info, catalog.RollingUpdateUnfinished)
	const rollback = "troupe rolling-update web web-next --rollback -n team"
	if r := w.expectEverywhere(t, next, messages.Severity_SEVERITY_OK, catalog.OK); !strings.Contains(r.String(), rollback) {
		t.Errorf("got %v, want a note with %q", r, rollback)
	}

	next.CreationTimestamp = minutesAgo(16)
	if r := w.expectEverywhere(t, old, rule.Warning, catalog.RollingUpdateUnfinished); !strings.Contains(r.String(), rollback) {
		t.Errorf("got %v, want %q", r, rollback)
	}

	w.objects = w.objects[:len(w.objects)-1] // the rename deletes the new controller first
	old.Annotations["troupe.sh/rolling-update-becomes"] = "{}"
	if r := w.expectEverywhere(t, old, rule.Warning, catalog.RollingUpdateUnfinished); strings.Contains(r.String(), "--rollback") {
		t.Errorf("got %v, but it is too late for a rollback", r)
	}
}
