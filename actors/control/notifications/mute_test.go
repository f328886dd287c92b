package notifications

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/annotations"
)

// A check omits muted problems. w.fail reports the code Broken.
func TestMutingIsNoRecovery(t *testing.T) {
	w, key := newWorld(t, "ops"), pod("team", "web")
	mute := func(codes string) {
		w.store(key, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "web", Annotations: map[string]string{annotations.Mute: codes}}})
	}
	w.fail(key, failure)
	w.run(5 * time.Minute)
	w.expect("ops", "ERROR: pod team/web")

	mute("Broken")
	clear(w.problems)
	w.run(5 * time.Minute)
	w.expect("ops")

	mute("AnotherCode")
	w.fail(key, failure)
	w.run(5 * time.Minute)
	clear(w.problems)
	w.run(5 * time.Minute)
	w.expect("ops", "ERROR: pod team/web", "RESOLVED: pod team/web")
}

func TestAQuickUnmuteSendsANewID(t *testing.T) {
	w, key := newWorld(t, "ops"), pod("team", "web")
	w.undecided[key] = true // as for a pod that keeps crashing
	w.fail(key, failure)
	w.run(2 * time.Minute)

	w.store(key, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "web", Annotations: map[string]string{annotations.Mute: "*"}}})
	clear(w.problems)
	w.run(30 * time.Second)

	w.fail(key, failure)
	w.run(2 * time.Minute)
	if sent := w.expect("ops", "ERROR: pod team/web", "ERROR: pod team/web"); sent[0].ID == sent[1].ID {
		t.Errorf("both messages have the ID %s, want different IDs", sent[0].ID)
	}
}
