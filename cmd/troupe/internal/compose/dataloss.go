package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/sdk"
)

// This file decides what an update does with the VOLUMEs that are stored with pods: it copies them, or is refused.

// planVolumeCopies sets [up.volumeCopies]. It fails if the plan would delete files that no PVC can take.
func (u *up) planVolumeCopies(ctx context.Context) error {
	u.volumeCopies = map[string][]*volumeCopy{}
	var errs []error
	for _, live := range ofKind(u.owned, kindDeployment) {
		deletes, err := u.deletesPods(ctx, live)
		if err != nil {
			return fmt.Errorf("%s: %w", keyOf(live), err)
		}
		if !deletes || u.renewed.Has(live.GetName()) {
			continue
		}
		if err := u.planCopiesOf(ctx, live); err != nil {
			errs = append(errs, fmt.Errorf("%w\nTo discard the data, first run \"%s %s\". --renew-anon-volumes discards all anonymous volumes of the replaced services",
				err, u.downCommand(), live.GetName()))
		}
	}
	return errors.Join(errs...)
}

func (u *up) planCopiesOf(ctx context.Context, live *object) error {
	name := live.GetName()
	volumes, err := u.podVolumesOf(ctx, live)
	if errors.Is(err, errors.ErrUnsupported) {
		err = errors.New("the server runs a version of Troupe that cannot copy it: upgrade all nodes first")
	}
	if err != nil {
		return fmt.Errorf("service %q may have data in its image's VOLUMEs: %w", name, err)
	}
	var errs []error
	for _, v := range volumes {
		claim, obstacle := u.destinationOf(ctx, live, v)
		hasRival := slices.ContainsFunc(volumes, func(other podVolume) bool {
			samePathInOtherPod := other.Path == v.Path && other.Pod.UID != v.Pod.UID
			onlyThisHasFiles := v.content.HasFiles && !other.content.HasFiles
			return samePathInOtherPod && !onlyThisHasFiles
		})
		if hasRival {
			obstacle = errors.New(`each of its pods has data of its own: save it with "troupe cp"`)
		}
		switch {
		case obstacle == nil: // even if v is empty, because the container is still running
			u.volumeCopies[name] = append(u.volumeCopies[name], &volumeCopy{from: v, to: claim})
		case v.content.HasFiles:
			errs = append(errs, fmt.Errorf("service %q would lose the data in its image's VOLUME %q (pod %s on node %s): %w",
				name, v.Path, v.Pod.Name, v.Pod.Spec.NodeName, obstacle))
		}
	}
	return errors.Join(errs...)
}

// destinationOf returns the planned PVC that takes the place of v, or else the reason why v cannot be copied.
func (u *up) destinationOf(ctx context.Context, live *object, v podVolume) (*object, error) {
	claim := u.exclusiveClaimAt(keyOf(live), v.Path)
	getsOtherFiles := slices.ContainsFunc(u.fills, func(f fill) bool { return f.claim == claim })
	if claim == nil || getsOtherFiles {
		return nil, fmt.Errorf(`the update gives it no PVC of its own there: first update the service with one replica and "- %s" in its volumes`, v.Path)
	}
	existing := u.existing[keyOf(claim)]
	if existing == nil {
		class, err := u.builtInClass(ctx)
		if err == nil && class.Name == "" {
			err = errors.New(`only the built-in StorageClass can take a copy: save the data with "troupe cp"`)
		}
		return claim, err
	}
	if existing.GetAnnotations()[copiedFromAnnotation] == string(v.Pod.UID) {
		return claim, nil
	}
	if _, err := u.client.ImportVolume(ctx, u.namespace, claim.GetName(), nil, sdk.ImportOptions{DryRun: true}); err != nil {
		return nil, fmt.Errorf("%s has other data, or is unavailable: to keep the pod's data instead, delete the PVC", keyOf(claim))
	}
	return claim, nil
}

// exclusiveClaimAt returns the project's PVC that a planned workload mounts as a whole at path, if the plan has no
// other mount of it.
func (u *up) exclusiveClaimAt(workload key, path string) *object {
	planned := indexByKey(u.plan.Objects())
	if planned[workload] == nil {
		return nil
	}
	pvc := sourcesByMountPath(planned[workload])[path].PersistentVolumeClaim
	if pvc == nil {
		return nil
	}
	var mounts []corev1.VolumeMount
	for _, s := range u.plan.Services {
		all := templateOf(s.Workload).Spec.Containers[0].VolumeMounts
		mounts = append(mounts, filter(all, func(m corev1.VolumeMount) bool { return m.Name == convert.Name(pvc.ClaimName) })...)
	}
	if len(mounts) != 1 || mounts[0].SubPath != "" {
		return nil
	}
	return planned[key{kindPVC, pvc.ClaimName}]
}

// deletesPods reports whether the plan would delete any pod of a Deployment.
func (u *up) deletesPods(ctx context.Context, live *object) (bool, error) {
	desired := indexByKey(u.plan.Objects())[keyOf(live)]
	if desired == nil {
		return indexByKey(u.obsolete)[keyOf(live)] != nil, nil
	}
	if mustRecreate(live, desired) {
		return true, nil
	}
	updated, err := u.write(ctx, desired, dryRun) // adds the defaults, and the fields of other managers
	if err != nil {
		return false, err
	}
	before, after := decode[appsv1.DeploymentSpec](live, "spec"), decode[appsv1.DeploymentSpec](updated, "spec")
	scalesDown := ptr.Deref(after.Replicas, 1) < ptr.Deref(before.Replicas, 1)
	return scalesDown || !equality.Semantic.DeepEqual(before.Template, after.Template), nil
}
