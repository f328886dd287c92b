package compose

import (
	"context"
	"fmt"
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// selectRenewed applies --renew-anon-volumes to the named services, or to all. It spares their dependencies.
func (u *up) selectRenewed(named []string) {
	if !u.renewAnonVolumes {
		return
	}
	u.renewed = sets.New[string]()
	for _, name := range named {
		u.renewed.Insert(convert.Name(name))
	}
	if len(named) == 0 {
		for _, workload := range ofKind(slices.Concat(u.owned, u.plan.Objects()), kindDeployment, kindJob) {
			u.renewed.Insert(workload.GetName())
		}
	}
}

// planRenewal needs the final plan. It spares the services that are not replaced, and checks the others.
func (u *up) planRenewal(ctx context.Context) error {
	for _, s := range u.plan.Services {
		live := u.existing[keyOf(s.Workload)]
		if live == nil || !u.renewed.Has(live.GetName()) {
			continue
		}
		replaced, err := u.deletesPods(ctx, live)
		if err != nil {
			return fmt.Errorf("%s: %w", keyOf(live), err)
		}
		if replaced {
			continue
		}
		u.renewed.Delete(live.GetName())
		if len(anonymousClaims(s.Name, live)) > 0 {
			u.warn("service %q is unchanged, and keeps its anonymous volumes: to discard them, add --force-recreate", s.Name)
		}
	}
	return u.checkRenewable(ctx)
}

// renewedClaims returns the existing PVCs that --renew-anon-volumes replaces, and the workloads that use them.
func (u *up) renewedClaims() (claims, users []*object) {
	names := sets.New[string]()
	for _, s := range u.plan.Services {
		if u.renewed.Has(s.Workload.GetName()) {
			names.Insert(slices.Collect(maps.Values(anonymousClaims(s.Name, s.Workload)))...)
		}
	}
	claims = filter(ofKind(u.owned, kindPVC), func(claim *object) bool { return names.Has(claim.GetName()) })
	planned := indexByKey(slices.Concat(u.plan.Objects(), u.obsolete))
	users = filter(u.owned, func(o *object) bool {
		isRenewed := planned[keyOf(o)] != nil && u.renewed.Has(o.GetName())
		return isRenewed && names.HasAny(claimsOf(templateOf(o).Spec)...)
	})
	return claims, users
}

// checkRenewable fails if a pod that stays would block the deletion of a renewed PVC.
func (u *up) checkRenewable(ctx context.Context) error {
	claims, users := u.renewedClaims()
	if len(claims) == 0 {
		return nil
	}
	pods, err := u.kube.CoreV1().Pods(u.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, pod := range pods.Items {
		leaves := u.hasProjectLabels(&pod) && slices.ContainsFunc(users, func(o *object) bool { return o.GetName() == serviceOf(&pod) })
		if leaves || pod.DeletionTimestamp != nil {
			continue
		}
		for _, claim := range claims {
			if slices.Contains(claimsOf(pod.Spec), claim.GetName()) {
				return fmt.Errorf("%s cannot be renewed, because pod/%s uses it: replace that pod's service too, or delete the pod", keyOf(claim), pod.Name)
			}
		}
	}
	return u.checkRemovable(ctx, users...)
}

// removeRenewedClaims deletes the renewed PVCs with their workloads. The plan then creates both again.
func (u *up) removeRenewedClaims(ctx context.Context) error {
	claims, users := u.renewedClaims()
	removed := slices.Concat(users, claims)
	for _, o := range removed {
		delete(u.existing, keyOf(o))
	}
	return u.removeAll(ctx, removed, nil)
}
