package registry

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
)

func TestAFullDiskRejectsOnlyTemplatesThatCauseAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		strategy        appsv1.DeploymentStrategyType
		ready, replicas int32
		allowed         bool
	}{
		"a ready pod would stop": {appsv1.RecreateDeploymentStrategyType, 1, 1, false},
		"no pod is ready":        {appsv1.RecreateDeploymentStrategyType, 0, 1, true},
		"scaled to zero":         {appsv1.RecreateDeploymentStrategyType, 1, 0, true},
		"a rolling update":       {appsv1.RollingUpdateDeploymentStrategyType, 1, 1, true},
	} {
		before := &appsv1.Deployment{}
		before.Spec.Strategy.Type = c.strategy
		before.Status.ReadyReplicas = c.ready
		after := before.DeepCopy()
		after.Spec.Replicas = &c.replicas
		after.Spec.Template.Spec.Hostname = "changed"
		if got := allowedOnFullDisk(after, 0, staged{object: before}); got != c.allowed {
			t.Errorf("%s: allowed is %t, want %t", name, got, c.allowed)
		}
	}
}
