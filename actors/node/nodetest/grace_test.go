package nodetest_test

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// startIgnoringSignals starts the pod "db", which has a grace period of 20 s and uses all of it. "c#0" is its only
// container, without restarts.
func startIgnoringSignals(w *nodetest.World, edit ...func(*corev1.Pod)) *corev1.Pod {
	w.Runtime.AddImage("stubborn:1", fake.Behaviour{IgnoreTERM: true})
	p := nodetest.Pod("db", append(edit, nodetest.Grace(20*time.Second))...)
	p.Spec.Containers[0].Image = "stubborn:1"
	p = w.Make(p)
	w.Want("db", "Running, c#0 running ready")
	return p
}

func hasRunningContainer(w *nodetest.World, p *corev1.Pod) bool {
	return slices.ContainsFunc(w.Containers(), func(c container.Container) bool { return c.Pod.UID == string(p.UID) && c.State == container.Running })
}

// removeObject is how the control plane evicts a replica from an unreachable node.
func removeObject(w *nodetest.World, name string) {
	w.Must(command.Change{Op: command.Delete, Key: api.KeyOf(w.Pod(name))})
}

func whileAgentIsDown(remove func(*nodetest.World, string)) func(*nodetest.World, string) {
	return func(w *nodetest.World, name string) {
		w.StopAgent()
		remove(w, name)
		w.StartAgent()
	}
}

// markNodeLost (silence_test.go) sets the pod's phase to Failed, as the control plane does on an unreachable node. A
// force deletion leaves the minimum grace period of 2 s.
func TestARemovedPodGetsItsStopSignalAndGracePeriod(t *testing.T) {
	for name, c := range map[string]struct {
		remove func(*nodetest.World, string)
		grace  time.Duration
	}{
		"evicted":                          {removeObject, 20 * time.Second},
		"evicted while the agent was down": {whileAgentIsDown(removeObject), 20 * time.Second},
		"failed":                           {markNodeLost, 20 * time.Second},
		"failed while the agent was down":  {whileAgentIsDown(markNodeLost), 20 * time.Second},
		"force deleted":                    {func(w *nodetest.World, name string) { w.DeletePod(name, 0) }, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				p := startIgnoringSignals(w)
				c.remove(w, "db")
				w.Advance(c.grace - time.Second)
				if got := w.Runtime.Signals(containerID(p, 0)); !hasRunningContainer(w, p) || !slices.Equal(got, []syscall.Signal{syscall.SIGTERM}) {
					t.Errorf("within the grace period: running %t, signals %v", hasRunningContainer(w, p), got)
				}
				if w.Advance(2 * time.Second); len(w.Containers())+len(w.Sandboxes()) > 0 {
					t.Errorf("after the grace period: %v %v", w.Containers(), w.Sandboxes())
				}
			})
		})
	}
}

// An at-most-once pod must never run twice. Its replacement may already be starting, so it gets no grace period.
func TestARemovedAtMostOncePodIsKilled(t *testing.T) {
	for _, remove := range []func(*nodetest.World, string){removeObject, whileAgentIsDown(removeObject)} {
		nodetest.Run(t, func(w *nodetest.World) {
			p := startIgnoringSignals(w, func(p *corev1.Pod) { p.Annotations = map[string]string{api.AtMostOnceAnnotation: "true"} })
			remove(w, "db")
			if w.Advance(0); hasRunningContainer(w, p) {
				t.Error("the pod still runs")
			}
		})
	}
}

// A predecessor is a removed pod that is still stopping, and has the new pod's name or host port. It is an orphan if
// the agent knows it only from its containers. The checks come 15 s and 21 s into its grace period of 20 s. w.Why
// returns the output of "troupe why".
func TestAPodWaitsForItsPredecessorToStop(t *testing.T) {
	hostPort := func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 5432, HostPort: 5432}}
	}
	for name, c := range map[string]struct {
		remove func(*nodetest.World, string)
		next   *corev1.Pod
	}{
		"name":                      {removeObject, nodetest.Pod("db")},
		"name of an orphan":         {whileAgentIsDown(removeObject), nodetest.Pod("db")},
		"host port":                 {markNodeLost, nodetest.Pod("next", hostPort)},
		"host port after a restart": {whileAgentIsDown(markNodeLost), nodetest.Pod("next", hostPort)},
		"host port of an orphan":    {whileAgentIsDown(removeObject), nodetest.Pod("next", hostPort)},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(w *nodetest.World) {
				startIgnoringSignals(w, hostPort)
				c.remove(w, "db")
				next := w.Make(c.next)
				w.Make(nodetest.Pod("unrelated"))
				w.Advance(15 * time.Second)
				w.Want("unrelated", "Running, c#0 running ready")
				if why := w.Why(api.KeyOf(next)); hasRunningContainer(w, next) || !strings.Contains(why, "waiting for a deleted pod to stop") {
					t.Errorf("while its predecessor runs: running %t, %s", hasRunningContainer(w, next), why)
				}
				w.Advance(6 * time.Second)
				w.Want(next.Name, "Running, c#0 running ready")
			})
		})
	}
}

// An evicted pod keeps its object, so each new agent must learn that it has stopped.
func TestAStoppedPredecessorDelaysNoPodAfterARestart(t *testing.T) {
	hostPort := func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 5432, HostPort: 5432}}
	}
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("old", hostPort))
		markNodeLost(w, "old")
		w.Advance(time.Minute)
		w.RestartAgent()
		w.Make(nodetest.Pod("next", hostPort))
		w.Advance(time.Second)
		w.Want("next", "Running, c#0 running ready")
	})
}
