package pods

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// allocation formats the last allocation sent to a pod's worker: its CPUs, and why a resize is pending.
func allocation(effects []effect, uid types.UID) string {
	out := ""
	for _, e := range effects {
		if t, ok := e.(send); ok && t.uid == uid {
			if d, ok := t.message.(pod.Desired); ok {
				out = d.Pod.Spec.Containers[0].Resources.Requests.Cpu().String()
				if d.Pending != nil {
					out += " " + d.Pending.Reason + ": " + d.Pending.Message
				}
			}
		}
	}
	return out
}

// The pods a and b start with 2 of the node's 6 CPUs each. Each step resizes one, and gives the allocations that are
// then sent to its worker and to the other's. hello announces a worker. podRequesting (admit_test.go) takes a name,
// CPUs and the second of the pod's creation.
func TestResizeAllocation(t *testing.T) {
	s := newState("n1")
	s.node = nodeWithCPUs("6")
	s.relisted(listed{})
	version := 1
	resizeTo := func(name, cpus string) []effect {
		version++
		p := podRequesting(name, cpus, 1)
		p.ResourceVersion, p.Generation = string(rune('0'+version)), int64(version)
		return s.changed(change{Change: feed.Change{Pod: p}})
	}
	for _, name := range []string{"a", "b"} {
		s.changed(podChange(podRequesting(name, "2", 1)))
		s.hello(types.UID(name), 1)
	}
	for _, step := range []struct{ pod, cpus, is, other string }{
		{"a", "3", "3", ""},
		{"b", "4", "2 Deferred: Node didn't have enough resource: cpu, requested: 4000, used: 3000, capacity: 6000", ""},
		{"a", "7", "3 Infeasible: Node didn't have enough capacity: cpu, requested: 7000, capacity: 6000", ""},
		{"a", "1", "1", "4"}, // which frees capacity for b
	} {
		effects := resizeTo(step.pod, step.cpus)
		other := map[string]types.UID{"a": "b", "b": "a"}[step.pod]
		if is, then := allocation(effects, types.UID(step.pod)), allocation(effects, other); is != step.is || then != step.other {
			t.Errorf("%s requests %s: got %q and %q, want %q and %q", step.pod, step.cpus, is, then, step.is, step.other)
		}
	}
	if _, refused := admissions(append(s.changed(podChange(podRequesting("c", "2", 2))), s.hello("c", 1)...)); len(refused) != 1 {
		t.Error("a pod that needs 2 CPUs was admitted with only 1 free")
	}
}

func podChange(p *corev1.Pod) change { return change{Change: feed.Change{Pod: p}} }

// The pod keeps its previous allocation. Its spec requests 7 of the node's 6 CPUs, and its status records 2. pod.Keep
// initializes its worker once the runtime has been listed (relisted).
func TestAPendingResizeSurvivesAnAgentRestart(t *testing.T) {
	p, had := podRequesting("a", "7", 1), podRequesting("a", "2", 1).Spec.Containers[0].Resources
	p.Status.StartTime = &p.CreationTimestamp
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Resources: &had, AllocatedResources: had.Requests}}
	s := newState("n1")
	s.node = nodeWithCPUs("6")
	s.changed(podChange(p))
	s.hello("a", 1)
	for _, e := range s.relisted(listed{}) {
		if e, ok := e.(send); ok {
			if k := e.message.(pod.Keep); k.Pending == nil || k.Pending.Reason != corev1.PodReasonInfeasible || k.Pod.Spec.Containers[0].Resources.Requests.Cpu().Value() != 2 {
				t.Errorf("got %+v with %v, want Infeasible with 2 CPUs", k.Pending, k.Pod.Spec.Containers[0].Resources)
			}
			return
		}
	}
	t.Error("the worker got no Keep message")
}
