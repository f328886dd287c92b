package agent

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The metrics have kubelet's names, and count only the pods of n1: a is running, b is pending, and each has a finished
// init container. They are read from the hub, the node's replica of the cluster state, which the test fills with one
// entry.
func TestKubeletMetricsForDashboards(t *testing.T) {
	hub := journal.NewHub(journal.NewState(api.Decode))
	was := hub.Snapshot()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: was.Incarnation(), Term: 1}, Base: was.Seq()}
	for name, on := range map[string]string{"a": "n1", "b": "n1", "c": "n2"} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{NodeName: on}}
		if p.Status.Phase = corev1.PodRunning; name == "b" {
			p.Status.Phase = corev1.PodPending
		}
		p.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "first", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}}}
		if name != "b" {
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
		}
		value, err := api.Encode(p)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(p), Value: value, Index: api.Indexes(p)})
	}
	next, err := was.Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	hub.Publish(next)
	const want = `
		# HELP kubelet_running_containers Containers of this node's pods, by state.
		# TYPE kubelet_running_containers gauge
		kubelet_running_containers{container_state="exited"} 2
		kubelet_running_containers{container_state="running"} 1
		# HELP kubelet_running_pods Pods running on this node.
		# TYPE kubelet_running_pods gauge
		kubelet_running_pods 1
	`
	if err := testutil.CollectAndCompare(kubeletMetrics{func() *journal.Hub { return hub }, "n1"}, strings.NewReader(want)); err != nil {
		t.Error(err)
	}
}
