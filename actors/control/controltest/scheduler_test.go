package controltest_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/scheduler"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// The scheduler runs in virtual time on a server named "leader", and each write returns after it has reacted. w.Reasons
// lists a pod's Events as "REASON×COUNT", and w.Fail restarts an actor.

// addNode creates a Ready node with the given CPUs, 1 GiB of memory and capacity for four pods.
func addNode(w *controltest.World, name, cpu string, change func(*corev1.Node)) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"kubernetes.io/hostname": name}}}
	node.Status.Allocatable = corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse("1Gi"), corev1.ResourcePods: resource.MustParse("4"),
	}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	if change != nil {
		change(node)
	}
	w.Create(node)
	status := w.Get(api.Key{Resource: "nodes", Name: name}).DeepCopyObject().(*corev1.Node)
	status.Status = node.Status
	w.Must(command.Change{Op: command.Status, Key: api.Key{Resource: "nodes", Name: name}, Object: status})
}

func podWithCPU(name, cpu string, change func(*corev1.PodSpec)) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "nginx"}}}}
	if cpu != "" {
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
	}
	if change != nil {
		change(&p.Spec)
	}
	return p
}

func nodeOf(w *controltest.World, name string) string {
	return w.Get(podKey(name)).(*corev1.Pod).Spec.NodeName
}

// schedulingStatus is the message of the pod's PodScheduled condition.
func schedulingStatus(w *controltest.World, name string) string {
	for _, c := range w.Get(podKey(name)).(*corev1.Pod).Status.Conditions {
		if c.Type == corev1.PodScheduled {
			return c.Message
		}
	}
	return ""
}

func TestPlacement(t *testing.T) {
	tests := map[string]struct {
		pod  *corev1.Pod
		want string // a node name, or part of the failure message
	}{
		"the node with the most free capacity": {podWithCPU("p", "500m", nil), "big"},
		"too much for any":                     {podWithCPU("p", "64", nil), "0/3 nodes are available: 1 node(s) had untolerated taint {only: gpu}, 2 Insufficient cpu."},
		"a nodeSelector that one has":          {podWithCPU("p", "", func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{"kubernetes.io/hostname": "small"} }), "small"},
		"a nodeSelector that none has":         {podWithCPU("p", "", func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{"disktype": "ssd"} }), "2 node(s) didn't match Pod's node affinity/selector"},
		"a taint that it tolerates, where it must go": {podWithCPU("p", "", func(s *corev1.PodSpec) {
			s.NodeSelector = map[string]string{"kubernetes.io/hostname": "tainted"}
			s.Tolerations = []corev1.Toleration{{Key: "only", Operator: corev1.TolerationOpExists}}
		}), "tainted"},
		"the node of a DaemonSet's pod": {podWithCPU("p", "", func(s *corev1.PodSpec) {
			s.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchFields: []corev1.NodeSelectorRequirement{{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{"small"}}},
			}}}}}
		}), "small"},
		"a missing PVC": {podWithCPU("p", "", func(s *corev1.PodSpec) {
			s.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data-p"}}}}
		}), `persistentvolumeclaim "data-p" not found`},
		"a taint that it does not tolerate": {podWithCPU("p", "", func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{"kubernetes.io/hostname": "tainted"} }), "1 node(s) had untolerated taint {only: gpu}"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			controltest.Run(t, func(w *controltest.World) {
				addNode(w, "small", "1", nil)
				addNode(w, "big", "8", nil)
				addNode(w, "tainted", "32", func(n *corev1.Node) {
					n.Spec.Taints = []corev1.Taint{{Key: "only", Value: "gpu", Effect: corev1.TaintEffectNoSchedule}}
				})
				w.Create(test.pod)
				if got := nodeOf(w, "p"); got != test.want && (got != "" || !strings.Contains(schedulingStatus(w, "p"), test.want)) {
					t.Errorf("node %q, %q; want %q", got, schedulingStatus(w, "p"), test.want)
				}
			})
		})
	}
}

