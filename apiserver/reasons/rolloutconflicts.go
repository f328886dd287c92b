package reasons

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// addRolloutConflict explains an unschedulable pod that conflicts with another pod of its own Deployment.
func (d *diagnosis) addRolloutConflict(r *messages.Reason, p *corev1.Pod) {
	deployment, revision := deploymentOfPod(p)
	if r.Code != "Unschedulable" || deployment == "" || !d.viewer.CanList("pods", p.Namespace) {
		return
	}
	var detail string
	for _, record := range d.list("pods", p.Namespace) {
		if !strings.HasPrefix(record.Key.Name, deployment[:min(len(deployment), maxGeneratedPrefix)]) {
			continue
		}
		other := reconcile.Object(record).(*corev1.Pod)
		name, otherRevision := deploymentOfPod(other)
		occupiesNode := other.Spec.NodeName != "" && other.DeletionTimestamp == nil && !api.Ended(other.Status.Phase)
		if name != deployment || !occupiesNode {
			continue
		}
		conflict := d.schedulingConflict(r.Text, p, other)
		if conflict == "" {
			continue
		}
		if otherRevision != revision && !p.CreationTimestamp.Before(&other.CreationTimestamp) {
			r.Code = "RolloutBlocked"
			detail = fmt.Sprintf("the old pod %s %s, and the rolling update keeps it until a new pod is ready: "+
				"set the Deployment's strategy to Recreate, or maxSurge to 0 and maxUnavailable to 1", other.Name, conflict)
			break
		}
		detail = fmt.Sprintf("pod %s of the same Deployment %s, which limits the number of replicas", other.Name, conflict)
	}
	if detail != "" {
		why.Append(r, "; %s", detail)
	}
}

// addSharedClaim adds to a failing container that an older revision of its Deployment still uses the same PVC.
func (d *diagnosis) addSharedClaim(r *messages.Reason, p *corev1.Pod) {
	deployment, revision := deploymentOfPod(p)
	i := slices.IndexFunc(r.Causes, func(c *messages.Reason) bool {
		return needsAttention(c) && slices.Contains([]string{why.CrashLoopBackOff, "ContainerRestarted", "ContainerFailed", "ProbeFailed"}, c.Code)
	})
	if i < 0 || deployment == "" || len(api.ClaimsOf(p)) == 0 || !d.viewer.CanList("pods", p.Namespace) {
		return
	}
	for _, old := range reconcile.Objects[*corev1.Pod](d.list("pods", p.Namespace)) {
		name, oldRevision := deploymentOfPod(old)
		olderRevision := name == deployment && oldRevision != revision && !p.CreationTimestamp.Before(&old.CreationTimestamp)
		if !olderRevision || !containersReady(old) {
			continue
		}
		for _, key := range api.ClaimsOf(p) {
			if slices.Contains(api.ClaimsOf(old), key) {
				appendDetail(r.Causes[i], "; the old pod %s still uses the same PVC %s: if the app locks its data, set the Deployment's strategy to Recreate", old.Name, key.Name)
				return
			}
		}
	}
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

// schedulingConflict describes how other causes one of the failures that the scheduler reports for p, or returns "".
func (q *inquiry) schedulingConflict(failures string, p, other *corev1.Pod) string {
	for _, port := range hostPortsOf(p) {
		if strings.Contains(failures, "host port") && slices.Contains(hostPortsOf(other), port) {
			return "holds the host port " + port
		}
	}
	if strings.Contains(failures, "anti-affinity") && (hasAntiAffinityTo(p, other) || hasAntiAffinityTo(other, p)) {
		return "excludes it by required pod anti-affinity"
	}
	for _, key := range api.ClaimsOf(p) {
		claim, ok := q.object(key).(*corev1.PersistentVolumeClaim)
		if ok && q.viewer.CanRead(key) && slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod) && slices.Contains(api.ClaimsOf(other), key) {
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
		selector, err := metav1.LabelSelectorAsSelector(t.LabelSelector)
		return err == nil && selector.Matches(labels.Set(other.Labels))
	})
}
