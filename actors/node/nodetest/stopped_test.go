package nodetest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

func withStopped(value string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, dockercompat.StoppedAnnotation, value)
	}
}

func withDockerRestart(value string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, dockercompat.RestartAnnotation, value)
	}
}

func TestAStoppedContainerStaysStoppedUntilItsStart(t *testing.T) {
	for name, interrupt := range map[string]func(*nodetest.World){
		"undisturbed":               func(*nodetest.World) {},
		"restarted during the stop": (*nodetest.World).RestartAgent,
		"down at the exit": func(w *nodetest.World) {
			w.StopAgent()
			w.Advance(10 * time.Second)
			w.StartAgent()
		},
	} {
		for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyNever} {
			t.Run(name+"/"+string(policy), func(t *testing.T) {
				nodetest.Run(t, func(w *nodetest.World) {
					w.Runtime.AddImage("slow:1", fake.Behaviour{TermAfter: 5 * time.Second})
					w.Make(nodetest.Pod("web", nodetest.Policy(policy), func(p *corev1.Pod) { p.Spec.Containers[0].Image = "slow:1" }))
					w.UpdatePod("web", withStopped("true"))
					w.Advance(time.Second)
					w.Want("web", "Running, c#0 running")
					interrupt(w)
					for range 2 {
						w.Advance(time.Minute)
						w.Want("web", "Running, c#0 Stopped (0 Completed)")
						requestRestart(t, w, "")
						w.RestartAgent()
					}
					w.UpdatePod("web", withStopped("false"))
					w.Advance(time.Minute)
					w.Want("web", "Running, c#1 running ready (0 Completed)")
				})
			})
		}
	}
}

func TestAContainerCanBeStoppedWhileItIsNotRunning(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", withStopped("true")))
		w.Want("web", "Pending, c#0 Stopped")
		w.UpdatePod("web", withStopped("false"))
		w.Advance(0)
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(0)
		w.Runtime.Exit(containerID(p, 1), 1)
		w.Advance(0)
		w.UpdatePod("web", withStopped("true"))
		w.Advance(time.Minute)
		w.Want("web", "Running, c#1 Stopped (1 Error)")
		w.UpdatePod("web", withStopped("false"))
		w.Advance(0)
		w.Want("web", "Running, c#2 running ready (1 Error)")
		w.UpdatePod("web", withStopped("true"))
		w.Advance(time.Minute)
		w.DeletePod("web", time.Second)
		w.Advance(time.Minute)
		w.Nothing()
	})
}

func TestAFinishedScriptStaysStopped(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", withDockerRestart(dockercompat.RestartOnFailure)))
		w.Runtime.Exit(containerID(p, 0), 1)
		w.Advance(0)
		w.Runtime.Exit(containerID(p, 1), 0)
		for range 2 {
			w.Advance(time.Minute)
			w.Want("web", "Running, c#1 Stopped (0 Completed)")
			w.RestartAgent()
		}
		requestRestart(t, w, "")
		w.Want("web", "Running, c#2 running ready (0 Completed)")

		w.StopAgent() // as when the host shuts down
		w.Runtime.Exit(containerID(p, 2), 0)
		w.StartAgent()
		w.Advance(time.Minute)
		w.Want("web", "Running, c#3 running ready (0 Completed)")
	})
}

func TestAWorkerThatExitsByDesignDoesNotWait(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", withDockerRestart(dockercompat.RestartAlways)))
		for attempt := range uint32(20) {
			w.Advance(10 * time.Second)
			w.Runtime.Exit(containerID(p, attempt), 0)
			w.Advance(0)
		}
		w.Want("web", "Running, c#20 running ready (0 Completed)")
	})
}

// The default image exits with code 0 on SIGTERM, which must not count as a finished script.
func TestAServerWithoutARestartPolicyReturns(t *testing.T) {
	for name, interrupt := range map[string]func(*nodetest.World){
		"restart":   func(w *nodetest.World) { requestRestart(t, w, "") },
		"power cut": reboot,
		"shutdown": func(w *nodetest.World) {
			until, finished := beginShutdown(w)
			until(time.Minute)
			finished()
			reboot(w)
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				web := w.Make(nodetest.Pod("web", withDockerRestart(dockercompat.RestartOnFailure)))
				stopped := w.Make(nodetest.Pod("stopped", withDockerRestart(dockercompat.RestartOnFailure)))
				w.UpdatePod("stopped", withStopped("true"))
				w.Advance(time.Minute)
				interrupt(w)
				w.Advance(time.Minute)
				wantRunning(w, "web", web, stopped)
				w.UpdatePod("stopped", withStopped("false"))
				w.Advance(time.Minute)
				wantRunning(w, "web stopped", web, stopped)
			})
		})
	}
}

func TestDockersBackOffGrowsToOneMinute(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web", withDockerRestart(dockercompat.RestartAlways)))
		for attempt, want := range []int{0, 1, 1, 1, 1, 2, 4, 7, 13, 26, 52, 60, 60} {
			w.Runtime.Exit(containerID(p, uint32(attempt)), 1)
			w.Advance(0)
			seconds := 0
			for ; !running(w, p) && seconds <= want; seconds++ {
				w.Advance(time.Second)
			}
			if seconds != want {
				t.Fatalf("attempt %d: waited %d s for the restart, want %d s", attempt, seconds, want)
			}
		}
	})
}
