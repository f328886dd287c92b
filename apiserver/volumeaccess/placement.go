package volumeaccess

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
	v1helper "k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// selectNode returns the node for a new volume, which is requested if that is not empty.
//
// Otherwise it is a node on which the PVC's workload can run. Nodes with that workload's other
// volumes come first, then nodes with fewer volumes. Without a workload, all PVCs of the namespace
// count as its other volumes, because one pod may need several of them.
func selectNode(hub *journal.Hub, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, requested string) (string, error) {
	nodes := slices.DeleteFunc(journal.MustList[*corev1.Node](hub, ""), func(n *corev1.Node) bool {
		return !nodecondition.InService(n) || witness.Is(n) || !v1helper.MatchTopologySelectorTerms(class.AllowedTopologies, n.Labels)
	})
	if requested != "" {
		if !slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Name == requested }) {
			return "", fmt.Errorf("--to: %q is not a Ready node that can store volumes of the StorageClass %s", requested, class.Name)
		}
		return requested, nil
	}
	pod, hasConsumer := consumerOf(hub, claim)
	nodes = slices.DeleteFunc(nodes, func(n *corev1.Node) bool { return !canRunPod(n, pod) })
	if len(nodes) == 0 {
		return "", errors.New("no Ready node accepts its pods: choose a node with --to")
	}
	relatedCount, volumeCount := map[string]int{}, map[string]int{}
	for _, pv := range journal.MustList[*corev1.PersistentVolume](hub, "") {
		s, err := persistent.StatusOf(pv)
		ref := pv.Spec.ClaimRef
		if err != nil || !persistent.Ours(pv) || ref == nil || pv.Status.Phase == corev1.VolumeReleased {
			continue
		}
		volumeCount[s.Node]++
		if ref.Namespace == claim.Namespace && (!hasConsumer || mounts(pod, ref.Name)) {
			relatedCount[s.Node]++
		}
	}
	return slices.MinFunc(nodes, func(a, b *corev1.Node) int {
		return cmp.Or(cmp.Compare(relatedCount[b.Name], relatedCount[a.Name]), cmp.Compare(volumeCount[a.Name], volumeCount[b.Name]), cmp.Compare(a.Name, b.Name))
	}).Name, nil
}

func canRunPod(n *corev1.Node, p *corev1.Pod) bool {
	if p.Spec.NodeName != "" {
		return p.Spec.NodeName == n.Name
	}
	excludesPods := func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	const comparisonOperators = false // Lt and Gt in tolerations
	_, tainted := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), n.Spec.Taints, p.Spec.Tolerations, excludesPods, comparisonOperators)
	matches, _ := nodeaffinity.GetRequiredNodeAffinity(p).Match(n) // the API has validated the terms
	return !n.Spec.Unschedulable && !tainted && matches
}

func mounts(p *corev1.Pod, claim string) bool {
	return slices.ContainsFunc(api.ClaimsOf(p), func(k api.Key) bool { return k.Name == claim })
}

// consumerOf returns a pod that uses claim, or that a Deployment or StatefulSet would create for
// it. Without one, it returns a pod without constraints.
func consumerOf(hub *journal.Hub, claim *corev1.PersistentVolumeClaim) (_ *corev1.Pod, known bool) {
	pods := reconcile.NonTerminalPods(hub.Snapshot(), api.Claiming(api.KeyOf(claim)))
	for _, d := range journal.MustList[*appsv1.Deployment](hub, claim.Namespace) {
		pods = append(pods, &corev1.Pod{Spec: d.Spec.Template.Spec})
	}
	ordinal := claim.Name[strings.LastIndex(claim.Name, "-")+1:] // a StatefulSet names its PVCs TEMPLATE-SET-ORDINAL
	for _, set := range journal.MustList[*appsv1.StatefulSet](hub, claim.Namespace) {
		p := &corev1.Pod{Spec: *set.Spec.Template.Spec.DeepCopy()}
		if _, err := strconv.Atoi(ordinal); err == nil {
			for _, template := range set.Spec.VolumeClaimTemplates {
				source := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: template.Name + "-" + set.Name + "-" + ordinal}
				p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: source}})
			}
		}
		pods = append(pods, p)
	}
	if i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return mounts(p, claim.Name) }); i >= 0 {
		return pods[i], true
	}
	return &corev1.Pod{}, false
}
