package podworker

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A container that fails its liveness probe stays ready until it exits, which it may never do.
func TestAReadyPodRefersToAContainerThatIsBeingStopped(t *testing.T) {
	s := stateWith(active, "main a started", "main b started")
	s.lastStatus.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	if got := s.blockingChildren(); len(got) > 0 || s.reason().Code != catalog.OK {
		t.Errorf("got %v and the children %q, want OK and none", s.reason(), got)
	}
	s.children["b"].report.Ending = true
	if got := s.blockingChildren(); !slices.Equal(got, []string{"b"}) || s.reason().Code != catalog.Restarting {
		t.Errorf("got %v and the children %q, want Restarting and b", s.reason(), got)
	}
}

// A hung app fails both probes, and can take its whole grace period to stop.
func TestAFailingReadinessProbeStaysACauseWhileItsContainerIsStopped(t *testing.T) {
	s := stateWith(active, "main a started")
	s.probes = []*prober{{name: "a.readiness", container: &s.pod.Spec.Containers[0], kind: pod.Readiness, current: &pod.Examine{}}}
	if got := s.blockingChildren(); !slices.Equal(got, []string{"a.readiness"}) {
		t.Errorf("got the children %q, want the probe", got)
	}
	s.children["a"].report.Ending = true
	if got := s.blockingChildren(); !slices.Equal(got, []string{"a", "a.readiness"}) {
		t.Errorf("got the children %q during the stop, want the container and the probe", got)
	}
}

func TestReasonsOfAPodThatRestartsOrTerminates(t *testing.T) {
	killAt, busy := noon.Add(time.Minute), errors.New("busy")
	claimDevices := func(s *state) { s.pod.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu"}} }
	for _, c := range []struct {
		phase  phase
		change func(*state)
		code   catalog.Code
		text   string
		next   time.Time
	}{
		{recreating, func(*state) {}, catalog.SandboxFailed, "its sandbox failed", time.Time{}},
		{recreating, func(s *state) { s.sandbox.restartAll = true }, catalog.Restarting, "restart rule", time.Time{}},
		{stopping, func(*state) {}, catalog.Terminating, "is terminating", time.Time{}},
		{stopping, func(s *state) { s.termination = termination{draining, killAt} }, catalog.Terminating, "waits for the ingress", killAt},
		{stopping, func(s *state) { s.termination = termination{stoppingContainers, killAt} }, catalog.Terminating, "is terminating", killAt},
		{stopping, func(s *state) { s.shutdown.suspends = true }, catalog.NodeShutdown, "shutting down", time.Time{}},
		{finishing, func(*state) {}, catalog.CommitPending, "is being reported", time.Time{}},
		{finishing, claimDevices, catalog.Terminating, "is releasing its devices", time.Time{}},
		{finishing, func(s *state) { claimDevices(s); s.devicesUnprepared(busy, noon) }, catalog.CleanupFailed, "its devices: busy", time.Time{}},
		{removing, func(*state) {}, catalog.Deleting, "is being removed", time.Time{}},
		{removing, func(s *state) { s.removalStepDone(cleanupSandbox, busy, noon) }, catalog.CleanupFailed, "sandbox cannot be removed: busy", time.Time{}},
		{cleanedUp, func(*state) {}, catalog.OK, "has terminated", time.Time{}},
		{cleanedUp, func(s *state) { s.gone = true }, catalog.Deleting, "about to delete it", time.Time{}},
	} {
		s := stateWith(c.phase, "main c started")
		c.change(s)
		if r := s.reason(); r.Code != c.code || !strings.Contains(r.Text, c.text) || !proto.Equal(r.NextTry, why.Time(c.next)) {
			t.Errorf("%s: got %v, want %s with %q and the next step at %v", c.phase, r, c.code, c.text, c.next)
		}
	}
}

func TestAPodRefersToTheContainersThatItWaitsFor(t *testing.T) {
	for _, c := range []struct {
		name  string
		phase phase
		parts []string
		want  string
	}{
		{"the next init container", active, []string{"init a done", "init b waits", "main c"}, "b"},
		{"a main container that has failed", active, []string{"main c failed", "look e waits"}, "c"},
		{"those that have not stopped", stopping, []string{"main c stopped", "main d started"}, "d"},
		{"none once their workers are stopped", removing, []string{"main c stopped"}, ""},
	} {
		if got := strings.Join(stateWith(c.phase, c.parts...).blockingChildren(), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// readyWorker returns the worker of an active pod. Its container is ready, and its Ready condition changed at noon.
func readyWorker(status corev1.ConditionStatus, message string) *worker {
	s := stateWith(active, "main c started")
	s.children["c"].report.Status.Ready = true
	s.lastStatus.Conditions = []corev1.PodCondition{
		{Type: corev1.PodReady, Status: status, Message: message, LastTransitionTime: metav1.NewTime(noon)},
		{Type: corev1.PodScheduled, Status: corev1.ConditionTrue},
	}
	return &worker{state: *s, work: mailbox.Real().New(), children: map[string]*actor.PID{"c": {Id: "c"}}}
}

func TestWhyBlamesAReadinessGateOnlyIfTheContainersAreReady(t *testing.T) {
	w := readyWorker(corev1.ConditionFalse, "the gate lb is closed")
	if r := w.Why(api.Key{}); r.Code != catalog.ReadinessGate || !strings.Contains(r.Text, "the gate lb is closed") || !r.Since.AsTime().Equal(noon) {
		t.Errorf("got %v, want ReadinessGate with the condition's message and time", r)
	}
	w.state.children["c"].report.Status.Ready = false
	if r := w.Why(api.Key{}); r.Code != catalog.NotReady || len(r.Causes) != 1 {
		t.Errorf("got %v, want NotReady with the container as its cause", r)
	}
}

func TestWhyReportsAReadyPodThatFlaps(t *testing.T) {
	w := readyWorker(corev1.ConditionTrue, "")
	for range flapCount {
		w.flaps.observe(w.state.lastStatus, time.Now())
		w.flaps.observe(&corev1.PodStatus{}, time.Now())
	}
	if r := w.Why(api.Key{}); r.Code != catalog.ReadinessFlapping {
		t.Errorf("got %v, want ReadinessFlapping", r)
	}
}

func TestWhyShowsTheNextRetryOfAStuckPod(t *testing.T) {
	w := &worker{state: *stateWith(removing, "main c stopped"), nextRetry: noon}
	w.state.removalStepDone(cleanupSandbox, errors.New("busy"), noon)
	if r := w.Why(api.Key{}); r.State != messages.ReasonState_REASON_STATE_STUCK || !r.NextTry.AsTime().Equal(noon) {
		t.Errorf("got %v, want a stuck pod with a retry at noon", r)
	}
}

func TestWhyWorksBeforeTheWorkerHasItsPod(t *testing.T) {
	if r := new(worker).Why(api.Key{}); r.Code != catalog.NodeStarting {
		t.Errorf("got %v, want NodeStarting", r)
	}
}
