package nodetest_test

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// These tests cover the order in which a pod's containers start and stop. withHooks gives the first container, c, a
// postStart ("/start") or preStop ("/stop") hook. w.Want checks a pod's phase and containers: "Running, c#1 running
// ready (3 Error)" means that container c has restarted once, after exit code 3. hookTaking(d, err) makes each hook
// return err after d. containerID(p, 0) is c's first attempt. The default image exits with code 0 on SIGTERM.

// followedBy adds a main container.
func followedBy(name, image string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: name, Image: image, ImagePullPolicy: corev1.PullIfNotPresent})
	}
}

// firstAsSidecar turns the first main container into a sidecar.
func firstAsSidecar(p *corev1.Pod) {
	c := p.Spec.Containers[0]
	c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	p.Spec.InitContainers, p.Spec.Containers = []corev1.Container{c}, p.Spec.Containers[1:]
}

// ignoringTERM adds the image deaf:1, and gives it to the first container.
func ignoringTERM(w *nodetest.World) func(*corev1.Pod) {
	w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
	return func(p *corev1.Pod) { p.Spec.Containers[0].Image = "deaf:1" }
}

func wantSignals(t *testing.T, w *nodetest.World, id string, want ...syscall.Signal) {
	t.Helper()
	if got := w.Runtime.Signals(id); !slices.Equal(got, want) {
		t.Errorf("%s got the signals %v, want %v", id, got, want)
	}
}

var interruptions = map[string]func(*nodetest.World, *corev1.Pod){
	"undisturbed":              func(*nodetest.World, *corev1.Pod) {},
	"agent restart":            func(w *nodetest.World, _ *corev1.Pod) { w.RestartAgent() },
	"pod worker failure":       func(w *nodetest.World, p *corev1.Pod) { w.Crash(nodetest.Path(p)) },
	"container worker failure": func(w *nodetest.World, p *corev1.Pod) { w.Crash(nodetest.Path(p) + "/c") },
}

func TestPostStartHoldsLaterContainers(t *testing.T) {
	for name, interrupt := range interruptions {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				w.Probes.OnHook(hookTaking(10*time.Second, nil))
				p := w.Make(nodetest.Pod("web", withHooks("/start"), followedBy("d", nodetest.Image)))
				w.Advance(time.Second)
				interrupt(w, p)
				w.Advance(5 * time.Second)
				w.Want("web", "Pending, c#0 ContainerCreating, d#0 ContainerCreating")
				w.Advance(10 * time.Second)
				w.Want("web", "Running, c#0 running ready, d#0 running ready")

				// In a new sandbox, d must wait for the hook again.
				w.Runtime.BreakSandbox(string(p.UID))
				w.RestartAgent()
				w.Advance(5 * time.Second)
				w.Want("web", "Running, c#1 ContainerCreating (0 Completed), d#0 0 Completed")
				w.Advance(10 * time.Second)
				w.Want("web", "Running, c#1 running ready (0 Completed), d#1 running ready (0 Completed)")
			})
		})
	}
}

func TestAContainerThatCannotStartHoldsNoOther(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("web", withHooks("/start"), followedBy("d", nodetest.Image), func(p *corev1.Pod) {
			p.Spec.Containers[0].Image, p.Spec.Containers[0].ImagePullPolicy = "absent:1", corev1.PullNever
		}))
		w.Want("web", "Pending, c#0 ErrImageNeverPull, d#0 running ready")
	})
}

// c ignores SIGTERM, so it is killed after the default grace period of 30 s. As a sidecar, it keeps d from starting.
func TestAContainerWhosePostStartFailedIsNeverReady(t *testing.T) {
	for name, interrupt := range interruptions {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				w.Probes.OnHook(hookTaking(0, errors.New("refused")))
				p := w.Make(nodetest.Pod("web", withHooks("/start"), ignoringTERM(w), followedBy("d", nodetest.Image), nodetest.Policy(corev1.RestartPolicyNever)))
				w.Make(nodetest.Pod("mesh", withHooks("/start"), ignoringTERM(w), followedBy("d", nodetest.Image), firstAsSidecar))
				interrupt(w, p)
				w.Advance(10 * time.Second)
				w.Want("web", "Pending, c#0 ContainerCreating, d#0 ContainerCreating")
				w.Advance(time.Minute)
				w.Want("web", "Running, c#0 137 Error, d#0 running ready")
				w.Want("mesh", "Pending, d#0 PodInitializing")
			})
		})
	}
}

