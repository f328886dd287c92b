package pods

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// allocation formats the last allocation sent to a pod's worker: its CPUs, and why a resize is pending.
func (n *testNode) allocation(name string) string {
	out := ""
	for _, m := range n.takeMessages(name) {
		if d, ok := m.(pod.Desired); ok {
			out = d.Pod.Spec.Containers[0].Resources.Requests.Cpu().String()
			if d.Pending != nil {
				out += " " + d.Pending.Reason + ": " + d.Pending.Message
			}
		}
	}
	return out
}

// The pods a and b start with 2 of the node's 6 CPUs each. Each step resizes one, and gives the allocations that are
// then sent to its worker and to the other's. hello announces a worker. podRequesting (admit_test.go) takes a name,
// CPUs and the second of the pod's creation.
func TestResizeAllocation(t *testing.T) {
	run(t, nodeWithCPUs("6"), nil, func(n *testNode) {
		n.finishListing()
		version := 1
		resizeTo := func(name, cpus string) {
			version++
			p := podRequesting(name, cpus, 1)
			p.ResourceVersion, p.Generation = string(rune('0'+version)), int64(version)
			n.change(feed.Change{Pod: p})
		}
		for _, name := range []string{"a", "b"} {
			n.change(feed.Change{Pod: podRequesting(name, "2", 1)})
			n.hello(name, 1)
		}
		for _, step := range []struct{ pod, cpus, is, other string }{
			{"a", "3", "3", ""},
			{"b", "4", "2 Deferred: Node didn't have enough resource: cpu, requested: 4000, used: 3000, capacity: 6000", ""},
			{"a", "7", "3 Infeasible: Node didn't have enough capacity: cpu, requested: 7000, capacity: 6000", ""},
			{"a", "1", "1", "4"}, // which frees capacity for b
		} {
			resizeTo(step.pod, step.cpus)
			other := map[string]string{"a": "b", "b": "a"}[step.pod]
			if is, then := n.allocation(step.pod), n.allocation(other); is != step.is || then != step.other {
				t.Errorf("%s requests %s: got %q and %q, want %q and %q", step.pod, step.cpus, is, then, step.is, step.other)
			}
		}
		n.change(feed.Change{Pod: podRequesting("c", "2", 2)})
		n.hello("c", 1)
		if _, refused := n.admissions("c"); len(refused) != 1 {
			t.Error("a pod that needs 2 CPUs was admitted with only 1 free")
		}
	})
}

// The pod keeps its previous allocation. Its spec requests 7 of the node's 6 CPUs, and its status records 2. pod.Keep
// initializes its worker once the runtime has been listed.
func TestAPendingResizeSurvivesAnAgentRestart(t *testing.T) {
	p, had := podRequesting("a", "7", 1), podRequesting("a", "2", 1).Spec.Containers[0].Resources
	p.Status.StartTime = &p.CreationTimestamp
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Resources: &had, AllocatedResources: had.Requests}}
	run(t, nodeWithCPUs("6"), []*corev1.Pod{p}, func(n *testNode) {
		n.hello("a", 1)
		n.finishListing()
		k := expectOne[pod.Keep](n, "a")
		if k.Pending == nil || k.Pending.Reason != corev1.PodReasonInfeasible || k.Pod.Spec.Containers[0].Resources.Requests.Cpu().Value() != 2 {
			t.Errorf("got %+v with %v, want Infeasible with 2 CPUs", k.Pending, k.Pod)
		}
	})
}