// a takes the untainted node. b no longer fits there, and takes the node with the fewest taints. c tolerates all
// taints, and takes the node with the most free CPU.
func TestPreferNoScheduleTaints(t *testing.T) {
	preferNoSchedule := func(keys ...string) func(*corev1.Node) {
		return func(n *corev1.Node) {
			for _, key := range keys {
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: key, Effect: corev1.TaintEffectPreferNoSchedule})
			}
		}
	}
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "small", "1", nil)
		addNode(w, "big", "8", preferNoSchedule("one"))
		addNode(w, "bigger", "32", preferNoSchedule("one", "two"))
		w.Create(podWithCPU("a", "800m", nil))
		w.Create(podWithCPU("b", "800m", nil))
		w.Create(podWithCPU("c", "800m", func(s *corev1.PodSpec) {
			s.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		}))
		if got, want := nodeOf(w, "a")+" "+nodeOf(w, "b")+" "+nodeOf(w, "c"), "small big bigger"; got != want {
			t.Errorf("placed on %q, want %q", got, want)
		}
	})
}

func TestMemoryPressureExcludesBestEffortPods(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "8", func(n *corev1.Node) {
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeMemoryPressure, Status: corev1.ConditionTrue})
		})
		w.Create(podWithCPU("a", "", nil))
		w.Create(podWithCPU("b", "100m", nil))
		if nodeOf(w, "a") != "" || !strings.Contains(schedulingStatus(w, "a"), corev1.TaintNodeMemoryPressure) || nodeOf(w, "b") != "n" {
			t.Errorf("a on %q: %s; b on %q", nodeOf(w, "a"), schedulingStatus(w, "a"), nodeOf(w, "b"))
		}
	})
}

func TestPendingPodIsScheduledWhenCapacityAppears(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(podWithCPU("first", "", nil))
		if got, want := schedulingStatus(w, "first"), "no nodes available to schedule pods"; got != want {
			t.Errorf("without nodes: %q, want %q", got, want)
		}
		addNode(w, "n", "1", nil)
		if nodeOf(w, "first") != "n" {
			t.Error("a node came and the pod was not placed")
		}
		w.Create(podWithCPU("second", "800m", nil))
		w.Create(podWithCPU("third", "800m", nil))
		if nodeOf(w, "second") != "n" || nodeOf(w, "third") != "" {
			t.Fatalf("second on %q, third on %q", nodeOf(w, "second"), nodeOf(w, "third"))
		}
		if got := w.Reasons("default", "third"); len(got) != 1 || got[0] != "FailedScheduling×1" {
			t.Errorf("events: %v", got)
		}
		w.Must(command.Change{Op: command.Delete, Key: podKey("second")})
		if nodeOf(w, "third") != "n" {
			t.Errorf("capacity was freed, third is Pending: %s", schedulingStatus(w, "third"))
		}
		if got := w.Reasons("default", "third"); len(got) != 2 || got[1] != "Scheduled×1" {
			t.Errorf("events: %v", got)
		}
		for _, e := range controltest.List[*corev1.Event](w, "events", "default") {
			if e.Source.Component != "default-scheduler" || e.ReportingInstance != "default-scheduler-leader" {
				t.Errorf("%s comes from %q, reported by %q", e.Reason, e.Source.Component, e.ReportingInstance)
			}
		}
	})
}

// The Event is recorded at the start, and again after 30 and 60 minutes.
func TestFailedSchedulingEventIsRepeated(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(podWithCPU("a", "", nil))
		w.Advance(time.Hour + 10*time.Minute)
		if got := w.Reasons("default", "a"); len(got) != 1 || got[0] != "FailedScheduling×3" {
			t.Errorf("events: %v", got)
		}
	})
}

func TestUpdatedPendingPodIsRetried(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "8", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "only", Value: "gpu", Effect: corev1.TaintEffectNoSchedule}}
		})
		w.Create(podWithCPU("a", "", nil))
		controltest.Update(w, podKey("a"), func(p *corev1.Pod) {
			p.Spec.Tolerations = []corev1.Toleration{{Key: "only", Operator: corev1.TolerationOpExists}}
			p.Generation++ // as the API server does
		})
		if nodeOf(w, "a") != "n" {
			t.Errorf("it tolerates the taint, and is Pending: %s", schedulingStatus(w, "a"))
		}
	})
}

// Pods are scheduled by priority, then age, then name. Each new node fits one.
func TestSchedulingOrder(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(podWithCPU("c-older", "600m", nil))
		w.Advance(2 * time.Second)
		w.Create(podWithCPU("b-younger", "600m", nil))
		w.Create(podWithCPU("d-important", "600m", func(s *corev1.PodSpec) { s.Priority = new(int32); *s.Priority = 10 }))
		w.Create(podWithCPU("a-younger", "600m", nil))
		for i, want := range []string{"d-important", "c-older", "a-younger", "b-younger"} {
			addNode(w, fmt.Sprint("n", i), "1", nil)
			if got := nodeOf(w, want); got != fmt.Sprint("n", i) {
				t.Errorf("place %d is not that of %s, which is on %q", i, want, got)
			}
		}
	})
}

