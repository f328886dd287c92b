package nodetest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// w.Want checks a pod's phase and containers: "Running, c#1 running ready (3 Error)" means that container c has
// restarted once, after exit code 3. w.Probes.Hooks returns the hooks that ran since the last call, as
// "CONTAINER/PATH@IP". The default image exits with code 0 on SIGTERM. containerID(p, n) is c after n restarts, and
// defaultGrace selects the pod's own grace period.

// withHooks adds HTTP hooks to the first container: "/start" as postStart, and "/stop" as preStop.
func withHooks(path ...string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		l := &corev1.Lifecycle{}
		for _, path := range path {
			h := &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(80)}}
			if path == "/start" {
				l.PostStart = h
			} else {
				l.PreStop = h
			}
		}
		p.Spec.Containers[0].Lifecycle = l
	}
}

// hookTaking returns a hook that takes d, unless it is cancelled.
func hookTaking(d time.Duration, err error) func(context.Context, pod.Target, *corev1.LifecycleHandler) error {
	return func(ctx context.Context, _ pod.Target, _ *corev1.LifecycleHandler) error {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
		return err
	}
}

// w.Probes.OnHook sets what every hook does, and nil makes hooks succeed immediately. eventMessages joins the messages
// of a pod's Events with a reason, and w.Events lists "REASON=COUNT".
func TestPostStart(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Probes.OnHook(hookTaking(5*time.Second, nil))
		p := w.Make(nodetest.Pod("web", withHooks("/start")))
		w.Advance(4 * time.Second)
		w.Want("web", "Pending, c#0 ContainerCreating")
		w.Advance(time.Second)
		w.Want("web", "Running, c#0 running ready")
		if got, want := w.Probes.Hooks(), []string{containerID(p, 0) + "/start@" + w.Pod("web").Status.PodIP}; !slices.Equal(got, want) {
			t.Errorf("hooks %q, want %q", got, want)
		}
		w.RestartAgent()
		w.Advance(time.Minute)
		w.Want("web", "Running, c#0 running ready")
		if got := w.Probes.Hooks(); len(got) > 0 {
			t.Errorf("hooks %q of one that is adopted", got)
		}
	})
	t.Run("one that fails ends the container", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Probes.OnHook(hookTaking(0, errors.New("HTTP lifecycle hook (/start) failed")))
			p := w.Make(nodetest.Pod("web", withHooks("/start")))
			// The first restart is immediate, so the hook has failed twice. The error shows for 2 s of the 10 s
			// back-off.
			w.Want("web", "Running, c#1 PostStartHookError (0 Completed)")
			if got, want := w.Pod("web").Status.ContainerStatuses[0].State.Waiting.Message, "HTTP lifecycle hook (/start) failed"; got != want {
				t.Errorf("message %q, want %q", got, want)
			}
			w.Advance(3 * time.Second)
			w.Want("web", "Running, c#1 CrashLoopBackOff (0 Completed)")
			w.Probes.OnHook(nil)
			w.Advance(10 * time.Second)
			w.Want("web", "Running, c#2 running ready (0 Completed)")
			if got, want := w.Runtime.Signals(containerID(p, 1)), []syscall.Signal{syscall.SIGTERM}; !slices.Equal(got, want) {
				t.Errorf("signals %v, want %v", got, want)
			}
			if got := eventMessages(w, "web", "Killing") + "; " + eventMessages(w, "web", "FailedPostStartHook"); got != "FailedPostStartHook; PostStartHook failed" {
				t.Errorf("events %s", got)
			}
		})
	})
	t.Run("is cancelled when the container terminates", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			var ended atomic.Bool
			w.Probes.OnHook(func(ctx context.Context, _ pod.Target, h *corev1.LifecycleHandler) error {
				if h.HTTPGet.Path == "/stop" {
					return hookTaking(5*time.Second, nil)(ctx, pod.Target{}, h)
				}
				<-ctx.Done()
				ended.Store(true)
				return ctx.Err()
			})
			p := w.Make(nodetest.Pod("web", withHooks("/start", "/stop")))
			w.DeletePod("web", defaultGrace)
			w.Advance(time.Second)
			if !ended.Load() {
				t.Error("postStart is still running during preStop")
			}
			if got := w.Runtime.Signals(containerID(p, 0)); len(got) > 0 {
				t.Errorf("signals %v while a hook is under way", got)
			}
			w.Advance(5 * time.Second)
			w.Want("web", "gone")
			if got := w.Events("web"); strings.Contains(got, "FailedPostStartHook") {
				t.Errorf("events %s", got)
			}
		})
	})
	t.Run("one that fails because the container is stopped does not start it again", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: 3 * time.Second})
			w.Probes.OnHook(hookTaking(2*time.Second, errors.New("it was killed")))
			w.Make(nodetest.Pod("web", withHooks("/start"), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "slow:1" }))
			w.DeletePod("web", defaultGrace)
			w.Advance(5 * time.Second)
			w.Want("web", "gone")
			// w.Nothing checks that no pod has left a container, sandbox, volume, file or actor on the node.
			w.Nothing()
		})
	})
	t.Run("the container ends meanwhile", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Probes.OnHook(hookTaking(time.Hour, errors.New("it is late")))
			p := w.Make(nodetest.Pod("web", withHooks("/start")))
			w.Advance(time.Second)
			w.Probes.OnHook(nil) // first, because the restart begins immediately
			w.Runtime.Exit(containerID(p, 0), 3)
			w.Advance(0)
			w.Want("web", "Running, c#1 running ready (3 Error)")
			w.Advance(2 * time.Hour)
			w.Want("web", "Running, c#1 running ready (3 Error)")
		})
	})
}

