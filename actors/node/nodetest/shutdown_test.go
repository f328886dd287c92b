package nodetest_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// These tests cover graceful node shutdown. If their restart policy allows it, pods resume after the reboot. w.Want
// checks a pod's phase and containers: "Running, c#1 running ready (3 Error)" means that container c has restarted
// once, after exit code 3. The default image exits with code 0 on SIGTERM. routesTo (withdraw_test.go) reports whether
// a Service rule leads to a pod.

// createIgnoringTERM creates a pod that ignores SIGTERM.
func createIgnoringTERM(w *nodetest.World, name string, priority int32, grace time.Duration) *corev1.Pod {
	const image = "docker.io/library/stubborn:1"
	w.Runtime.AddImage(image, fake.Behaviour{IgnoreTERM: true})
	return w.Make(nodetest.Pod(name, nodetest.Grace(grace), func(p *corev1.Pod) { p.Spec.Containers[0].Image, p.Spec.Priority = image, &priority }))
}

// beginShutdown starts a shutdown of 40 s, 10 s of them for critical pods. until advances to a time
// after its start. finished fails the test unless the shutdown has completed.
func beginShutdown(w *nodetest.World) (until func(time.Duration), finished func()) {
	result, began := make(chan error, 1), time.Now()
	go func() {
		result <- agent.New(w.Agent.Config).ShutDown(context.Background(), 40*time.Second, 10*time.Second)
	}()
	w.Advance(0)
	return func(d time.Duration) { w.Advance(time.Until(began.Add(d))) }, func() {
		w.T.Helper()
		if len(result) == 0 {
			w.T.Error("the shutdown is not complete")
		}
		if err := <-result; err != nil {
			w.T.Error(err)
		}
	}
}

func wantRunning(w *nodetest.World, want string, pods ...*corev1.Pod) {
	w.T.Helper()
	var names []string
	for _, p := range pods {
		if running(w, p) {
			names = append(names, p.Name)
		}
	}
	if got := strings.Join(names, " "); got != want {
		w.T.Errorf("running: %q, want %q", got, want)
	}
}

func nodeReady(w *nodetest.World) (ready bool, taints int) {
	n := w.Get(node(nodetest.Node)).(*corev1.Node)
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	}), len(n.Spec.Taints)
}

func reboot(w *nodetest.World) {
	w.StopAgent()
	w.Runtime.Reboot()
	w.Disk.Reboot()
	w.StartAgent()
	w.Advance(time.Second)
}

// csi has the priority of system-cluster-critical, so it stops in the last 10 s. The others share the first 30 s,
// lowest priority first.
func TestAShutdownStopsPodsByPriority(t *testing.T) {
	for name, disturb := range map[string]func(*nodetest.World){
		"undisturbed":            func(*nodetest.World) {},
		"without a quorum":       func(w *nodetest.World) { w.Leaderless.Store(true) },
		"with a restarted actor": func(w *nodetest.World) { w.Crash(actors.PodsPath) },
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				pods := []*corev1.Pod{createIgnoringTERM(w, "app", 0, 4*time.Second), createIgnoringTERM(w, "db", 1000, time.Hour), createIgnoringTERM(w, "csi", 2_000_000_000, time.Hour)}
				until, finished := beginShutdown(w)
				disturb(w)
				until(3 * time.Second)
				wantRunning(w, "app db csi", pods...)
				until(5 * time.Second) // app has had its own grace period
				wantRunning(w, "db csi", pods...)
				until(29 * time.Second) // db gets the time that app did not use
				wantRunning(w, "db csi", pods...)
				until(31 * time.Second)
				wantRunning(w, "csi", pods...)
				until(44 * time.Second)
				wantRunning(w, "", pods...)
				finished()

				w.Leaderless.Store(false)
				reboot(w)
				wantRunning(w, "app db csi", pods...)
			})
		})
	}
}

