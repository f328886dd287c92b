package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// addNode (scheduler_test.go) takes a node's name and its number of CPUs. No node runs pods, so a victim stays
// Terminating until the test deletes it.

// withPriority returns a pod with a CPU request and a priority.
func withPriority(name, cpu string, priority int32) *corev1.Pod {
	return podWithCPU(name, cpu, func(s *corev1.PodSpec) { s.Priority = &priority })
}

// preempted returns the named pods that are terminating or deleted.
func preempted(w *controltest.World, names ...string) (all []string) {
	for _, name := range names {
		if p, _ := w.Get(podKey(name)).(*corev1.Pod); p == nil || p.DeletionTimestamp != nil {
			all = append(all, name)
		}
	}
	return all
}

// Four pods of one CPU each fill the node. Their priorities are 0, 10, 50 and 100.
func TestPodPreemptsLowerPriorityPods(t *testing.T) {
	names := []string{"low", "middle", "high", "equal"}
	for name, test := range map[string]struct {
		pod     *corev1.Pod
		victims []string
	}{
		"as few and as unimportant as will do": {withPriority("p", "1", 100), []string{"low"}},
		"several, if it takes them":            {withPriority("p", "2", 100), []string{"low", "middle"}},
		"no victim, where it would not help":   {withPriority("p", "9", 100), nil},
		"no victim of its own priority":        {withPriority("p", "1", 0), nil},
		"no victim, with preemptionPolicy Never": {podWithCPU("p", "1", func(s *corev1.PodSpec) {
			priority, never := int32(100), corev1.PreemptNever
			s.Priority, s.PreemptionPolicy = &priority, &never
		}), nil},
		"no victim, on a node that it does not select": {podWithCPU("p", "1", func(s *corev1.PodSpec) {
			priority := int32(100)
			s.Priority, s.NodeSelector = &priority, map[string]string{"disktype": "ssd"}
		}), nil},
	} {
		t.Run(name, func(t *testing.T) {
			controltest.Run(t, func(w *controltest.World) {
				addNode(w, "n", "4", nil)
				for i, p := range []int32{0, 10, 50, 100} {
					w.Create(withPriority(names[i], "1", p))
				}
				w.Create(test.pod)
				w.Advance(time.Second)
				if got := preempted(w, names...); !slices.Equal(got, test.victims) {
					t.Fatalf("%v are preempted, want %v", got, test.victims)
				}
				p := w.Get(podKey("p")).(*corev1.Pod)
				if (p.Status.NominatedNodeName == "n") != (test.victims != nil) {
					t.Errorf("unexpected nominated node %q", p.Status.NominatedNodeName)
				}
				for _, victim := range test.victims {
					v := w.Get(podKey(victim)).(*corev1.Pod)
					if !slices.ContainsFunc(v.Status.Conditions, func(c corev1.PodCondition) bool {
						return c.Type == corev1.DisruptionTarget && c.Reason == corev1.PodReasonPreemptionByScheduler
					}) {
						t.Errorf("%s lacks the DisruptionTarget condition: %+v", victim, v.Status.Conditions)
					}
				}
			})
		})
	}
}

// While the victims terminate, new pods cannot take the reserved capacity.
func TestNominationReservesCapacity(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "2", nil)
		w.Create(withPriority("a", "1", 0))
		w.Create(withPriority("b", "1", 0))
		w.Create(withPriority("p", "2", 100))
		w.Advance(time.Second)
		if got := preempted(w, "a", "b"); len(got) != 2 {
			t.Fatalf("only %v are preempted", got)
		}
		w.Must(command.Change{Op: command.Delete, Key: podKey("a")}) // a has terminated
		w.Create(withPriority("thief", "1", 0))
		w.Advance(time.Second)
		if on := nodeOf(w, "thief"); on != "" {
			t.Fatalf("a new pod took the reserved capacity on %s, want none", on)
		}
		if explanation := w.Why(podKey("thief")); !strings.Contains(explanation, "lacks CPU") {
			t.Errorf("got %s, want a lack of CPU", explanation)
		}
		w.Must(command.Change{Op: command.Delete, Key: podKey("b")}) // b has terminated
		w.Advance(time.Second)
		if on := nodeOf(w, "p"); on != "n" {
			t.Errorf("the pod is on %q, want n: %s", on, schedulingStatus(w, "p"))
		}
		w.Must(command.Change{Op: command.Delete, Key: podKey("p")}) // frees all of its capacity
		w.Create(withPriority("next", "1", 0))
		w.Advance(time.Second)
		if a, b := nodeOf(w, "thief"), nodeOf(w, "next"); a != "n" || b != "n" {
			t.Errorf("after it they are on %q and %q: %s", a, b, schedulingStatus(w, "next"))
		}
	})
}

// Deleting a nominated pod releases its reservation to pending pods.
func TestDeletedPodReleasesItsNomination(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "2", nil)
		w.Create(withPriority("a", "1", 0))
		w.Create(withPriority("b", "1", 0))
		w.Create(withPriority("p", "2", 100))
		w.Advance(time.Second)
		w.Must(command.Change{Op: command.Delete, Key: podKey("a")}) // a has terminated, b has not
		w.Create(withPriority("next", "1", 0))
		w.Advance(time.Second)
		w.Must(command.Change{Op: command.Delete, Key: podKey("p")})
		w.Advance(time.Second)
		if on := nodeOf(w, "next"); on != "n" {
			t.Errorf("the pod is on %q, want n: %s", on, schedulingStatus(w, "next"))
		}
	})
}

// Victims on a node that no longer accepts pods may never terminate.
func TestNominationLeavesACordonedNode(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "1", nil)
		w.Create(withPriority("low", "1", 0))
		w.Advance(time.Second)
		addNode(w, "other", "1", nil)
		w.Create(withPriority("middle", "1", 50))
		w.Create(withPriority("p", "1", 100))
		w.Advance(time.Second)
		if got, want := preempted(w, "low", "middle"), []string{"low"}; !slices.Equal(got, want) {
			t.Fatalf("%v are preempted, want %v", got, want)
		}
		controltest.Update(w, api.Key{Resource: "nodes", Name: "n"}, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		w.Advance(time.Second)
		if on := w.Get(podKey("p")).(*corev1.Pod).Status.NominatedNodeName; on != "other" || len(preempted(w, "middle")) != 1 {
			t.Errorf("nominated node is %q, want other", on)
		}
	})
}

func TestBudgetsAreRespectedWhereThereIsAChoice(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n", "2", nil)
		guarded := withPriority("guarded", "1", 0)
		guarded.Labels = map[string]string{"app": "db"}
		w.Create(guarded)
		w.Create(withPriority("free", "1", 5))
		least := intstr.FromInt32(1)
		budget := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"}, Spec: policyv1.PodDisruptionBudgetSpec{
			MinAvailable: &least, Selector: &metav1.LabelSelector{MatchLabels: guarded.Labels},
		}}
		w.Must(command.Change{Op: command.Create, Key: api.KindFor("poddisruptionbudgets.policy").Key("default", "db"), Object: budget})
		w.Create(withPriority("p", "1", 100))
		w.Advance(time.Second)
		if got := preempted(w, "guarded", "free"); strings.Join(got, " ") != "free" {
			t.Errorf("%v are preempted, though a budget keeps one of them", got)
		}
	})
}
