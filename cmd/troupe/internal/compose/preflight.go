package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageutil "k8s.io/kubectl/pkg/util/storage"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/podsecurity"
)

// checkNamespace returns the project's namespace. If it is new, the user can create it.
func (u *up) checkNamespace(ctx context.Context) (_ *corev1.Namespace, isNew bool, err error) {
	namespaces := u.kube.CoreV1().Namespaces()
	plain := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: u.namespace}}
	switch live, err := namespaces.Get(ctx, u.namespace, metav1.GetOptions{}); {
	case apierrors.IsNotFound(err):
		if _, err := namespaces.Create(ctx, plain, metav1.CreateOptions{DryRun: dryRun}); err != nil {
			return nil, false, fmt.Errorf("namespace %s cannot be created (%w): select an existing one with --namespace", u.namespace, err)
		}
		return plain, true, nil
	case err != nil:
		return plain, false, ignoreForbidden(err)
	case live.DeletionTimestamp != nil:
		return nil, false, fmt.Errorf("namespace %s is being deleted: wait until it is gone", u.namespace)
	default:
		return live, false, nil
	}
}

// preflight returns all the reasons for which the cluster would not run the plan. It changes nothing.
func (u *up) preflight(ctx context.Context, namespace *corev1.Namespace, isNew bool) error {
	var errs []error
	for _, o := range u.plan.Objects() {
		errs = append(errs, u.checkObject(ctx, o, isNew))
	}
	for _, r := range u.plan.External {
		if k := (key{r.Kind, r.Name}); u.existing[k] == nil {
			errs = append(errs, fmt.Errorf(`%s does not exist in namespace %s: create it, or remove "external" from the file`, k, u.namespace))
		}
	}
	for _, s := range u.plan.Services {
		// The API accepts a workload whose pods it will reject.
		template := templateOf(s.Workload)
		pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
		pod.Namespace, pod.Name = u.namespace, s.Workload.GetName()
		if err := podsecurity.MayCreate(namespace, pod); err != nil {
			errs = append(errs, fmt.Errorf("service %q: %w: change the service (--copy-binds avoids host paths), or use a namespace with a lower Pod Security level", s.Name, err))
		}
	}
	return errors.Join(append(errs,
		u.checkServerVersion(ctx, isNew),
		u.checkRemovable(ctx, u.obsolete...),
		u.checkOrphans(),
		u.checkBindsStay(),
		u.checkBindSources(),
		u.checkCopiesStay(),
		u.checkImports(ctx),
		u.checkOrphanedData(ctx, isNew),
		u.checkStorageQuotas(ctx),
		u.checkStorageClass(ctx),
		u.checkPorts(ctx),
	)...)
}

// standInNamespace takes the dry runs for a namespace that does not exist yet. It rarely has policies.
const standInNamespace = metav1.NamespacePublic

// checkServerVersion detects a server that would ignore the annotations of package dockercompat: it accepts an
// invalid one. Unlike reading the Nodes' features, that works for a tenant.
func (u *up) checkServerVersion(ctx context.Context, namespaceIsNew bool) error {
	namespace := u.namespace
	if namespaceIsNew {
		namespace = standInNamespace
	}
	invalid := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "version-check-", Annotations: map[string]string{dockercompat.AliasesAnnotation: "not a name!"}},
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone},
	}
	if _, err := u.kube.CoreV1().Services(namespace).Create(ctx, invalid, metav1.CreateOptions{DryRun: dryRun}); err == nil {
		return errors.New("the server runs a version of Troupe without Compose: upgrade all nodes first")
	}
	return nil
}

// checkObject tries [target.apply] in a dry run. That covers permissions, validation, admission, and nodes that
// are too old for the object's annotations.
func (u *up) checkObject(ctx context.Context, desired *object, namespaceIsNew bool) (err error) {
	switch live := u.existing[keyOf(desired)]; {
	case namespaceIsNew:
		err = u.checkCreatable(ctx, desired, standInNamespace)
	case live != nil && !u.owns(live):
		return u.foreignError(live)
	case live != nil && live.GetKind() == kindPVC && live.GetDeletionTimestamp() != nil:
		err = fmt.Errorf(`it is being deleted: keep its data with %q, or stop its pods with "%s" to start on an empty volume, and try again`,
			persistent.UndeleteCommand(u.namespace, live.GetName()), u.downCommand())
	case live != nil && mustRecreate(live, desired):
		err = cmp.Or(u.checkRemovable(ctx, live), u.checkCreatable(ctx, desired, u.namespace))
	default:
		_, err = u.write(ctx, desired, dryRun)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", keyOf(desired), err)
	}
	return nil
}

// checkCreatable fails if o could not be created in a namespace even if its name were free.
func (u *up) checkCreatable(ctx context.Context, o *object, namespace string) error {
	o = o.DeepCopy()
	o.SetNamespace(namespace)
	_, err := u.dynamic.Resource(resources[o.GetKind()]).Namespace(namespace).Create(ctx, o, metav1.CreateOptions{DryRun: dryRun})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}

// checkStorageQuotas sums the PVCs, which dry runs check only one at a time. A PVC that took most of the quota could not shrink.
func (u *up) checkStorageQuotas(ctx context.Context) error {
	var added resource.Quantity
	for _, claim := range ofKind(u.plan.Shared, kindPVC) {
		added.Add(*storageRequest(claim))
		if live := u.existing[keyOf(claim)]; live != nil {
			added.Sub(*storageRequest(live))
		}
	}
	quotas, err := u.kube.CoreV1().ResourceQuotas(u.namespace).List(ctx, metav1.ListOptions{})
	if err != nil || added.IsZero() {
		return ignoreForbidden(err)
	}
	for _, quota := range quotas.Items {
		free, limited := quota.Spec.Hard[corev1.ResourceRequestsStorage]
		free.Sub(quota.Status.Used[corev1.ResourceRequestsStorage])
		if limited && quota.Spec.ScopeSelector == nil && added.Cmp(free) > 0 {
			return fmt.Errorf("the volumes request %s, but ResourceQuota %s leaves %s: set smaller sizes with x-troupe.size", &added, quota.Name, &free)
		}
	}
	return nil
}

// checkStorageClass reports new PVCs that would not get built-in volumes.
func (u *up) checkStorageClass(ctx context.Context) error {
	added := filter(ofKind(u.plan.Shared, kindPVC), func(claim *object) bool { return u.existing[keyOf(claim)] == nil })
	classes, err := u.kube.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil || len(added) == 0 {
		return ignoreForbidden(err)
	}
	defaults := filter(classes.Items, func(c storagev1.StorageClass) bool {
		return c.Annotations[storageutil.IsDefaultStorageClassAnnotation] == "true"
	})
	if len(defaults) == 0 {
		u.warn("the cluster has no default StorageClass, so new volumes wait for one")
		return nil
	}
	newest := slices.MaxFunc(defaults, func(a, b storagev1.StorageClass) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	if newest.Provisioner == persistent.Provisioner {
		return nil
	}
	if slices.ContainsFunc(added, awaitsImport) {
		return fmt.Errorf("directories cannot be copied into volumes of the default StorageClass %s: use host paths on a node, or named volumes", newest.Name)
	}
	u.warn("volumes of the default StorageClass %s take their full size, do not get the image's files and owner, and have no built-in backups", newest.Name)
	return nil
}
