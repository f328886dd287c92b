package nodetest_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// The ephemeral container is named "look". w.Want checks a pod's phase and containers: "Running, c#1 running ready (3
// Error)" means that container c has restarted once, after exit code 3. Unless its fake.Behaviour differs, an image
// runs forever and exits with code 0 on SIGTERM. An image that was not added cannot be pulled. Exit(containerID(p, n),
// code) ends c's attempt n. withInitContainers (init_test.go) gives each container the image NAME:1, and makes "side" a
// sidecar. wantSteps also lists init containers, and ends with the Initialized condition. w.Nothing checks that no pod
// has left anything on the node.

// addEphemeral adds an ephemeral container to a pod, as the API's subresource does.
func addEphemeral(w *nodetest.World, pod string, change ...func(*corev1.EphemeralContainer)) {
	w.T.Helper()
	w.UpdatePod(pod, func(p *corev1.Pod) {
		e := corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon{
			Name: "look", Image: "look:1", ImagePullPolicy: corev1.PullIfNotPresent,
		}}
		for _, f := range change {
			f(&e)
		}
		p.Spec.EphemeralContainers = append(p.Spec.EphemeralContainers, e)
		p.Generation++
	})
}

func targeting(target string) func(*corev1.EphemeralContainer) {
	return func(e *corev1.EphemeralContainer) { e.TargetContainerName = target }
}

// ephemeralStatus formats the statuses of a pod's ephemeral containers.
func ephemeralStatus(p *corev1.Pod) string {
	var all []string
	for _, c := range p.Status.EphemeralContainerStatuses {
		s := fmt.Sprintf("%s#%d", c.Name, c.RestartCount)
		switch {
		case c.State.Running != nil:
			s += " runs"
		case c.State.Terminated != nil:
			s += fmt.Sprintf(" %d %s", c.State.Terminated.ExitCode, c.State.Terminated.Reason)
		case c.State.Waiting != nil:
			s += " " + c.State.Waiting.Reason
		}
		if c.Ready || c.Started != nil {
			s += ", and was asked how it is"
		}
		all = append(all, s)
	}
	return strings.Join(all, ", ")
}

func wantEphemeral(w *nodetest.World, pod, want string) {
	w.T.Helper()
	if got := ephemeralStatus(w.Pod(pod)); got != want {
		w.T.Errorf("ephemeral containers of %s: %s; want %s", pod, got, want)
	}
}

