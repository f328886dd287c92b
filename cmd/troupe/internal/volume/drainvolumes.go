package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/sdk"
)

// This file plans "troupe drain --move-volumes": which volumes move together, and to which nodes.

// volumeGroup is the volumes that must be on one node because pods share them, and those pods.
type volumeGroup struct {
	volumes []managedVolume
	pods    []*corev1.Pod
	// podsToPlace must fit the destination: pods or, if there are none, the pods that workloads will create.
	podsToPlace []*corev1.Pod
}

func (g *volumeGroup) hasBarePod() bool {
	return slices.ContainsFunc(g.pods, func(pod *corev1.Pod) bool { return metav1.GetControllerOf(pod) == nil })
}

// findVolumes groups the bound volumes of the source nodes. It leaves out ephemeral volumes, and
// volumes of a pod that the drain does not remove.
func (d *volumeDrain) findVolumes(ctx context.Context) (groups []*volumeGroup, err error) {
	all, err := listManagedVolumes(ctx, d.client)
	if err != nil {
		return nil, err
	}
	d.namespace = metav1.NamespaceAll
	d.volumesPerNode = map[string]int{}
	users, err := d.podsByPVC(ctx)
	if err != nil {
		return nil, err
	}
	linked, err := d.claimsOfSameDeployment(ctx)
	if err != nil {
		return nil, err
	}
	pending := map[string]managedVolume{}
	for _, pv := range all {
		d.volumesPerNode[pv.status.Node]++
		onDrainedNode := d.sources[pv.status.Node] != nil
		if onDrainedNode && pv.Status.Phase == corev1.VolumeBound && pv.DeletionTimestamp == nil {
			pending[persistent.ClaimOf(pv.PersistentVolume)] = pv
		}
	}
	for _, pv := range all {
		g := &volumeGroup{}
		g.collect(persistent.ClaimOf(pv.PersistentVolume), pending, users, linked)
		undrainedPod := slices.IndexFunc(g.pods, func(pod *corev1.Pod) bool { return pod.Spec.NodeName != "" && !d.evicted[pod.Namespace+"/"+pod.Name] })
		switch {
		case len(g.volumes) == 0, len(g.pods) == 0 && d.helper.PodSelector != "": // nothing to move, or not selected
		case undrainedPod >= 0:
			fmt.Fprintf(d.ErrOut, "Warning: PVC %s stays, because pod %s is not drained\n", persistent.ClaimOf(pv.PersistentVolume), g.pods[undrainedPod].Name)
		default:
			g.podsToPlace = g.pods
			if len(g.pods) == 0 {
				if g.podsToPlace, err = d.futurePods(ctx, pv.Spec.ClaimRef); err != nil {
					return nil, err
				}
			}
			groups = append(groups, g)
		}
	}
	return groups, nil
}

// claimsOfSameDeployment maps each PVC to all PVCs of the Deployments that use it. They move together even while
// the Deployment has no pods.
func (d *volumeDrain) claimsOfSameDeployment(ctx context.Context) (map[string][]string, error) {
	linked := map[string][]string{}
	for deployment, err := range sdk.For[*appsv1.Deployment](d.client).Namespace(metav1.NamespaceAll).All(ctx, metav1.ListOptions{}) {
		if errors.Is(err, sdk.ErrForbidden) { // as in MoveVolume
			break
		}
		if err != nil {
			return nil, err
		}
		var claims []string
		for _, key := range api.LastingClaimsOf(&corev1.Pod{Spec: deployment.Spec.Template.Spec}) {
			claims = append(claims, deployment.Namespace+"/"+key.Name)
		}
		for _, claim := range claims {
			linked[claim] = append(linked[claim], claims...)
		}
	}
	return linked, nil
}