func TestNodePodLimitIsRespected(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "a", "8", nil)
		addNode(w, "b", "8", nil)
		for i := range 9 {
			w.Create(podWithCPU(fmt.Sprint("p", i), "", nil))
		}
		count := map[string]int{}
		for i := range 9 {
			count[nodeOf(w, fmt.Sprint("p", i))]++
		}
		if count["a"] != 4 || count["b"] != 4 || count[""] != 1 {
			t.Errorf("spread: %v", count)
		}
		if got, want := schedulingStatus(w, "p8"), "0/2 nodes are available: 2 Too many pods."; got != want {
			t.Errorf("the ninth: %q, want %q", got, want)
		}
	})
}

func TestAHostPortIsTakenOnce(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "8", nil)
		port := func(s *corev1.PodSpec) {
			s.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080}}
		}
		w.Create(podWithCPU("a", "", port))
		w.Create(podWithCPU("b", "", port))
		if nodeOf(w, "a") != "n" || nodeOf(w, "b") != "" || !strings.Contains(schedulingStatus(w, "b"), "free ports") {
			t.Errorf("a on %q, b on %q: %s", nodeOf(w, "a"), nodeOf(w, "b"), schedulingStatus(w, "b"))
		}
	})
}

func TestCordonedOrNotReadyNodeGetsNoPods(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "8", nil)
		node := api.Key{Resource: "nodes", Name: "n"}
		controltest.Update(w, node, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		w.Create(podWithCPU("a", "", nil))
		if nodeOf(w, "a") != "" {
			t.Error("placed on a cordoned node")
		}
		controltest.Update(w, node, func(n *corev1.Node) { n.Spec.Unschedulable = false })
		if nodeOf(w, "a") != "n" {
			t.Errorf("uncordoned, and still Pending: %s", schedulingStatus(w, "a"))
		}
		down := w.Get(node).DeepCopyObject().(*corev1.Node)
		down.Status.Conditions[0].Status = corev1.ConditionFalse
		w.Must(command.Change{Op: command.Status, Key: node, Object: down})
		w.Create(podWithCPU("b", "", nil))
		if nodeOf(w, "b") != "" || !strings.Contains(schedulingStatus(w, "b"), corev1.TaintNodeNotReady) {
			t.Errorf("b on %q: %s", nodeOf(w, "b"), schedulingStatus(w, "b"))
		}
	})
}

func TestARestartedSchedulerKnowsWhatIsTaken(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "1", nil)
		w.Create(podWithCPU("a", "800m", nil))
		w.Fail("control/controllers/scheduler")
		w.Advance(time.Second)
		w.Create(podWithCPU("b", "800m", nil))
		if nodeOf(w, "b") != "" {
			t.Error("the capacity that pod a uses was allocated twice")
		}
	})
}

// Decide returns the scheduler's writes, and Answered passes it their result. An unschedulable pod needs two: its
// condition and an Event.
func TestRejectedSchedulingStatusIsRetried(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Create(podWithCPU("a", "", nil))
		s := scheduler.New(w.Journal.Hub(), "leader")(nil).(interface {
			reconcile.Follower
			reconcile.Reviewer
		})
		s.Reset()
		first := s.Decide(time.Now())
		s.Answered(first.Changes, nil, errors.New("no room on disk"))
		if again := s.Decide(time.Now()); len(first.Changes) != 2 || len(again.Changes) != 2 {
			t.Errorf("changes: %d, and after a refusal %d", len(first.Changes), len(again.Changes))
		}
	})
}

// In a large cluster each pod considers only some nodes, but all nodes get pods.
func TestManyNodes(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		const nodes = 150
		for i := range nodes {
			addNode(w, fmt.Sprintf("n%03d", i), "1", nil)
		}
		used := map[string]int{}
		for i := range 2 * nodes {
			name := fmt.Sprintf("p%d", i)
			w.Create(podWithCPU(name, "400m", nil))
			used[nodeOf(w, name)]++
		}
		if len(used) != nodes || used[""] > 0 {
			t.Errorf("%d of %d nodes have pods, %d pods have none", len(used), nodes, used[""])
		}
		w.Create(podWithCPU("more", "400m", nil))
		if got := schedulingStatus(w, "more"); got != "0/150 nodes are available: 150 Insufficient cpu." {
			t.Errorf("unexpected scheduling message %q", got)
		}
	})
}