func TestEphemeralContainers(t *testing.T) {
	term := []syscall.Signal{syscall.SIGTERM}
	t.Run("run once, beside the rest", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("look:1", fake.Behaviour{Exits: true, ExitAfter: 5 * time.Second, ExitCode: 3})
			w.Make(nodetest.Pod("web"))
			addEphemeral(w, "web")
			wantEphemeral(w, "web", "look#0 runs")
			w.Want("web", "Running, c#0 running ready")
			w.Advance(5 * time.Second)
			wantEphemeral(w, "web", "look#0 3 Error")
			addEphemeral(w, "web", func(e *corev1.EphemeralContainer) { e.Name = "again" })
			wantEphemeral(w, "web", "again#0 runs, look#0 3 Error")
			w.Advance(time.Hour)
			w.RestartAgent()
			w.Advance(time.Hour)
			wantEphemeral(w, "web", "again#0 3 Error, look#0 3 Error")
			w.Want("web", "Running, c#0 running ready")
			if got := condition(w.Pod("web"), corev1.PodReady); got != "True" {
				t.Errorf("Ready is %s, want True", got)
			}
			if n := w.Runtime.Calls("Start"); n != 3 {
				t.Errorf("%d containers were started, want 3", n)
			}
			for _, e := range controltest.List[*corev1.Event](w.World, "events", "default") {
				if e.Reason == "Started" && !slices.Contains([]string{"spec.containers{c}", "spec.ephemeralContainers{look}", "spec.ephemeralContainers{again}"}, e.InvolvedObject.FieldPath) {
					t.Errorf("an event about %s", e.InvolvedObject.FieldPath)
				}
			}
			w.DeletePod("web", defaultGrace)
			w.Advance(time.Second)
			w.Nothing()
		})
	})
	t.Run("outlive an agent, and end with their pod", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("look:1", fake.Behaviour{TermAfter: time.Second})
			w.Runtime.AddImage("side:1", fake.Behaviour{TermAfter: time.Second})
			p := w.Make(nodetest.Pod("web", withInitContainers("side")))
			addEphemeral(w, "web")
			for _, restart := range []func(){w.RestartAgent, func() { w.Crash(nodetest.Path(p)) }, func() { w.Crash(nodetest.Path(p) + "/look") }} {
				restart()
				w.Advance(time.Second)
				wantEphemeral(w, "web", "look#0 runs")
			}
			w.DeletePod("web", defaultGrace)
			// Sidecars do not wait for ephemeral containers, so both are signaled together.
			for _, name := range []string{"look", "side"} {
				if got := w.Runtime.Signals(containerIDOf(p, name, 0)); !slices.Equal(got, term) {
					t.Errorf("signals %v of %s", got, name)
				}
			}
			w.Advance(2 * time.Second)
			w.Want("web", "gone")
			w.Nothing()
		})
	})
	for name, look := range map[string]fake.Behaviour{"one that runs": {}, "one that ignores SIGTERM": {IgnoreTERM: true}} {
		t.Run("keep no pod alive that has done its work: "+name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				w.Runtime.AddImage("look:1", look)
				p := w.Make(nodetest.Pod("job", nodetest.Policy(corev1.RestartPolicyNever), nodetest.Grace(5*time.Second)))
				addEphemeral(w, "job")
				w.Advance(time.Minute)
				w.Want("job", "Running, c#0 running ready")
				w.Runtime.Exit(containerID(p, 0), 0)
				w.Advance(5 * time.Second)
				w.Want("job", "Succeeded, c#0 0 Completed")
				if got := ephemeralStatus(w.Pod("job")); look.IgnoreTERM && got != "look#0 137 Error" || !look.IgnoreTERM && got != "look#0 0 Completed" {
					t.Errorf("it shows %s", got)
				}
				addEphemeral(w, "job", func(e *corev1.EphemeralContainer) { e.Name = "late" })
				w.RestartAgent()
				w.Advance(time.Minute)
				if got := w.Containers(); len(got) > 0 {
					t.Errorf("in a pod that has ended: %v, want none", got)
				}
			})
		})
	}
	t.Run("one whose image is missing keeps no pod alive either", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			p := w.Make(nodetest.Pod("job", nodetest.Policy(corev1.RestartPolicyNever)))
			addEphemeral(w, "job")
			wantEphemeral(w, "job", "look#0 ErrImagePull")
			w.Runtime.Exit(containerID(p, 0), 0)
			w.Advance(0)
			w.Want("job", "Succeeded, c#0 0 Completed")
		})
	})
	t.Run("run while an init container is stuck", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("look:1", fake.Behaviour{})
			w.Runtime.AddImage("stuck:1", fake.Behaviour{})
			w.Make(nodetest.Pod("web", withInitContainers("stuck")))
			addEphemeral(w, "web")
			wantEphemeral(w, "web", "look#0 runs")
			wantSteps(w, "web", "Pending, stuck#0 runs, c#0 PodInitializing, False ContainersNotInitialized")
			w.RestartAgent()
			w.Advance(time.Minute)
			wantEphemeral(w, "web", "look#0 runs")
			wantSteps(w, "web", "Pending, stuck#0 runs, c#0 PodInitializing, False ContainersNotInitialized")
		})
	})
	t.Run("see a container's processes, and end with them", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("look:1", fake.Behaviour{})
			p := w.Make(nodetest.Pod("web"))
			w.Runtime.Exit(containerID(p, 0), 1) // restarts immediately
			w.Runtime.Exit(containerID(p, 0), 1)
			w.Advance(0)
			w.Runtime.Exit(containerID(p, 1), 1) // in 10 s
			w.Advance(0)
			addEphemeral(w, "web", targeting("c"))
			wantEphemeral(w, "web", "look#0 CreateContainerError")
			if got := w.Pod("web").Status.EphemeralContainerStatuses[0].State.Waiting.Message; !strings.Contains(got, `target container "c": not running`) {
				t.Errorf("the message %s does not name the stopped target", got)
			}
			w.Advance(30 * time.Second)
			w.Want("web", "Running, c#2 running ready (1 Error)")
			wantEphemeral(w, "web", "look#0 runs")
			w.Runtime.Exit(containerID(p, 2), 1)
			w.Advance(time.Minute)
			w.Want("web", "Running, c#3 running ready (1 Error)")
			wantEphemeral(w, "web", "look#0 137 Error")
		})
	})
	t.Run("do not move to another sandbox", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("look:1", fake.Behaviour{})
			w.Make(nodetest.Pod("web"))
			addEphemeral(w, "web")
			w.Runtime.Reboot()
			w.Advance(time.Minute)
			w.Want("web", "Running, c#1 running ready (255 Unknown)")
			wantEphemeral(w, "web", "look#0 255 Unknown")
		})
	})
	t.Run("mount the volumes of their pod", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("look:1", fake.Behaviour{})
			p := w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
				p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
			}))
			// The next volume setup fails, and is retried after a second.
			w.Volumes.Fail(1)
			addEphemeral(w, "web", func(e *corev1.EphemeralContainer) {
				e.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
			})
			wantEphemeral(w, "web", "look#0 ContainerCreating")
			w.Advance(5 * time.Second)
			wantEphemeral(w, "web", "look#0 runs")
			spec, _ := w.Runtime.Spec(containerIDOf(p, "look", 0))
			if len(spec.Mounts) != 1 || spec.Mounts[0].ContainerPath != "/v" {
				t.Errorf("mounts %v", spec.Mounts)
			}
		})
	})
}
