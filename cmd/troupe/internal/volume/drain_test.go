package volume

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// To move a volume, both ready pods must stop together. The third pod is not covered by the budget.
func TestPodsThatShareAVolumeNeedABudgetForAll(t *testing.T) {
	web := map[string]string{"app": "web"}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Labels: web},
		Status:     corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
	}
	for allowed, refused := range map[int32]bool{1: true, 2: false} {
		budget := policyv1.PodDisruptionBudget{
			Spec:   policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: web}},
			Status: policyv1.PodDisruptionBudgetStatus{DisruptionsAllowed: allowed},
		}
		if err := checkBudgets([]policyv1.PodDisruptionBudget{budget}, []*corev1.Pod{pod, pod, {}}); (err != nil) != refused {
			t.Errorf("%d disruptions allowed: got %v, want refused=%t", allowed, err, refused)
		}
	}
}

// For a PVC that no pod uses now, podsUsing derives the pods from the workloads' templates. A StatefulSet's PVCs are
// named TEMPLATE-SET-ORDINAL, which data-db-copy-0 does not match.
func TestAClaimWithoutPodsHasThoseOfItsWorkload(t *testing.T) {
	db := appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	db.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}}
	var web appsv1.Deployment
	web.Spec.Template.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "uploads"}}}}
	for claim, want := range map[string]int{"data-db-12": 1, "uploads": 1, "data-db-copy-0": 0, "other": 0} {
		if got := podsUsing(claim, []appsv1.StatefulSet{db}, []appsv1.Deployment{web}); len(got) != want {
			t.Errorf("PVC %s has %d pods, want %d", claim, len(got), want)
		}
	}
}
