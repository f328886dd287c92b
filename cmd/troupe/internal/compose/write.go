package compose

import (
	"context"
	"crypto/sha256"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// Server-side apply rejects a workload that publishes one container port at several host ports, although it is
// valid. Such a workload is therefore only created, and re-created when it changes. Its host ports rule out a
// rolling update anyway.

// write sends an object to the server. The caller has already dealt with [mustRecreate].
func (t *target) write(ctx context.Context, desired *object, dryRun []string) (*object, error) {
	objects := t.objects(desired.GetKind())
	if !repeatsContainerPort(desired) {
		return objects.Apply(ctx, desired.GetName(), desired, metav1.ApplyOptions{FieldManager: convert.ManagedBy, Force: true, DryRun: dryRun})
	}
	if live, err := objects.Get(ctx, desired.GetName(), metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return live, err
	}
	stamped := desired.DeepCopy()
	setAnnotation(stamped, convert.ChecksumAnnotation, checksumOf(desired))
	return objects.Create(ctx, stamped, metav1.CreateOptions{FieldManager: convert.ManagedBy, DryRun: dryRun})
}

func repeatsContainerPort(o *object) bool {
	seen := map[corev1.ContainerPort]bool{}
	for _, c := range templateOf(o).Spec.Containers {
		for _, p := range c.Ports {
			port := corev1.ContainerPort{ContainerPort: p.ContainerPort, Protocol: p.Protocol}
			if seen[port] {
				return true
			}
			seen[port] = true
		}
	}
	return false
}

// createdFrom reports whether [target.write] created live from desired, and nobody has scaled it since.
func createdFrom(live, desired *object) bool {
	replicas := func(o *object) *int32 { return decode[appsv1.DeploymentSpec](o, "spec").Replicas }
	return live.GetAnnotations()[convert.ChecksumAnnotation] == checksumOf(desired) && ptr.Equal(replicas(live), replicas(desired))
}

func checksumOf(o *object) string {
	encoded, _ := o.MarshalJSON() // o has only JSON's types
	return fmt.Sprintf("%.12x", sha256.Sum256(encoded))
}
