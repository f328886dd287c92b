package compose

import (
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apitypes "k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// stopUnhealthyPredecessors removes the old pods that are not ready, if the service was already unhealthy before this
// command, and a new pod has started. A rolling update would otherwise wait for ever for a health check that never passes.
func (u *up) stopUnhealthyPredecessors(ctx context.Context, s convert.Service, o observation) error {
	before := u.existing[keyOf(s.Workload)]
	isLeftAlone := slices.Contains(u.leftAlone, s.Name)
	if before == nil || isLeftAlone || o.lastStart.IsZero() {
		return nil
	}
	if d := decode[appsv1.Deployment](before); d.Status.ReadyReplicas >= ptr.Deref(d.Spec.Replicas, 1) {
		return nil
	}
	for _, set := range o.predecessors {
		if set.Status.ReadyReplicas >= ptr.Deref(set.Spec.Replicas, 1) {
			continue
		}
		patch := fmt.Appendf(nil, `{"spec": {"replicas": %d}}`, set.Status.ReadyReplicas) // it deletes unready pods first
		if _, err := u.kube.AppsV1().ReplicaSets(u.namespace).Patch(ctx, set.Name, apitypes.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return fmt.Errorf("stop the unhealthy pods of ReplicaSet %s: %w", set.Name, err)
		}
	}
	return nil
}
