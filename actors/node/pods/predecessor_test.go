package pods

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

func TestAnOrphanDelaysOnlyPodsOfItsNamespace(t *testing.T) {
	s := newState("n1")
	s.orphans["uid"] = &orphan{Pod: container.Pod{Namespace: "tenant", Name: "slow"}}
	for namespace, want := range map[string]bool{"tenant": true, "other": false} {
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "web"},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: 8080, Protocol: corev1.ProtocolTCP}}}}},
		}
		if got := s.hasPredecessor(p); got != want {
			t.Errorf("a pod with a host port in namespace %s waits: %t, want %t", namespace, got, want)
		}
	}
}
