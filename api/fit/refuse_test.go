package fit

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/witness"
)

func TestAWitnessRefusesAPodThatToleratesEverything(t *testing.T) {
	node, pod := &corev1.Node{}, &corev1.Pod{Spec: corev1.PodSpec{Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}}}}
	witness.Set(node, true)
	refusal := Refuse(pod, node, New[int]())
	if refusal == nil || refusal.Reason != reasonWitness {
		t.Fatalf("got %+v", refusal)
	}
	if pod.Status = (corev1.PodStatus{Phase: corev1.PodFailed, Reason: refusal.Reason}); !Refused(pod) {
		t.Error("its controller would not back off")
	}
}