// Pod IPs are in 10.244.0.0/16, hence "@10.". DeletePod's second argument is the grace period.
func TestPreStop(t *testing.T) {
	term := []syscall.Signal{syscall.SIGTERM}
	t.Run("before the signal", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Probes.OnHook(hookTaking(5*time.Second, nil))
			p := w.Make(nodetest.Pod("web", withHooks("/stop"), nodetest.Finalizer("keep.example/it")))
			w.DeletePod("web", defaultGrace)
			w.Advance(4 * time.Second)
			if got := w.Runtime.Signals(containerID(p, 0)); len(got) > 0 {
				t.Errorf("signals %v while its hook is under way", got)
			}
			if got, want := eventMessages(w, "web", "Killing"), "Stopping container c"; got != want {
				t.Errorf("killing: %q, want %q", got, want)
			}
			w.Advance(2 * time.Second)
			w.Want("web", "Succeeded, c#0 0 Completed")
			if got := w.Probes.Hooks(); len(got) != 1 || !strings.HasPrefix(got[0], containerID(p, 0)+"/stop@10.") {
				t.Errorf("hooks %q", got)
			}
			if got := w.Events("web"); !strings.Contains(got, "Killing=1") || strings.Contains(got, "FailedPreStopHook") {
				t.Errorf("events %s", got)
			}
		})
	})
	t.Run("within the grace", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
			w.Probes.OnHook(hookTaking(time.Hour, nil))
			p := w.Make(nodetest.Pod("web", withHooks("/stop"), nodetest.Grace(10*time.Second), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "deaf:1" }))
			w.DeletePod("web", defaultGrace)
			w.Advance(9 * time.Second)
			if got := w.Runtime.Signals(containerID(p, 0)); len(got) > 0 {
				t.Errorf("signals %v while its hook is under way", got)
			}
			w.Advance(time.Second)
			if got := w.Runtime.Signals(containerID(p, 0)); !slices.Equal(got, term) {
				t.Errorf("signals %v once its time is over", got)
			}
			w.Advance(1500 * time.Millisecond) // two seconds are left in any case
			if w.Pod("web") == nil {
				t.Error("it is gone already")
			}
			w.Advance(time.Second)
			w.Want("web", "gone")
			w.Nothing()
		})
	})
	t.Run("one that fails", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Probes.OnHook(hookTaking(0, errors.New("refused")))
			w.Make(nodetest.Pod("web", withHooks("/stop")))
			w.DeletePod("web", defaultGrace)
			w.Advance(time.Second)
			w.Want("web", "gone")
			if got, want := eventMessages(w, "web", "FailedPreStopHook"), "PreStopHook failed"; got != want {
				t.Errorf("events %q, want %q", got, want)
			}
		})
	})
	t.Run("none without a grace", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Make(nodetest.Pod("web", withHooks("/stop")))
			w.DeletePod("web", 0)
			w.Advance(time.Second)
			w.Want("web", "gone")
			if got := w.Probes.Hooks(); len(got) > 0 {
				t.Errorf("hooks %q, want none", got)
			}
		})
	})
	t.Run("also after a failed liveness probe", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			// The probe fails every 10 s, and the third failure stops the container. setFailing() then lets it pass.
			h := fakeProbes(w, "/live")
			// withProbes takes the startup, liveness and readiness probes.
			p := w.Make(nodetest.Pod("web", withHooks("/stop"), withProbes(nil, probe("/live"), nil)))
			w.Advance(30 * time.Second)
			h.setFailing()
			w.Want("web", "Running, c#1 running ready (0 Completed)")
			if got := w.Probes.Hooks(); len(got) != 1 || !strings.HasPrefix(got[0], containerID(p, 0)+"/stop@") {
				t.Errorf("hooks %q", got)
			}
		})
	})
	for what, restart := range map[string]func(*nodetest.World, *corev1.Pod){
		"an agent that restarts":         func(w *nodetest.World, _ *corev1.Pod) { w.RestartAgent() },
		"a pod's worker that fails":      func(w *nodetest.World, p *corev1.Pod) { w.Crash(nodetest.Path(p)) },
		"a container's worker that does": func(w *nodetest.World, p *corev1.Pod) { w.Crash(nodetest.Path(p) + "/c") },
	} {
		t.Run(what+" meanwhile runs it again within the original grace period", func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: time.Second})
				w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
				w.Probes.OnHook(hookTaking(time.Hour, nil))
				p := w.Make(nodetest.Pod("web", withHooks("/stop"), nodetest.Grace(10*time.Second), func(p *corev1.Pod) {
					p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "deaf", Image: "deaf:1", ImagePullPolicy: corev1.PullIfNotPresent})
					p.Spec.Containers[0].Image = "slow:1"
				}))
				w.DeletePod("web", defaultGrace)
				w.Advance(2 * time.Second)
				for range 2 {
					restart(w, p)
					w.Advance(3 * time.Second)
				}
				if one, two := w.Runtime.Signals(containerID(p, 0)), w.Runtime.Signals(containerIDOf(p, "deaf", 0)); len(one) > 0 || !slices.Equal(two, term) {
					t.Errorf("signals %v while its hook may be under way, and %v of its neighbour", one, two)
				}
				w.Advance(2 * time.Second)
				if got := w.Runtime.Signals(containerID(p, 0)); !slices.Equal(got, term) {
					t.Errorf("signals %v once its time is over", got)
				}
				w.Advance(time.Second)
				w.Want("web", "gone")
				if got := w.Probes.Hooks(); len(got) != 3 {
					t.Errorf("hooks %q, want one more for each restart", got)
				}
				// Each of the two containers has one Killing Event, which the restarts do not repeat.
				if got := w.Events("web"); !strings.Contains(got, "Killing=2") {
					t.Errorf("events %s", got)
				}
				w.Nothing()
			})
		})
	}
}

