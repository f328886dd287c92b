package nodetest_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// w.Want checks a pod's phase and containers: "Running, c#1 running ready (3 Error)" means that container c has
// restarted once, after exit code 3. w.Probes.Asked returns the probes that ran since the last call, as
// "CONTAINER/PATH@IP". The default image exits with code 0 on SIGTERM, and containerID(p, n) is c after n restarts.

// probe returns an HTTP probe of path, with a period of 10 s. With the default threshold of three failures, a verdict
// takes 30 s.
func probe(path string, edit ...func(*corev1.Probe)) *corev1.Probe {
	p := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(80)}}}
	for _, e := range edit {
		e(p)
	}
	return p
}

func withProbes(startup, liveness, readiness *corev1.Probe) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		c.StartupProbe, c.LivenessProbe, c.ReadinessProbe = startup, liveness, readiness
	}
}

// health says which paths fail.
type health struct {
	mu      sync.Mutex
	failing map[string]bool
}

// fakeProbes makes the probes of the given paths fail, and all others pass.
func fakeProbes(w *nodetest.World, failing ...string) *health {
	h := &health{}
	h.setFailing(failing...)
	w.Probes.Answer(func(_ pod.Target, p *corev1.Probe) pod.Answer {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.failing[p.HTTPGet.Path] {
			return pod.Answer{Outcome: pod.Failed, Output: "HTTP probe failed with statuscode: 500"}
		}
		return pod.Answer{Outcome: pod.Passed}
	})
	return h
}

// setFailing replaces the failing paths. Without arguments, all probes pass.
func (h *health) setFailing(failing ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.failing = map[string]bool{}
	for _, path := range failing {
		h.failing[path] = true
	}
}

// eventMessages are those of a pod's events with a reason, sorted.
func eventMessages(w *nodetest.World, name, reason string) string {
	var all []string
	for _, e := range controltest.List[*corev1.Event](w.World, "events", "default") {
		if e.InvolvedObject.Name == name && e.Reason == reason {
			all = append(all, e.Message)
		}
	}
	slices.Sort(all)
	return strings.Join(all, "; ")
}

func TestReadinessComesAndGoes(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		h := fakeProbes(w, "/ready")
		p := w.Make(nodetest.Pod("web", withProbes(nil, nil, probe("/ready"))))
		w.Want("web", "Running, c#0 running")
		if s := w.Pod("web").Status.ContainerStatuses[0]; !*s.Started {
			t.Error("without a start-up probe it has started")
		}
		for _, kind := range []corev1.PodConditionType{corev1.PodReady, corev1.ContainersReady} {
			if got, want := condition(w.Pod("web"), kind), "False ContainersNotReady"; got != want {
				t.Errorf("%s is %q, want %q", kind, got, want)
			}
		}
		w.Advance(time.Minute)
		w.Want("web", "Running, c#0 running")
		if got, want := eventMessages(w, "web", "Unhealthy"), "Readiness probe failed: HTTP probe failed with statuscode: 500"; got != want {
			t.Errorf("events: %q, want %q", got, want)
		}
		if got, want := w.Probes.Asked()[0], containerID(p, 0)+"/ready@"+w.Pod("web").Status.PodIP; got != want {
			t.Errorf("probed %s, want %s", got, want)
		}

		h.setFailing()
		w.Advance(10 * time.Second)
		w.Want("web", "Running, c#0 running ready")
		if got := condition(w.Pod("web"), corev1.PodReady); got != "True" {
			t.Errorf("Ready is %s, want True", got)
		}
		h.setFailing("/ready")
		w.Advance(20 * time.Second)
		w.Want("web", "Running, c#0 running ready") // two failures are below the threshold
		w.Advance(10 * time.Second)
		w.Want("web", "Running, c#0 running")
		h.setFailing()
		w.Advance(10 * time.Second)

		// A new container must pass the probe itself.
		h.setFailing("/ready")
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(time.Second)
		w.Want("web", "Running, c#1 running (1 Error)")
		if got := w.Events("web"); !strings.Contains(got, "Started=2") || strings.Contains(got, "Killing") {
			t.Errorf("events: %s", got)
		}
	})
}

