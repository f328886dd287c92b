package nodetest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// life_test.go explains the states that w.Want checks.

// requestRestart records a restart of the pod web, as the API server does.
func requestRestart(t *testing.T, w *nodetest.World, container string) {
	record := must.Get(podrestart.Add(w.Pod("web"), podrestart.Options{Container: container}))(t)
	w.UpdatePod("web", func(p *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, podrestart.Annotation, record.Annotation())
	})
	w.Advance(0)
}

func TestARequestedRestartUsesHooksAndTheGracePeriod(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("slow:1", fake.Behaviour{IgnoreTERM: true})
		p := w.Make(nodetest.Pod("web", nodetest.Grace(20*time.Second), func(p *corev1.Pod) {
			hook := &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/hook", Port: intstr.FromInt32(80)}}
			p.Spec.Containers[0].Image = "slow:1"
			p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: hook, PreStop: hook}
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "d", Image: nodetest.Image})
		}))
		ip := w.Pod("web").Status.PodIP
		w.Probes.Hooks()
		requestRestart(t, w, "c")
		w.Advance(19 * time.Second)
		w.Want("web", "Running, c#0 running, d#0 running ready")
		w.Advance(time.Second)
		w.Want("web", "Running, c#1 running ready (137 Error), d#0 running ready")
		hooks := w.Probes.Hooks()
		if len(hooks) != 2 || !strings.HasPrefix(hooks[0], containerID(p, 0)) || !strings.HasPrefix(hooks[1], containerID(p, 1)) {
			t.Errorf("got the hooks %q, want one of the old container and one of the new", hooks)
		}
		if got := w.Pod("web").Status.PodIP; got != ip {
			t.Errorf("got the address %s, want %s", got, ip)
		}
		if events := w.Events("web"); !strings.Contains(events, "RestartRequested=1") {
			t.Errorf("got the Events %s, want RestartRequested once", events)
		}
	})
}

// The container needs five seconds to stop, and exits with code 0. That must not complete the pod.
func TestARequestedRestartHappensOnceAcrossAgentRestarts(t *testing.T) {
	for name, interrupt := range map[string]func(w *nodetest.World, request func()){
		"down at the request": func(w *nodetest.World, request func()) {
			w.StopAgent()
			request()
			w.StartAgent()
		},
		"restarted during the stop": func(w *nodetest.World, request func()) {
			request()
			w.RestartAgent()
		},
		"down at the exit": func(w *nodetest.World, request func()) {
			request()
			w.Advance(4 * time.Second)
			w.StopAgent()
			w.Advance(2 * time.Second)
			w.StartAgent()
		},
	} {
		for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyNever} {
			t.Run(name+"/"+string(policy), func(t *testing.T) {
				nodetest.Run(t, func(w *nodetest.World) {
					w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: 5 * time.Second})
					w.Make(nodetest.Pod("web", nodetest.Policy(policy), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "slow:1" }))
					interrupt(w, func() { requestRestart(t, w, "") })
					for range 2 {
						w.Advance(time.Minute)
						w.Want("web", "Running, c#1 running ready (0 Completed)")
						w.RestartAgent()
					}
				})
			})
		}
	}
}

func TestARequestedRestartLeavesAFinishedContainer(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", nodetest.Policy(corev1.RestartPolicyOnFailure)))
		w.StopAgent()
		w.Runtime.Exit(containerID(p, 0), 0)
		requestRestart(t, w, "") // the status still shows it running
		w.StartAgent()
		w.Advance(time.Minute)
		if status := w.Pod("web").Status; status.Phase != corev1.PodSucceeded || status.ContainerStatuses[0].RestartCount != 0 {
			t.Errorf("got %s, want Succeeded without a restart", nodetest.State(w.Pod("web")))
		}
	})
}

// The init container exits with code 0 on SIGTERM, which must not count as its success.
func TestARequestedRestartRepeatsARunningInitContainer(t *testing.T) {
	for _, agentDown := range []bool{false, true} {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: time.Second})
			p := w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
				p.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "slow:1"}}
			}))
			requestRestart(t, w, "")
			if agentDown {
				w.StopAgent()
				w.Advance(2 * time.Second)
				w.StartAgent()
			}
			w.Advance(time.Minute)
			if status := w.Pod("web").Status; status.Phase != corev1.PodPending || status.InitContainerStatuses[0].RestartCount != 1 {
				t.Errorf("agent down %t: got %s, want the init container's second run", agentDown, nodetest.State(w.Pod("web")))
			}
			w.Runtime.Exit(pod.ContainerID(p.UID, "init", 1), 0)
			w.Advance(0)
			if got := condition(w.Pod("web"), corev1.PodReady); got != "True" {
				t.Errorf("agent down %t: Ready is %s, want True", agentDown, got)
			}
		})
	}
}

func TestARequestedRestartEndsABackOff(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		for attempt := range uint32(2) {
			w.Runtime.Exit(containerID(p, attempt), 3)
			w.Advance(0)
		}
		w.Want("web", "Running, c#1 CrashLoopBackOff (3 Error)")
		requestRestart(t, w, "")
		w.Want("web", "Running, c#2 running ready (3 Error)")
		w.Advance(time.Minute)
		w.Want("web", "Running, c#2 running ready (3 Error)")
	})
}

func TestARequestedRestartRetriesAPull(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("web", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "missing:1" }))
		for range 2 {
			w.Advance(3 * time.Second)
			w.Want("web", "Pending, c#0 ImagePullBackOff")
			requestRestart(t, w, "")
			w.Want("web", "Pending, c#0 ErrImagePull")
		}
	})
}

// The node's floor is one second.
func TestAnAnnotationCapsTheBackOff(t *testing.T) {
	for limit, seconds := range map[string][]time.Duration{"15s": {10, 15, 15}, "1ms": {1, 1, 1}, "1h": {10, 20, 40}} {
		nodetest.Run(t, func(w *nodetest.World) {
			p := w.Make(nodetest.Pod("web", func(p *corev1.Pod) { p.Annotations = map[string]string{podrestart.MaxBackoffAnnotation: limit} }))
			w.Runtime.Exit(containerID(p, 0), 3) // the first restart is immediate
			w.Advance(0)
			for i, delay := range seconds {
				attempt := uint32(i + 1)
				w.Runtime.Exit(containerID(p, attempt), 3)
				w.Advance(delay*time.Second - 100*time.Millisecond)
				w.Want("web", fmt.Sprintf("Running, c#%d CrashLoopBackOff (3 Error)", attempt))
				w.Advance(100 * time.Millisecond)
				w.Want("web", fmt.Sprintf("Running, c#%d running ready (3 Error)", attempt+1))
			}
		})
	}
}