// The spec's stop signal overrides the image's. SIGRTMAX is 64 on Linux.
func TestStopSignal(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("quits:1", fake.Behaviour{StopSignal: syscall.SIGQUIT, TermAfter: time.Second})
		withStopSignal := func(name string, s *corev1.Signal) func(*corev1.Pod) {
			return func(p *corev1.Pod) {
				p.Spec.OS = &corev1.PodOS{Name: corev1.Linux}
				c := corev1.Container{Name: name, Image: "quits:1", ImagePullPolicy: corev1.PullIfNotPresent}
				if s != nil {
					c.Lifecycle = &corev1.Lifecycle{StopSignal: s}
				}
				p.Spec.Containers = append(p.Spec.Containers, c)
			}
		}
		usr1, last := corev1.SIGUSR1, corev1.SIGRTMAX
		p := w.Make(nodetest.Pod("web", withStopSignal("image", nil), withStopSignal("own", &usr1), withStopSignal("odd", &last)))
		want := map[string]corev1.Signal{"c": corev1.SIGTERM, "image": corev1.SIGQUIT, "own": usr1, "odd": last}
		for _, c := range w.Pod("web").Status.ContainerStatuses {
			if c.StopSignal == nil || *c.StopSignal != want[c.Name] {
				t.Errorf("status of %s says %v, want %s", c.Name, c.StopSignal, want[c.Name])
			}
		}
		w.RestartAgent()
		w.DeletePod("web", defaultGrace)
		for name, sig := range map[string]syscall.Signal{"image": syscall.SIGQUIT, "own": syscall.SIGUSR1, "odd": 64} {
			if got := w.Runtime.Signals(containerIDOf(p, name, 0)); !slices.Equal(got, []syscall.Signal{sig}) {
				t.Errorf("signals %v of %s, want %d", got, name, sig)
			}
		}
		w.Advance(2 * time.Second)
		w.Want("web", "gone")
	})
}