func TestWhatAShutdownDoesToEachPod(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		labels := map[string]string{"app": "web"}
		w.Make(nodetest.Pod("web", func(p *corev1.Pod) { p.Labels = labels }))
		w.Create(&corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
			Spec:       corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}}},
		})
		w.Make(nodetest.Pod("once", nodetest.Policy(corev1.RestartPolicyNever)))
		const interrupted = "docker.io/library/interrupted:1"
		w.Runtime.AddImage(interrupted, fake.Behaviour{TermCode: 143})
		w.Make(nodetest.Pod("retry", nodetest.Policy(corev1.RestartPolicyOnFailure), func(p *corev1.Pod) { p.Spec.Containers[0].Image = interrupted }))
		createIgnoringTERM(w, "deleted", 0, time.Hour)
		w.DeletePod("deleted", defaultGrace)
		w.Advance(time.Second)
		web := w.Pod("web")
		if !routesTo(w, web) {
			t.Fatal("the Service has no endpoint")
		}

		until, finished := beginShutdown(w)
		until(time.Second) // less than a pod waits for a Service that keeps it
		if routesTo(w, web) || running(w, web) {
			t.Errorf("web: in its Service %t, running %t", routesTo(w, web), running(w, web))
		}
		if ready, taints := nodeReady(w); ready || taints == 0 {
			t.Errorf("node: ready %t, %d taints", ready, taints)
		}
		w.Make(nodetest.Pod("new"))
		w.Make(nodetest.Pod("cancelled"))
		w.DeletePod("cancelled", defaultGrace)
		until(44 * time.Second)
		finished()
		w.Want("web", "Running, c#0 0 Completed")
		w.Want("retry", "Running, c#0 143 Error")
		w.Want("new", "Pending")
		w.Want("cancelled", "gone")
		w.Want("deleted", "gone")
		if once := w.Pod("once"); once.Status.Phase != corev1.PodFailed || once.Status.Reason != "Terminated" || !strings.HasPrefix(condition(once, corev1.DisruptionTarget), "True") {
			t.Errorf("once: %+v", once.Status)
		}
		for _, p := range []*corev1.Pod{web, w.Pod("new")} {
			if why := w.Why(api.KeyOf(p)); !strings.Contains(why, "its node is shutting down") {
				t.Errorf("why %s: %s", p.Name, why)
			}
		}

		reboot(w)
		wantRunning(w, "web retry new", web, w.Pod("once"), w.Pod("retry"), w.Pod("new"))
		if ready, taints := nodeReady(w); !ready || taints != 0 || !routesTo(w, w.Pod("web")) {
			t.Errorf("after the reboot: node ready %t, %d taints, web in its Service %t", ready, taints, routesTo(w, w.Pod("web")))
		}
	})
}

// Like many workers, the containers exit with code 0 on SIGTERM. A Job would be complete if its pod succeeded.
func TestAnInterruptedPodDoesNotSucceed(t *testing.T) {
	for _, hasQuorum := range []bool{true, false} {
		nodetest.Run(t, func(w *nodetest.World) {
			w.Make(nodetest.Pod("export", nodetest.Policy(corev1.RestartPolicyOnFailure)))
			w.Leaderless.Store(!hasQuorum)
			until, finished := beginShutdown(w)
			until(20 * time.Second)
			finished()
			w.StopAgent()
			w.Leaderless.Store(false)
			w.Runtime.Reboot()
			w.Disk.Reboot()
			w.StartAgent()
			w.Advance(5 * time.Second)
			w.Want("export", "Running, c#1 running ready (143 NodeShutdown)")
		})
	}
}

// The control plane evicts a Job's pod from a node that shuts down, if another node is Ready.
func TestAnInterruptedPodThatIsEvictedFails(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		const image = "docker.io/library/slow:1"
		w.Runtime.AddImage(image, fake.Behaviour{TermAfter: 3 * time.Second})
		w.Make(nodetest.Pod("export", nodetest.Policy(corev1.RestartPolicyOnFailure), nodetest.Finalizer("example.com/job"), func(p *corev1.Pod) {
			p.Spec.Containers[0].Image = image
		}))
		until, finished := beginShutdown(w)
		until(time.Second)
		w.DeletePod("export", defaultGrace)
		until(20 * time.Second)
		finished()
		if status := w.Pod("export").Status; status.Phase != corev1.PodFailed {
			t.Errorf("got the status %+v, want the phase Failed", status)
		}
	})
}

func TestPodsResumeIfTheHostStaysUp(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("web"))
		createIgnoringTERM(w, "db", 0, time.Second)
		until, finished := beginShutdown(w)
		until(3 * time.Second)
		finished()
		w.RestartAgent()
		w.Advance(time.Second)
		w.Want("web", "Running, c#1 running ready (0 Completed)")

		db := w.Pod("db")
		w.DeletePod("db", defaultGrace)
		w.RestartAgent()
		wantRunning(w, "db", db) // the shutdown has not used up this grace period
	})
}
