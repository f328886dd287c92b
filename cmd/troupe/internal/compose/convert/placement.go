package convert

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api"
)

// volumeGroupLabel marks the pods that share PVCs, directly or through other services.
const volumeGroupLabel = "compose.troupe.sh/volume-group"

// placeServices keeps services on the node of their host paths, and with the services that share their PVCs.
func placeServices(services []*service) {
	for _, group := range volumeGroups(services) {
		anchors := anchorPVCs(group)
		pinned := slices.IndexFunc(group, func(s *service) bool { return s.pinned })
		for _, s := range group {
			affinity := corev1.Affinity{PodAffinity: s.joinVolumeGroup(anchors)}
			if pinned >= 0 {
				affinity.NodeAffinity = s.requireNode(group[pinned])
			} else if s.hasHostPorts() && s.home.Node != "" {
				// Loopback ports are most useful on the user's node, but must not prevent a move.
				preferred := []corev1.PreferredSchedulingTerm{{Weight: 100, Preference: nodeTerm(s.home.Node)}}
				affinity.NodeAffinity = &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: preferred}
			}
			if affinity != (corev1.Affinity{}) {
				s.pod.Spec.Affinity = &affinity
			}
			s.checkFailover(group)
		}
	}
}

// volumeGroups partitions the services into those that shared PVCs connect.
func volumeGroups(services []*service) (groups [][]*service) {
	grouped := map[*service]bool{}
	for _, first := range services {
		if grouped[first] {
			continue
		}
		grouped[first] = true
		group := []*service{first}
		for i := 0; i < len(group); i++ { // group grows during the loop
			for _, other := range services {
				if !grouped[other] && other.pvcNames.Intersection(group[i].pvcNames).Len() > 0 {
					grouped[other] = true
					group = append(group, other)
				}
			}
		}
		groups = append(groups, group)
	}
	return groups
}

// anchorPVCs returns the PVCs that hold a group together: those that several pods mount, and those of services
// that are often without a pod.
func anchorPVCs(group []*service) []string {
	seen, anchors := sets.New[string](), sets.New[string]()
	for _, s := range group {
		intermittent := len(group) > 1 && (s.runsOnce() || s.sleeps())
		for name := range s.pvcNames {
			if seen.Has(name) || intermittent || s.config.GetScale() > 1 {
				anchors.Insert(name)
			}
			seen.Insert(name)
		}
	}
	return sets.List(anchors)
}

// joinVolumeGroup lists all anchors as volumes of the pod, even those that it does not mount. The group's first pod
// then gets them on one node, and a move or failover takes them together. Required pod affinity could not ensure
// that, because it ignores finished and sleeping services. The returned preference serves CSI volumes, which are
// not tied to a node.
func (s *service) joinVolumeGroup(anchors []string) *corev1.PodAffinity {
	if len(anchors) == 0 {
		return nil
	}
	for _, name := range anchors {
		s.addVolume("", pvcSource(name))
	}
	s.pod.Labels[volumeGroupLabel] = anchors[0]
	term := corev1.PodAffinityTerm{
		LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{volumeGroupLabel: anchors[0]}},
		TopologyKey:   corev1.LabelHostname,
	}
	return &corev1.PodAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.WeightedPodAffinityTerm{{Weight: 100, PodAffinityTerm: term}}}
}

// pinToNode keeps the service on the node that has a path or an address.
func (s *service) pinToNode(key, what string) {
	s.pinned = s.options.Node != ""
	if !s.pinned {
		s.warnf(key, "%s refers to whichever node runs the pod", what)
	}
}

// requireNode uses affinity, because nodeName would bypass the scheduler, which provisions the PVCs.
func (s *service) requireNode(cause *service) *corev1.NodeAffinity {
	for _, name := range sets.List(s.pvcNames) {
		if isScheduled(s.pvcSetting(name, "standby")) {
			s.failf("x-troupe.standby", "cannot fail over, because %s needs a path or an address of node %s; pass --copy-binds", cause.subject, s.options.Node)
		}
	}
	required := &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{nodeTerm(s.options.Node)}}
	return &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: required}
}

func nodeTerm(node string) corev1.NodeSelectorTerm {
	return corev1.NodeSelectorTerm{MatchFields: []corev1.NodeSelectorRequirement{{
		Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpIn, Values: []string{node},
	}}}
}

// checkFailover rejects settings that cover only some of a group's PVCs, which fail over together or not at all.
func (s *service) checkFailover(group []*service) {
	for _, key := range []string{"standby", "failover"} {
		enabled := func(name string) bool { return isScheduled(s.pvcSetting(name, key)) }
		if !slices.ContainsFunc(s.pvcNames.UnsortedList(), enabled) {
			continue
		}
		for _, member := range group {
			for _, name := range slices.DeleteFunc(sets.List(member.pvcNames), enabled) {
				s.failf("x-troupe."+key, "is missing for the PVC %q, which must fail over too; set it on %s", name, member.subject)
			}
		}
		if key == "failover" {
			// The API adds this to new pods. In the template, it also replaces the running pods, which are not fenced.
			s.pod.Annotations[api.AtMostOnceAnnotation] = "true"
		}
	}
}
