package pods

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Like kubelet, a node rejects pods that do not fit. Each pod's worker announces itself with Hello, and gets its pod in
// a Keep message, as Failed if it was rejected.

// nodeWithCPUs returns a Node with the given CPUs and capacity for 110 pods, but no memory.
func nodeWithCPUs(cpus string) *corev1.Node {
	return &corev1.Node{Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse(cpus), corev1.ResourcePods: resource.MustParse("110"),
	}}}
}

// podRequesting returns a pod that requests cpus and was created at the given second.
func podRequesting(name, cpus string, second int64) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name), ResourceVersion: "1", CreationTimestamp: metav1.Unix(second, 0)},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpus)}}}}},
	}
}

// admissions sorts the named pods whose workers have a new Keep into admitted and rejected.
func (n *testNode) admissions(names ...string) (admitted, rejected []string) {
	for _, name := range names {
		for _, m := range n.takeMessages(name) {
			if k, ok := m.(pod.Keep); ok && api.Ended(k.Pod.Status.Phase) {
				rejected = append(rejected, name)
			} else if ok {
				admitted = append(admitted, name)
			}
		}
	}
	return admitted, rejected
}

// Pods that have already started are always admitted, and use 4 of the 6 CPUs here. The others wait until the Node is
// known, and are admitted oldest first. c takes the fifth CPU, so b's two do not fit, but a's one does.
func TestConcurrentAdmissionsDoNotOvercommit(t *testing.T) {
	ran := podRequesting("z-ran", "3", 9) // more than would be admitted now
	ran.Status.StartTime = &metav1.Time{Time: time.Unix(1, 0)}
	all := []*corev1.Pod{ran, podRequesting("c", "1", 1), podRequesting("b", "2", 2), podRequesting("a", "1", 3), podRequesting("begun", "1", 4), podRequesting("d", "0", 5)}
	names := []string{"a", "b", "begun", "c", "d", "z-ran"}
	run(t, nil, all, func(n *testNode) {
		for _, name := range names {
			n.hello(name, 1)
		}
		found := container.Container{ID: "begun.c.0", Pod: container.Pod{UID: "begun"}}
		n.finishListing(found)
		admitted, rejected := n.admissions(names...)
		if !slices.Equal(admitted, []string{"begun", "z-ran"}) || rejected != nil {
			t.Errorf("before the Node is known: admitted %v and rejected %v, want only the started pods admitted", admitted, rejected)
		}
		n.setNode(nodeWithCPUs("6"))
		n.finishListing(found)
		admitted, rejected = n.admissions(names...)
		if !slices.Equal(admitted, []string{"a", "c", "d"}) || !slices.Equal(rejected, []string{"b"}) {
			t.Errorf("admitted %v and rejected %v, want only b rejected", admitted, rejected)
		}
		var written []corev1.PodStatus
		for _, c := range n.takeCommit() {
			if p, ok := c.Object.(*corev1.Pod); ok {
				written = append(written, p.Status)
			}
		}
		if len(written) != 1 || written[0].Phase != corev1.PodFailed || written[0].Reason != "OutOfcpu" ||
			written[0].Message != "Pod was rejected: Node didn't have enough resource: cpu, requested: 2000, used: 5000, capacity: 6000" {
			t.Errorf("got the statuses %+v, want one OutOfcpu", written)
		}

		// A removed pod's resources are available to the next.
		n.change(feed.Change{Pod: ran, Gone: true})
		n.change(feed.Change{Pod: podRequesting("next", "3", 6)})
		n.change(feed.Change{Pod: podRequesting("late", "1", 7)})
		n.hello("late", 1)
		n.hello("next", 1)
		admitted, rejected = n.admissions("late", "next")
		if !slices.Equal(admitted, []string{"next"}) || !slices.Equal(rejected, []string{"late"}) {
			t.Errorf("afterwards: admitted %v and rejected %v, want only late rejected", admitted, rejected)
		}
	})
}

// The worker of a deleted pod gets Keep without admission, so that it can clean up.
func TestAPodDeletedBeforeAdmission(t *testing.T) {
	run(t, nil, nil, func(n *testNode) {
		n.finishListing()
		n.change(feed.Change{Pod: podRequesting("a", "1", 1)})
		n.hello("a", 1)
		if admitted, _ := n.admissions("a"); admitted != nil {
			t.Errorf("admitted %v before the Node is known", admitted)
		}
		n.change(feed.Change{Pod: podRequesting("a", "1", 1), Gone: true})
		if admitted, _ := n.admissions("a"); !slices.Equal(admitted, []string{"a"}) {
			t.Errorf("the workers that got Keep: %v", admitted)
		}
	})
}

// Of the taints, only "away" needs a toleration: admission ignores NoSchedule taints and the not-ready taint.
func TestRejectionReasons(t *testing.T) {
	node := nodeWithCPUs("2")
	node.Labels = map[string]string{"disk": "ssd"}
	node.Status.NodeInfo.OperatingSystem = "linux"
	node.Spec.Taints = []corev1.Taint{
		{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}, {Key: "away", Effect: corev1.TaintEffectNoExecute}, {Key: corev1.TaintNodeNotReady, Effect: corev1.TaintEffectNoExecute},
	}
	port := []corev1.ContainerPort{{HostPort: 80, Protocol: corev1.ProtocolTCP}}
	used := fit.New[types.UID]()
	other := podRequesting("other", "1", 1)
	other.Spec.Containers[0].Ports = port
	used.Add("other", fit.Of(other))
	for want, edit := range map[string]func(*corev1.PodSpec){
		"": func(*corev1.PodSpec) {},
		"OutOfcpu: Node didn't have enough resource: cpu, requested: 1500, used: 1000, capacity: 2000": func(s *corev1.PodSpec) {
			s.Containers[0].Resources.Requests[corev1.ResourceCPU] = resource.MustParse("1500m")
		},
		"OutOfmemory: Node didn't have enough resource: memory, requested: 1, used: 0, capacity: 0": func(s *corev1.PodSpec) {
			s.Containers[0].Resources.Requests[corev1.ResourceMemory] = resource.MustParse("1")
		},
		"NodeAffinity: Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector": func(s *corev1.PodSpec) {
			s.NodeSelector = map[string]string{"disk": "slow"}
		},
		"NodePorts: Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports": func(s *corev1.PodSpec) {
			s.Containers[0].Ports = port
		},
		"TaintToleration: Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate": func(s *corev1.PodSpec) {
			s.Tolerations = nil
		},
		"PodOSNotSupported: Failed to admit pod as the OS field doesn't match node OS": func(s *corev1.PodSpec) {
			s.OS = &corev1.PodOS{Name: corev1.Windows}
		},
	} {
		p := podRequesting("p", "1", 2)
		p.Spec.Tolerations = []corev1.Toleration{{Key: "away", Operator: corev1.TolerationOpExists}}
		edit(&p.Spec)
		got := ""
		if r := fit.Refuse(p, node, used); r != nil {
			got = r.Reason + ": " + r.Message
		}
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
