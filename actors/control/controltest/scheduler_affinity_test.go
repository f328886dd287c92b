package controltest_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
)

var ofDB = []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}}}

// dbPod returns a pod with anti-affinity to other such pods on its node.
func dbPod(name string, priority int32) *corev1.Pod {
	p := podWithCPU(name, "100m", func(s *corev1.PodSpec) {
		s.Priority = &priority
		s.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: ofDB}}
	})
	p.Labels = ofDB[0].LabelSelector.MatchLabels
	return p
}

// web needs a db pod on its node, and db pods exclude each other. With two nodes, the third db pod stays Pending,
// and one of higher priority preempts the lowest. addNode and podWithCPU take an amount of CPU.
func TestPodAffinityAndAntiAffinity(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "small", "1", nil)
		addNode(w, "big", "8", nil)
		w.Create(podWithCPU("web", "", func(s *corev1.PodSpec) {
			s.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: ofDB}}
		}))
		if got, want := schedulingStatus(w, "web"), "0/2 nodes are available: 2 node(s) didn't match pod affinity rules."; got != want {
			t.Errorf("without a db pod: %q, want %q", got, want)
		}
		w.Create(dbPod("a", 5))
		w.Create(dbPod("b", 1))
		w.Create(dbPod("c", 1))
		// a takes the node with the most free CPU, and web follows it. b takes the other node, and c gets none.
		if got, want := nodeOf(w, "web")+" "+nodeOf(w, "a")+" "+nodeOf(w, "b")+" "+nodeOf(w, "c"), "big big small "; got != want {
			t.Errorf("placed on %q, want %q", got, want)
		}
		if got := w.Why(podKey("c")); !strings.Contains(got, "2 nodes have a pod matching its pod anti-affinity in the same kubernetes.io/hostname") {
			t.Errorf("why the third waits: %s", got)
		}
		w.Create(dbPod("urgent", 3))
		if at := w.Get(podKey("urgent")).(*corev1.Pod).Status.NominatedNodeName; at != "small" || w.Get(podKey("b")).GetDeletionTimestamp() == nil {
			t.Errorf("urgent is nominated for %q, want small with b preempted", at)
		}
	})
}
