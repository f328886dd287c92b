package podworker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A pod worker manages one pod's sandbox, volumes and status, and supervises a worker for each container. Its state
// machine does no I/O: each method handles one message and returns effects. pod.Keep is its first message, with the
// pod and what exists of it in the runtime.

var noon = time.Date(2026, time.January, 1, 12, 0, 0, 0, time.UTC)

func twoContainers() *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1"},
		Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyOnFailure,
			Containers:    []corev1.Container{{Name: "a", Image: "app"}, {Name: "b", Image: "app"}},
		},
		Status: corev1.PodStatus{Phase: corev1.PodRunning},
	}
}

// Replies to a previous instance can reach a restarted worker before pod.Keep.
func TestRepliesToAPreviousInstanceAreIgnored(t *testing.T) {
	var s state
	for name, effects := range map[string][]effect{
		"volumes":  s.volumesMounted(pod.Mounted{UID: "u1"}, noon),
		"unmount":  s.removalStepDone(cleanupVolumes, nil, noon),
		"desired":  s.updatePod(pod.Desired{Pod: twoContainers()}, noon),
		"look":     s.resync(pod.Found{}, noon),
		"event":    s.runtimeEvent(container.Event{Kind: container.ContainerExited, ContainerID: "u1.a.0"}),
		"written":  s.statusWritten(pod.Written{Number: 3}, noon),
		"hello":    s.childStarted("a", noon),
		"reported": s.containerReported("a", pod.ContainerReport{}, noon),
	} {
		if len(effects) > 0 {
			t.Errorf("%s: got %v, want no effects", name, effects)
		}
	}
}

// stateWith builds a worker's state in phase p. Each part gives a container's role, name and state, such as
// "init a done" or "main c runs". "side" is a sidecar, and "look" an ephemeral container. The states are:
//
//	(none)      it has no worker yet
//	new         its worker has not said hello
//	silent      its worker has not reported
//	waits       it does not run yet, or not at the moment
//	runs        it is running, but has not passed its startup probe
//	started     it is running, and has passed it
//	done        it has succeeded and will not run again
//	failed      it has failed and will not run again
//	stopped     it was stopped permanently
func stateWith(p phase, parts ...string) *state {
	s := &state{
		pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "u1"}}, lastStatus: &corev1.PodStatus{},
		phase: p, sandbox: sandbox{phase: ready, observed: &container.Sandbox{ID: "u1", Ready: true}, generation: 1}, children: map[string]*child{},
	}
	if p == stopping {
		s.termination.phase = loadingCheckpoint
	}
	for _, text := range parts {
		words := append(strings.Fields(text), "")
		role, how := words[0], words[2]
		c := corev1.Container{Name: words[1]}
		switch role {
		case "init":
			s.pod.Spec.InitContainers = append(s.pod.Spec.InitContainers, c)
		case "side":
			always := corev1.ContainerRestartPolicyAlways
			c.RestartPolicy = &always
			s.pod.Spec.InitContainers = append(s.pod.Spec.InitContainers, c)
		case "main":
			s.pod.Spec.Containers = append(s.pod.Spec.Containers, c)
		case "look":
			s.pod.Spec.EphemeralContainers = append(s.pod.Spec.EphemeralContainers, corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: c.Name}})
		}
		child := s.addChild(pod.PartOf(s.pod, c.Name), nil)
		switch how {
		case "":
			continue
		case "new":
			child.phase = spawned
			continue
		}
		child.phase = running
		if how != "silent" {
			child.report = reportOf(how)
			s.markInitialized(child)
		}
	}
	return s
}

func reportOf(how string) *pod.ContainerReport {
	r := &pod.ContainerReport{}
	started := how == "started"
	r.Status.Started = &started
	switch how {
	case "waits":
		r.Status.State.Waiting = &corev1.ContainerStateWaiting{}
	case "runs", "started":
		r.Status.State.Running = &corev1.ContainerStateRunning{}
	case "done", "failed":
		r.Over = true
		r.Status.State.Terminated = &corev1.ContainerStateTerminated{}
		if how == "failed" {
			r.Status.State.Terminated.ExitCode = 1
		}
	case "stopped":
		r.Stopped = true
		r.Status.State.Terminated = &corev1.ContainerStateTerminated{}
	default:
		panic("no such word: " + how)
	}
	return r
}

// formatEffects formats effects for comparison. "spawn c" starts container c's worker, "enter c" lets it run in the
// sandbox, and "stop c 10s" gives it a grace period. "save" writes a checkpoint, "wait" sets a timer, and "report"
// writes the pod's status. An Event appears as its reason.
func formatEffects(effects []effect) string {
	var parts []string
	for _, e := range effects {
		switch e := e.(type) {
		case spawn:
			parts = append(parts, "spawn "+e.name)
		case send:
			switch m := e.message.(type) {
			case pod.Enter:
				parts = append(parts, "enter "+e.name)
			case pod.Stop:
				text := fmt.Sprintf("stop %s %s", e.name, m.Grace)
				if m.Hooked {
					text += " hooked"
				}
				if m.Signaled {
					text += " signaled"
				}
				parts = append(parts, text)
			default:
				parts = append(parts, fmt.Sprintf("tell %s %T", e.name, m))
			}
		case writeCheckpoint:
			parts = append(parts, fmt.Sprintf("save %s %v %v", e.end.Left, e.end.Hooked, e.end.Signaled))
		case recordEvent:
			parts = append(parts, e.reason)
		case wait:
			parts = append(parts, fmt.Sprintf("wait %s %s", e.delay, strings.TrimPrefix(fmt.Sprintf("%T", e.message), "podworker.")))
		default:
			parts = append(parts, strings.TrimPrefix(fmt.Sprintf("%T", e), "podworker."))
		}
	}
	return strings.Join(parts, ", ")
}

func expectEffects(t *testing.T, what string, effects []effect, want string) {
	t.Helper()
	if got := formatEffects(effects); got != want {
		t.Errorf("%s:\n got  %s\n want %s", what, got, want)
	}
}

// TestStages checks the debug log's stages over a pod's whole lifecycle.
func TestStages(t *testing.T) {
	s := &state{}
	p := twoContainers()
	var got []string
	recordStage := func([]effect) {
		if now := s.stage().String(); len(got) == 0 || now != got[len(got)-1] {
			got = append(got, now)
		}
	}
	recordStage(nil)
	recordStage(s.initialize(pod.Keep{Pod: p}, noon))
	recordStage(s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{ID: "u1", Ready: true}}, noon))
	recordStage(s.volumesMounted(pod.Mounted{UID: "u1"}, noon))
	for _, name := range s.containerNames {
		recordStage(s.childStarted(name, noon))
		recordStage(s.containerReported(name, *reportOf("started"), noon))
	}
	p = p.DeepCopy()
	seconds := int64(10)
	p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &metav1.Time{Time: noon}, &seconds
	recordStage(s.updatePod(pod.Desired{Pod: p}, noon))
	recordStage(s.withdrawn(noon))
	for _, name := range s.containerNames {
		recordStage(s.containerReported(name, *reportOf("stopped"), noon))
	}
	recordStage(s.removalStepDone(cleanupSandbox, nil, noon))
	recordStage(s.removalStepDone(cleanupVolumes, nil, noon))
	recordStage(s.removalStepDone(cleanupFiles, nil, noon))
	want := []string{
		"idle", "preparing, sandbox creating, volumes pending", "preparing, sandbox ready, volumes pending", "active",
		"stopping, withdrawing", "stopping, terminating containers", "removing sandbox", "removing volumes", "removing files", "cleaned up",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}