// futurePods returns a pod of each StatefulSet and Deployment that uses a PVC, such as a sleeping one.
func (d *volumeDrain) futurePods(ctx context.Context, claim *corev1.ObjectReference) (pods []*corev1.Pod, err error) {
	apps := d.helper.Client.AppsV1()
	sets, err := apps.StatefulSets(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	deployments, err := apps.Deployments(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return podsUsing(claim.Name, sets.Items, deployments.Items), nil
}

// podsUsing returns a pod for each template that mounts the PVC, directly or through a volumeClaimTemplate.
func podsUsing(claim string, sets []appsv1.StatefulSet, deployments []appsv1.Deployment) (pods []*corev1.Pod) {
	add := func(t corev1.PodTemplateSpec, generated bool) {
		mountsClaim := func(v corev1.Volume) bool {
			return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
		}
		if generated || slices.ContainsFunc(t.Spec.Volumes, mountsClaim) {
			pods = append(pods, &corev1.Pod{ObjectMeta: t.ObjectMeta, Spec: t.Spec})
		}
	}
	for _, s := range sets {
		// A StatefulSet names its PVCs TEMPLATE-SET-ORDINAL.
		generated := slices.ContainsFunc(s.Spec.VolumeClaimTemplates, func(t corev1.PersistentVolumeClaim) bool {
			ordinal, ok := strings.CutPrefix(claim, t.Name+"-"+s.Name+"-")
			return ok && strings.Trim(ordinal, "0123456789") == ""
		})
		add(s.Spec.Template, generated)
	}
	for _, d := range deployments {
		add(d.Spec.Template, false)
	}
	return pods
}

// collect moves a PVC's volume from pending into g, together with the other volumes of its pods and Deployments.
func (g *volumeGroup) collect(claim string, pending map[string]managedVolume, users map[string][]*corev1.Pod, linked map[string][]string) {
	pv, ok := pending[claim]
	delete(pending, claim)
	isEphemeralVolumeOf := func(pod *corev1.Pod) bool {
		return !slices.ContainsFunc(api.LastingClaimsOf(pod), func(key api.Key) bool { return key.Name == pv.Spec.ClaimRef.Name })
	}
	if !ok || slices.ContainsFunc(users[claim], isEphemeralVolumeOf) {
		return
	}
	g.volumes = append(g.volumes, pv)
	for _, other := range linked[claim] {
		g.collect(other, pending, users, linked)
	}
	for _, pod := range users[claim] {
		if !slices.Contains(g.pods, pod) {
			g.pods = append(g.pods, pod)
		}
		for _, key := range api.LastingClaimsOf(pod) {
			g.collect(key.Namespace+"/"+key.Name, pending, users, linked)
		}
	}
}

// rankTargets returns the nodes on which g's pods can run, best first: by fewest pods of the same
// controllers, then the node with a standby copy, then by fewest volumes.
func (d *volumeDrain) rankTargets(ctx context.Context, g *volumeGroup) (names []string, err error) {
	var neighbours []*corev1.Pod // the namespace's pods that the drain leaves in place
	first := g.volumes[0]
	for pod, err := range sdk.For[*corev1.Pod](d.client).Namespace(first.Spec.ClaimRef.Namespace).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		if !api.Ended(pod.Status.Phase) && d.sources[pod.Spec.NodeName] == nil {
			neighbours = append(neighbours, pod)
		}
	}
	siblings := map[string]int{}
	for _, pod := range g.pods {
		for _, other := range neighbours {
			if pod.GenerateName != "" && other.GenerateName == pod.GenerateName {
				siblings[other.Spec.NodeName]++
			}
		}
	}
	for _, node := range d.targets {
		cannotRunHere := func(pod *corev1.Pod) bool {
			return !admits(node, pod) || violatesAntiAffinity(pod, node, neighbours, d.targets)
		}
		if !slices.ContainsFunc(g.podsToPlace, cannotRunHere) {
			names = append(names, node.Name)
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("PVC %s cannot move: no other node is Ready, schedulable and allowed by its pod's tolerations and affinity; add or uncordon a node, or drain without --move-volumes",
			persistent.ClaimOf(first.PersistentVolume))
	}
	lacksCopy := func(node string) int {
		if node == first.status.Copy.Node {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(siblings[a], siblings[b]), cmp.Compare(lacksCopy(a), lacksCopy(b)), cmp.Compare(d.volumesPerNode[a], d.volumesPerNode[b]))
	})
	return names, nil
}

// admits checks pod's node selector, node affinity and tolerations. The move itself checks resources.
func admits(node *corev1.Node, pod *corev1.Pod) bool {
	const comparisonOperators = false // tolerations with Lt and Gt
	blocksScheduling := func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	_, tainted := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, blocksScheduling, comparisonOperators)
	matches, _ := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node)
	return matches && !tainted
}

// violatesAntiAffinity reports whether pod's required anti-affinity to neighbours in its namespace excludes node.
func violatesAntiAffinity(pod *corev1.Pod, node *corev1.Node, neighbours []*corev1.Pod, nodes []*corev1.Node) bool {
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAntiAffinity == nil {
		return false
	}
	for _, term := range pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
		selector, err := metav1.LabelSelectorAsSelector(term.LabelSelector)
		domain, labelled := node.Labels[term.TopologyKey]
		if err != nil || !labelled {
			continue
		}
		for _, other := range neighbours {
			hostsOtherInDomain := func(n *corev1.Node) bool {
				return n.Name == other.Spec.NodeName && n.Labels[term.TopologyKey] == domain
			}
			if selector.Matches(labels.Set(other.Labels)) && slices.ContainsFunc(nodes, hostsOtherInDomain) {
				return true
			}
		}
	}
	return false
}