func TestLiveness(t *testing.T) {
	seconds := func(n int64) *int64 { return &n }
	for _, c := range []struct {
		name    string
		policy  corev1.RestartPolicy
		probe   *int64        // the probe's grace period
		dies    time.Duration // when, after the signal
		becomes string
		killing string
	}{
		{"restarted", corev1.RestartPolicyAlways, nil, 30 * time.Second, "Running, c#1 running ready (137 Error)", "Container c failed liveness probe, will be restarted"},
		{"within the probe's grace", corev1.RestartPolicyAlways, seconds(5), 5 * time.Second, "Running, c#1 running ready (137 Error)", "Container c failed liveness probe, will be restarted"},
		{"on failure", corev1.RestartPolicyOnFailure, seconds(5), 5 * time.Second, "Running, c#1 running ready (137 Error)", "Container c failed liveness probe, will be restarted"},
		{"never", corev1.RestartPolicyNever, seconds(5), 5 * time.Second, "Failed, c#0 137 Error", "Container c failed liveness probe"},
	} {
		t.Run(c.name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
				h := fakeProbes(w)
				p := w.Make(nodetest.Pod("web", nodetest.Policy(c.policy), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "deaf:1" },
					withProbes(nil, probe("/live", func(p *corev1.Probe) { p.TerminationGracePeriodSeconds = c.probe }), nil)))
				w.Want("web", "Running, c#0 running ready")
				w.Advance(time.Minute)
				h.setFailing("/live")
				w.Advance(29 * time.Second)
				w.Want("web", "Running, c#0 running ready")
				if got := w.Runtime.Signals(containerID(p, 0)); len(got) > 0 {
					t.Fatalf("signals %v after two failures", got)
				}
				w.Advance(time.Second)
				if got, want := w.Runtime.Signals(containerID(p, 0)), []syscall.Signal{syscall.SIGTERM}; !slices.Equal(got, want) {
					t.Errorf("signals %v after three, want %v", got, want)
				}
				asked := len(w.Probes.Asked())
				w.Advance(c.dies - time.Second)
				if got := w.Probes.Asked(); len(got) > 0 || asked == 0 {
					t.Errorf("probed %q while it is being ended", got)
				}
				h.setFailing()
				w.Advance(time.Second)
				w.Want("web", c.becomes)
				if got := eventMessages(w, "web", "Killing"); got != c.killing {
					t.Errorf("killing: %s", got)
				}
				if got, want := eventMessages(w, "web", "Unhealthy"), "Liveness probe failed: HTTP probe failed with statuscode: 500"; got != want {
					t.Errorf("unhealthy: %q, want %q", got, want)
				}
			})
		})
	}
	t.Run("restarts even after exit code 0", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			h := fakeProbes(w, "/live")
			w.Make(nodetest.Pod("web", nodetest.Policy(corev1.RestartPolicyOnFailure), withProbes(nil, probe("/live"), nil)))
			w.Advance(30 * time.Second)
			h.setFailing()
			w.Want("web", "Running, c#1 running ready (0 Completed)")
			w.Advance(time.Hour)
			w.Want("web", "Running, c#1 running ready (0 Completed)")
		})
	})
	// The back-offs are 0, 10, 20 and 40 s. After a failed probe, the 30 s that the container ran count towards them.
	t.Run("again and again is a crash loop", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			fakeProbes(w, "/live")
			w.Make(nodetest.Pod("web", withProbes(nil, probe("/live"), nil)))
			for n := 1; n <= 3; n++ { // the time that each ran is longer than its back-off
				w.Advance(30 * time.Second)
				w.Want("web", fmt.Sprintf("Running, c#%d running ready (0 Completed)", n))
			}
			w.Advance(30 * time.Second)
			w.Want("web", "Running, c#3 CrashLoopBackOff (0 Completed)")
			w.Advance(10 * time.Second) // of the 40 s, 30 were over
			w.Want("web", "Running, c#4 running ready (0 Completed)")
		})
	})
}

func TestStartup(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		h := fakeProbes(w, "/start")
		often := func(p *corev1.Probe) { p.PeriodSeconds, p.FailureThreshold = 1, 60 }
		w.Make(nodetest.Pod("web", withProbes(probe("/start", often), probe("/live"), probe("/ready"))))
		w.Advance(30 * time.Second)
		w.Want("web", "Running, c#0 running")
		if s := w.Pod("web").Status.ContainerStatuses[0]; *s.Started || s.Ready {
			t.Errorf("status %+v", s)
		}
		for _, line := range w.Probes.Asked() {
			if !strings.Contains(line, "/start") {
				t.Fatalf("probed %s before it has started", line)
			}
		}
		h.setFailing("/ready")
		w.Advance(time.Second)
		w.Want("web", "Running, c#0 running")
		if s := w.Pod("web").Status.ContainerStatuses[0]; !*s.Started || s.Ready {
			t.Errorf("status %+v", s)
		}
		h.setFailing("/start") // the startup probe no longer runs
		w.Advance(5 * time.Minute)
		w.Want("web", "Running, c#0 running ready")
	})
	t.Run("one that does not start is killed", func(t *testing.T) {
		nodetest.Run(t, func(w *nodetest.World) {
			fakeProbes(w, "/start")
			grace := int64(2)
			w.Make(nodetest.Pod("web", withProbes(probe("/start", func(p *corev1.Probe) { p.TerminationGracePeriodSeconds = &grace }), probe("/live"), nil)))
			w.Advance(29 * time.Second)
			w.Want("web", "Running, c#0 running")
			w.Advance(time.Second)
			w.Want("web", "Running, c#1 running (0 Completed)")
			if got, want := eventMessages(w, "web", "Killing"), "Container c failed startup probe, will be restarted"; got != want {
				t.Errorf("killing: %q, want %q", got, want)
			}
		})
	})
}