// The main container d uses the whole grace period of 10 s. The sidecar c then gets SIGTERM, and SIGKILL 2 s later.
func TestASidecarsPreStopRunsBeforeItsTurn(t *testing.T) {
	for name, interrupt := range interruptions {
		for _, hookTakes := range []time.Duration{time.Second, time.Hour} {
			t.Run(name+"/"+hookTakes.String(), func(t *testing.T) {
				nodetest.Run(t, func(w *nodetest.World) {
					w.Probes.OnHook(hookTaking(hookTakes, nil))
					p := w.Make(nodetest.Pod("web", withHooks("/stop"), ignoringTERM(w), followedBy("d", "deaf:1"), firstAsSidecar, nodetest.Grace(10*time.Second)))
					w.DeletePod("web", defaultGrace)
					w.Advance(3 * time.Second)
					if got := w.Probes.Hooks(); len(got) != 1 {
						t.Errorf("hooks %q while the main container stops, want the sidecar's", got)
					}
					interrupt(w, p)
					w.Advance(6 * time.Second)
					wantSignals(t, w, containerID(p, 0))
					w.Advance(2 * time.Second)
					wantSignals(t, w, containerID(p, 0), syscall.SIGTERM)
					w.Advance(1500 * time.Millisecond)
					w.Want("web", "gone")
				})
			})
		}
	}
}

func TestASidecarStopsAfterItsHookAndTheMainContainers(t *testing.T) {
	for _, c := range []struct{ hookTakes, mainTakes time.Duration }{{time.Second, 9 * time.Second}, {9 * time.Second, time.Second}} {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: c.mainTakes})
			w.Probes.OnHook(hookTaking(c.hookTakes, nil))
			p := w.Make(nodetest.Pod("web", withHooks("/stop"), ignoringTERM(w), followedBy("d", "slow:1"), firstAsSidecar, nodetest.Grace(10*time.Second)))
			w.DeletePod("web", defaultGrace)
			w.Advance(8500 * time.Millisecond)
			wantSignals(t, w, containerID(p, 0))
			for range 2 { // it has two seconds, although only one of the grace period is left
				w.Advance(time.Second)
				wantSignals(t, w, containerID(p, 0), syscall.SIGTERM)
			}
			w.Advance(time.Second)
			w.Want("web", "gone")
			if got := w.Probes.Hooks(); len(got) != 1 {
				t.Errorf("hooks %q, want one", got)
			}
		})
	}
}

func TestAContainerHasTwoSecondsAfterItsStopSignal(t *testing.T) {
	for name, c := range map[string]struct {
		grace time.Duration
		stop  func(*nodetest.World)
	}{
		"deletion": {time.Second, func(w *nodetest.World) { w.DeletePod("web", defaultGrace) }},
		"image change": {0, func(w *nodetest.World) {
			w.UpdatePod("web", func(p *corev1.Pod) { p.Spec.Containers[0].Image = nodetest.Image })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				p := w.Make(nodetest.Pod("web", ignoringTERM(w), nodetest.Grace(c.grace)))
				c.stop(w)
				w.Advance(1500 * time.Millisecond)
				wantSignals(t, w, containerID(p, 0), syscall.SIGTERM)
			})
		})
	}
}

// restartingAll(1) makes exit code 9 of the second container, d, restart all containers. c gets 2 s to stop, so the
// condition is True after 1.5 s and False after 3 s.
func TestRestartAllContainersSignalsWithoutAHook(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", withHooks("/stop"), ignoringTERM(w), followedBy("d", nodetest.Image), restartingAll(1)))
		w.Runtime.Exit(containerIDOf(p, "d", 0), 9)
		for _, want := range []string{"True", "False"} {
			w.Advance(1500 * time.Millisecond)
			if got := condition(w.Pod("web"), corev1.AllContainersRestarting); !strings.HasPrefix(got, want) {
				t.Errorf("AllContainersRestarting is %q, want %s", got, want)
			}
		}
		wantSignals(t, w, containerID(p, 0), syscall.SIGTERM, syscall.SIGKILL)
		if got := w.Probes.Hooks(); len(got) > 0 {
			t.Errorf("hooks %q, want none", got)
		}
	})
}
