package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageutil "k8s.io/kubectl/pkg/util/storage"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/persistent"
)

// errNoBuiltInClass rules out other provisioners too, because their volumes do not get the image's files and owner.
var errNoBuiltInClass = errors.New("the built-in StorageClass is not the default; add the path to the service's volumes")

// sizeImageVolumes gives new PVCs sizes that the namespace allows. It returns why the others cannot be created.
func (u *up) sizeImageVolumes(ctx context.Context, volumes []imageVolume, namespaceIsNew bool) (obstacles map[imageVolume]error, _ error) {
	if len(volumes) == 0 {
		return nil, nil
	}
	class, err := u.builtInClass(ctx)
	if err != nil {
		return nil, err
	}
	budget, err := u.readStorageBudget(ctx, class, nil)
	if err != nil {
		return nil, err
	}
	namespace := u.namespace
	if namespaceIsNew {
		namespace = standInNamespace
	}
	obstacles = map[imageVolume]error{}
	for i, v := range volumes {
		size, err := budget.take(sizeRequest{
			preferred: storageRequest(v.claim).Value(),
			chosen:    !hasDefaultSize(v.claim),
			content:   u.contentSize(ctx, v),
			sharers:   len(volumes) - i,
		})
		if err != nil {
			obstacles[v] = err
			continue
		}
		if err := setStorageRequest(v.claim, *byteQuantity(size)); err != nil {
			return nil, err
		}
		trial := decode[corev1.PersistentVolumeClaim](v.claim)
		trial.Namespace = namespace
		switch admitted, err := u.kube.CoreV1().PersistentVolumeClaims(namespace).Create(ctx, trial, metav1.CreateOptions{DryRun: dryRun}); {
		case apierrors.IsForbidden(err), apierrors.IsInvalid(err):
			obstacles[v] = err
		case err != nil:
			return nil, fmt.Errorf("%s: %w", keyOf(v.claim), err)
		case class.Name == "" || ptr.Deref(admitted.Spec.StorageClassName, "") != class.Name:
			obstacles[v] = errNoBuiltInClass
		case !hasDefaultSize(v.claim):
			u.report("%s: its image's VOLUME %s gets %s in %s, which you can expand", v.service.Name, v.path, byteQuantity(size), keyOf(v.claim))
		}
	}
	return obstacles, nil
}

// builtInClass returns the default StorageClass of the built-in provisioner, which has no name if there is none.
// For a user who cannot list the classes, it is the one that Troupe creates.
func (u *up) builtInClass(ctx context.Context) (class storagev1.StorageClass, _ error) {
	classes, err := u.kube.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		class.Name = persistent.DefaultClass
		return class, ignoreForbidden(err)
	}
	defaults := filter(classes.Items, func(c storagev1.StorageClass) bool {
		return c.Provisioner == persistent.Provisioner && c.Annotations[storageutil.IsDefaultStorageClassAnnotation] == "true"
	})
	if len(defaults) == 0 {
		return class, nil
	}
	return slices.MaxFunc(defaults, func(a, b storagev1.StorageClass) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) }), nil
}

// readStorageBudget returns what remains after the volumes that the file lists, except for those in unsized.
func (u *up) readStorageBudget(ctx context.Context, class storagev1.StorageClass, unsized []*object) (*storageBudget, error) {
	quotas, err := u.kube.CoreV1().ResourceQuotas(u.namespace).List(ctx, metav1.ListOptions{})
	if ignoreForbidden(err) != nil {
		return nil, err
	}
	ranges, err := u.kube.CoreV1().LimitRanges(u.namespace).List(ctx, metav1.ListOptions{})
	if ignoreForbidden(err) != nil {
		return nil, err
	}
	budget := newStorageBudget(class.Name, quotas.Items, ranges.Items)
	if class.Parameters[persistent.ThinParameter] == "false" {
		budget.scarce = true
	}
	for _, claim := range ofKind(u.plan.Shared, kindPVC) {
		if slices.Contains(unsized, claim) {
			continue
		}
		budget.bytes -= storageRequest(claim).Value()
		if live := u.existing[keyOf(claim)]; live != nil {
			budget.bytes += storageRequest(live).Value()
		} else {
			budget.claims--
		}
	}
	return budget, nil
}

// contentSize estimates the space that a PVC needs for the files that a pod has in v, in whole mebibytes.
func (u *up) contentSize(ctx context.Context, v imageVolume) (size int64) {
	const bytesPerInode = 16 << 10 // of an ext4 image
	live := u.existing[key{kindDeployment, v.service.Workload.GetName()}]
	if live == nil || u.renewed.Has(live.GetName()) {
		return 0
	}
	stored, _ := u.podVolumesOf(ctx, live) // planVolumeCopies reports the error
	for _, s := range stored {
		if s.Path == v.path {
			metadata := s.content.Bytes/10 + s.content.Entries*bytesPerInode
			size = max(size, s.content.Bytes+metadata)
		}
	}
	return size / mebibyte * mebibyte
}
