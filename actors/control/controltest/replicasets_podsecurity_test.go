package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
)

// The ReplicaSet has two replicas with one container, "c" (replicasets_test.go). The controller retries a rejected pod
// every second, but records the failure only once: "×1" is the Event's count.
func TestPodSecurityAppliesToAReplicaSetsPods(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		const enforce = "pod-security.kubernetes.io/enforce"
		namespace := api.Key{Resource: "namespaces", Name: "default"}
		controltest.Update(w, namespace, func(n *corev1.Namespace) { n.Labels = map[string]string{enforce: "baseline"} })
		rs := replicaSetSelecting("web", 2, selectorForSets("web"))
		rs.Spec.Template.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
		w.Create(rs)
		w.Advance(10 * time.Second)
		if names := w.Names("pods", "default"); len(names) > 0 {
			t.Errorf("pods: %v, want none", names)
		}
		if got, want := w.Reasons("default", "web"), []string{"FailedCreate×1"}; !slices.Equal(got, want) {
			t.Errorf("events: %v, want %v", got, want)
		}
		c := w.Get(replicaSetKey("web")).(*appsv1.ReplicaSet).Status.Conditions
		if want := `pods "web-" is forbidden: violates PodSecurity "baseline:latest": privileged (container "c" must not set securityContext.privileged=true)`; len(c) != 1 || !strings.Contains(c[0].Message, want) {
			t.Errorf("got the conditions %+v, want one with the PodSecurity violation", c)
		}
		controltest.Update(w, namespace, func(n *corev1.Namespace) { delete(n.Labels, enforce) })
		w.Advance(10 * time.Second)
		if names := w.Names("pods", "default"); len(names) != 2 {
			t.Errorf("pods once they are allowed: %v, want 2", names)
		}
	})
}
