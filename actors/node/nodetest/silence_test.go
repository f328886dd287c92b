package nodetest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/runtime/container"
)

// These tests cover a node that returns after it was unreachable. w.Silence drops its heartbeats, and w.Speak
// resumes them. In w.Want, "c#0" is container c without restarts.

func TestAReconnectedNodeStopsEvictedPods(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("bare"))
		w.Want("bare", "Running, c#0 running ready")
		markNodeLost(w, "bare") // the node was partitioned, and its agent kept running
		w.Advance(10 * time.Second)
		p := w.Pod("bare")
		if p.Status.Phase != corev1.PodFailed || p.Status.Reason != api.ReasonNodeLost {
			t.Errorf("the pod is %s (%s)", p.Status.Phase, p.Status.Reason)
		}
		for _, c := range w.Containers() {
			if c.State == container.Running {
				t.Errorf("container %s runs", c.ID)
			}
		}
		w.DeletePod("bare", 0)
		w.Advance(time.Second)
		if w.Pod("bare") != nil {
			t.Error("the pod cannot be deleted")
		}
		w.Make(nodetest.Pod("next"))
		w.Want("next", "Running, c#0 running ready")
	})
}

// markNodeLost fails a bare pod, as the control plane does on an unreachable node.
func markNodeLost(w *nodetest.World, name string) {
	w.T.Helper()
	p := w.Pod(name).DeepCopy()
	p.Status.Phase, p.Status.Reason = corev1.PodFailed, api.ReasonNodeLost
	w.Must(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p})
}

func TestAStartingAgentStopsEvictedPods(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("bare"))
		w.StopAgent()
		markNodeLost(w, "bare")
		w.StartAgent()
		w.Advance(10 * time.Second)
		if got := w.Pod("bare").Status.Reason; got != api.ReasonNodeLost {
			t.Errorf("the pod's reason is %q", got)
		}
		for _, c := range w.Containers() {
			if c.State == container.Running {
				t.Errorf("container %s runs", c.ID)
			}
		}
	})
}

// A node is unreachable after 4 s without a heartbeat. The toleration keeps the pod from being evicted.
func TestAReconnectedNodeReportsItsPodsReady(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		seconds := int64(600)
		w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
			p.Spec.Tolerations = []corev1.Toleration{{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: &seconds}}
		}))
		ready := func() corev1.ConditionStatus {
			for _, c := range w.Pod("web").Status.Conditions {
				if c.Type == corev1.PodReady {
					return c.Status
				}
			}
			return ""
		}
		w.StopAgent()
		w.Silence(nodetest.Node)
		w.Advance(10 * time.Second)
		if got := ready(); got != corev1.ConditionFalse {
			t.Errorf("while the node is unreachable: Ready is %s, want False", got)
		}
		w.Speak(nodetest.Node)
		w.StartAgent()
		w.Advance(5 * time.Second)
		if got := ready(); got != corev1.ConditionTrue {
			t.Errorf("after the agent's start: Ready is %s, want True", got)
		}
		w.Want("web", "Running, c#0 running ready")

		// The agent runs all the time, and only its heartbeats are lost.
		w.Silence(nodetest.Node)
		w.Advance(10 * time.Second)
		w.Speak(nodetest.Node)
		w.Advance(10 * time.Second)
		if got := ready(); got != corev1.ConditionTrue {
			t.Errorf("after heartbeats resumed: Ready is %s, want True", got)
		}
		w.Want("web", "Running, c#0 running ready")
	})
}

// Each heartbeat response grants a 15 s lease, without which the node kills its at-most-once pods. Heartbeats are about
// a second apart, so at least 13 s are always left.
func TestHeartbeatsRenewTheLease(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Advance(30 * time.Second)
		if left := w.Lease.Left(); left < 13*time.Second || left > 15*time.Second {
			t.Errorf("the lease has %v left, want 13s to 15s", left)
		}
		w.Silence(nodetest.Node)
		w.Advance(16 * time.Second)
		if left := w.Lease.Left(); left > 0 {
			t.Errorf("without heartbeats, the lease still has %v left", left)
		}
		controltest.Update(w.World, node(nodetest.Node), func(*corev1.Node) {}) // an update of the Node is not a heartbeat
		w.Speak(nodetest.Node)
		w.Advance(10 * time.Second)
		if left := w.Lease.Left(); left < 13*time.Second {
			t.Errorf("after heartbeats resumed, the lease has only %v left", left)
		}
	})
}
