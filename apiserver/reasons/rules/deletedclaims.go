package rules

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/keptvolumes"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// deletedClaim keeps a pod whose PVC was deleted from the advice to create an empty one.
func deletedClaim(v view.View, p *corev1.Pod) (found []rule.Finding) {
	for _, r := range append([]*messages.Reason{v.Reason}, v.Reason.Causes...) {
		missing := why.Related(r)
		if why.VariantOf(r) != catalog.MissingObject || len(missing) == 0 || missing[0].Resource != api.Claims {
			continue
		}
		for _, kept := range v.LastDeletions(p.Namespace) {
			if kept.Claim() == missing[0].Name {
				found = slices.Concat(found, rule.Classify(r, catalog.DeletedClaim),
					rule.Continue(r, "; the data of the deleted PVC %s%s is kept", kept.Claim(), originOf(kept)))
			}
		}
	}
	return found
}

// pendingClaimDeletion names the way back for a PVC that is still in use.
func pendingClaimDeletion(v view.View, c *corev1.PersistentVolumeClaim) []rule.Finding {
	if v.Reason.Code != catalog.VolumeInUse || !canCancelDeletion(v, c) {
		return nil
	}
	return rule.Continue(v.Reason, "; %q calls the deletion off", persistent.UndeleteCommand(c.Namespace, c.Name))
}

func canCancelDeletion(v view.View, c *corev1.PersistentVolumeClaim) bool {
	if c == nil || c.DeletionTimestamp == nil || c.Status.Phase != corev1.ClaimBound {
		return false
	}
	_, builtIn := volumeStatus(v, c)
	return builtIn
}

// deletedData points out the deleted PVCs of a namespace, PVC, pod or workload. An app that has started on an empty
// volume looks healthy.
func deletedData(v view.View, o api.Object) (found []rule.Finding) {
	v = v.Optional()
	namespace, names := o.GetNamespace(), claimNamesOf(v, o)
	_, wholeNamespace := o.(*corev1.Namespace)
	if wholeNamespace {
		namespace = o.GetName()
	} else if len(names) == 0 {
		return nil
	}
	byOrigin := map[string][]string{}
	for _, kept := range v.LastDeletions(namespace) {
		if wholeNamespace || slices.Contains(names, kept.Claim()) {
			byOrigin[originOf(kept)] = append(byOrigin[originOf(kept)], kept.Claim())
		}
	}
	for _, origin := range []string{"", earlierOrigin} {
		if claims := slices.Sorted(slices.Values(byOrigin[origin])); len(claims) > 0 {
			command := persistent.UndeleteCommand(namespace, claims...)
			if origin == earlierOrigin {
				command += " --earlier-namespace"
			}
			note := why.Done("is kept: %q brings it back", command)
			found = append(found, rule.Notes(why.Of("the deleted data of PVC "+strings.Join(claims, ", ")+origin, note))...)
		}
	}
	if _, isClaim := o.(*corev1.PersistentVolumeClaim); isClaim { // see pendingClaimDeletion
		return found
	}
	for _, name := range names {
		if canCancelDeletion(v, view.Named[*corev1.PersistentVolumeClaim](v, namespace, name)) {
			note := why.Done("is deleted as soon as no pod uses it: %q calls that off", persistent.UndeleteCommand(namespace, name))
			found = append(found, rule.Notes(why.Of("PVC "+name, note))...)
		}
	}
	return found
}

const earlierOrigin = " from an earlier namespace of this name"

func originOf(kept keptvolumes.Volume) string {
	if kept.EarlierNamespace {
		return earlierOrigin
	}
	return ""
}