// Readiness is still probed, because the pod may get traffic. No probe kills it before its grace period ends.
func TestProbesOfATerminatingPod(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("deaf:1", fake.Behaviour{IgnoreTERM: true})
		h := fakeProbes(w)
		p := w.Make(nodetest.Pod("web", nodetest.Grace(time.Minute), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "deaf:1" },
			withProbes(nil, probe("/live"), probe("/ready"))))
		w.Advance(time.Minute)
		w.DeletePod("web", defaultGrace)
		h.setFailing("/live", "/ready")
		w.Probes.Asked()
		w.Advance(45 * time.Second)
		w.Want("web", "Running, c#0 running")
		for _, line := range w.Probes.Asked() {
			if !strings.Contains(line, "/ready") {
				t.Errorf("probed %s", line)
			}
		}
		if got, want := w.Runtime.Signals(containerID(p, 0)), []syscall.Signal{syscall.SIGTERM}; !slices.Equal(got, want) {
			t.Errorf("signals %v, want %v", got, want)
		}
		w.Advance(30 * time.Second)
		w.Want("web", "gone")
		w.Probes.Asked()
		w.Advance(time.Hour)
		if got := w.Probes.Asked(); len(got) > 0 {
			t.Errorf("probed %q after its end", got)
		}
		// w.Nothing checks that no pod has left a container, sandbox, volume, file or actor on the node.
		w.Nothing()
	})
}

// Readiness changes only with a probe's result, whichever actor restarts. Apart from "agent", each case is an actor's
// path below the pod's worker: that worker itself, the container's, or a probe's.
func TestReadyPodsStayReadyWhenTheAgentRestarts(t *testing.T) {
	often := func(p *corev1.Probe) { p.PeriodSeconds = 5 }
	all := withProbes(probe("/start", often), probe("/live", often), probe("/ready", often))
	for _, restart := range []string{"agent", "", "/c", "/c.startup", "/c.liveness", "/c.readiness"} {
		t.Run(restart, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				h := fakeProbes(w)
				p := w.Make(nodetest.Pod("web", all))
				unready := w.Make(nodetest.Pod("unready", withProbes(nil, nil, probe("/other"))))
				h.setFailing("/other")
				w.Advance(time.Minute)
				w.Want("web", "Running, c#0 running ready")
				before, other := w.Pod("web").Status, w.Pod("unready").Status
				w.Probes.Asked()
				restarted := func() {
					if restart == "agent" {
						w.RestartAgent()
					} else {
						w.Crash(nodetest.Path(p) + restart)
					}
				}
				restarted()
				w.Advance(time.Minute)
				for name, was := range map[string]corev1.PodStatus{"web": before, "unready": other} {
					now := w.Pod(name).Status
					for i := range now.Conditions {
						if now.Conditions[i] != was.Conditions[i] {
							t.Errorf("%s: %+v, was %+v", name, now.Conditions[i], was.Conditions[i])
						}
					}
				}
				if got := condition(w.Pod("unready"), corev1.PodReady); got != "False ContainersNotReady" {
					t.Errorf("the other one is Ready: %s, %s", got, unready.UID)
				}
				asked := w.Probes.Asked()
				for _, path := range []string{"/live", "/ready"} {
					if !slices.ContainsFunc(asked, func(line string) bool { return strings.HasPrefix(line, containerID(p, 0)+path) }) {
						t.Errorf("%s is no longer probed", path)
					}
				}
				h.setFailing("/ready")
				restarted()
				w.Advance(30 * time.Second)
				w.Want("web", "Running, c#0 running")
				h.setFailing("/live")
				w.Advance(time.Minute)
				if c := w.Pod("web").Status.ContainerStatuses[0]; c.RestartCount == 0 {
					t.Errorf("nothing was killed: %+v", c)
				}
			})
		})
	}
}

func TestAStartupProbeSurvivesWorkerRestarts(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		h := fakeProbes(w, "/start")
		often := func(p *corev1.Probe) { p.PeriodSeconds, p.FailureThreshold = 1, 600 }
		p := w.Make(nodetest.Pod("web", withProbes(probe("/start", often), nil, nil)))
		w.Advance(10 * time.Second)
		for range 3 {
			w.Crash(nodetest.Path(p) + "/c")
		}
		h.setFailing()
		w.Advance(5 * time.Second)
		w.Want("web", "Running, c#0 running ready")
	})
}

func TestProbeErrorsDoNotCount(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Probes.Answer(func(pod.Target, *corev1.Probe) pod.Answer {
			return pod.Answer{Outcome: pod.Unknown, Err: errors.New("invalid port number: -1")}
		})
		w.Make(nodetest.Pod("web", withProbes(nil, probe("/live"), probe("/ready"))))
		w.Advance(5 * time.Minute)
		w.Want("web", "Running, c#0 running")
		if got := eventMessages(w, "web", "Unhealthy"); got != "Liveness probe errored and resulted in unknown state: invalid port number: -1; "+
			"Readiness probe errored and resulted in unknown state: invalid port number: -1" {
			t.Errorf("events: %s", got)
		}
	})
}
