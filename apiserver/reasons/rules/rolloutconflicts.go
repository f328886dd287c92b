package rules

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// siblings returns the pods of the Deployment that created p, and of those, the pods of older revisions.
func siblings(v view.View, p *corev1.Pod) (all, older []*corev1.Pod) {
	deployment, revision := deploymentOfPod(p)
	for _, record := range v.List("pods", p.Namespace) {
		if deployment == "" || !strings.HasPrefix(record.Key.Name, deployment[:min(len(deployment), maxGeneratedPrefix)]) {
			continue
		}
		other := journal.MustDecode[*corev1.Pod](record)
		if name, otherRevision := deploymentOfPod(other); name == deployment {
			all = append(all, other)
			if otherRevision != revision && !p.CreationTimestamp.Before(&other.CreationTimestamp) {
				older = append(older, other)
			}
		}
	}
	return all, older
}

// rolloutConflict explains an unschedulable pod that conflicts with another pod of its own Deployment.
func rolloutConflict(v view.View, p *corev1.Pod) []rule.Finding {
	if v.Reason.Code != catalog.Unschedulable {
		return nil
	}
	all, older := siblings(v, p)
	for _, other := range slices.Concat(older, all) {
		occupiesNode := other.Spec.NodeName != "" && other.DeletionTimestamp == nil && !api.Ended(other.Status.Phase)
		switch conflict := schedulingConflict(v.Optional(), why.VariantOf(v.Reason), p, other); {
		case conflict == "" || !occupiesNode:
		case slices.Contains(older, other):
			return rule.Reclassify(v.Reason, why.As(catalog.Explained, why.Stuck(catalog.RolloutBlocked, "; the old pod %s %s, and the rolling update keeps it until a new pod is ready: "+
				"set the Deployment's strategy to Recreate, or maxSurge to 0 and maxUnavailable to 1", other.Name, conflict)))
		default:
			return rule.Continue(v.Reason, "; pod %s of the same Deployment %s, which limits the number of replicas", other.Name, conflict)
		}
	}
	return nil
}

// sharedClaim adds to a failing container that an older revision of its Deployment still uses the same PVC.
func sharedClaim(v view.View, p *corev1.Pod) []rule.Finding {
	i := slices.IndexFunc(v.Reason.Causes, isAppFailure)
	if i < 0 || len(api.ClaimsOf(p)) == 0 {
		return nil
	}
	_, older := siblings(v, p)
	for _, old := range older {
		for _, key := range api.ClaimsOf(p) {
			if containersReady(old) && slices.Contains(api.ClaimsOf(old), key) {
				return rule.Detail(v.Reason.Causes[i], phrase.Format("; the old pod %s still uses the same PVC %s: if the app locks its data, set the Deployment's strategy to Recreate", old.Name, key.Name))
			}
		}
	}
	return nil
}

// maxGeneratedPrefix is how much of generateName a generated name keeps.
const maxGeneratedPrefix = 58

// deploymentOfPod returns "" unless a Deployment created p. It reads only p, because the user may not see ReplicaSets.
func deploymentOfPod(p *corev1.Pod) (name, revision string) {
	owner, hash := metav1.GetControllerOfNoCopy(p), p.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
	if owner == nil || owner.Kind != "ReplicaSet" || hash == "" {
		return "", ""
	}
	return strings.TrimSuffix(owner.Name, "-"+hash), hash
}

// schedulingConflict describes how other causes the obstacle that the scheduler reports for p, or returns "".
func schedulingConflict(v view.View, obstacle catalog.Variant, p, other *corev1.Pod) string {
	for _, port := range hostPortsOf(p) {
		if obstacle == catalog.HostPortInUse && slices.Contains(hostPortsOf(other), port) {
			return "holds the host port " + port
		}
	}
	if obstacle == catalog.DeviceInUse && len(other.Spec.ResourceClaims) > 0 {
		return "holds the devices"
	}
	if obstacle == catalog.AntiAffinity && (hasAntiAffinityTo(p, other) || hasAntiAffinityTo(other, p)) {
		return "excludes it by required pod anti-affinity"
	}
	for _, key := range api.ClaimsOf(p) {
		claim := view.Get[*corev1.PersistentVolumeClaim](v, key)
		if claim != nil && slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) && slices.Contains(api.ClaimsOf(other), key) {
			return "holds the ReadWriteOncePod PVC " + key.Name
		}
	}
	return ""
}

func hostPortsOf(p *corev1.Pod) (ports []string) {
	for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		for _, port := range c.Ports {
			if port.HostPort > 0 {
				ports = append(ports, fmt.Sprintf("%d/%s", port.HostPort, port.Protocol))
			}
		}
	}
	return ports
}

func hasAntiAffinityTo(p, other *corev1.Pod) bool {
	a := p.Spec.Affinity
	return a != nil && a.PodAntiAffinity != nil && slices.ContainsFunc(a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution, func(t corev1.PodAffinityTerm) bool {
		return t.LabelSelector != nil && selects(t.LabelSelector, other.Labels)
	})
}
