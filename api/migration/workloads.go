package migration

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// k3sImages maps the images of k3s' packaged components to their replacements.
var k3sImages = map[string]string{
	"mirrored-coredns-coredns": "cluster DNS is built in",
	"mirrored-metrics-server":  "the metrics API is built in",
	"mirrored-library-traefik": "an ingress controller is built in",
	"klipper-lb":               "LoadBalancer Services are built in",
	"klipper-helm":             "you install charts with helm",
	"k3s-upgrade":              `you upgrade with "troupe upgrade"`,
}

// workloadWarnings reports what a pod or pod template expects of k3s: its images, RuntimeClasses, host
// paths, StorageClasses and node labels.
func workloadWarnings(c Cluster, o api.Object) (found []string) {
	spec, specPath := api.PodSpecOf(o)
	if spec == nil {
		return nil
	}
	for i, container := range spec.Containers {
		if instead := k3sImages[imageName(container.Image)]; instead != "" {
			return []string{fmt.Sprintf("%s.containers[%d].image: this is a component of k3s: leave this object out; in Troupe, %s", specPath, i, instead)}
		}
	}
	if name := spec.RuntimeClassName; name != nil && *name != "" && c.Get(api.Key{Resource: "runtimeclasses.node.k8s.io", Name: *name}) == nil {
		found = append(found, fmt.Sprintf("%s.runtimeClassName: the RuntimeClass %q does not exist, so the pods are rejected: "+
			"create it, and name its handler in the agent's setting runtimes (docs/apps/devices.md)", specPath, *name))
	}
	for i, v := range spec.Volumes {
		switch {
		case v.HostPath != nil:
			found = append(found, hostPathWarnings(fmt.Sprintf("%s.volumes[%d].hostPath.path", specPath, i), v.HostPath.Path)...)
		case v.Ephemeral != nil && v.Ephemeral.VolumeClaimTemplate != nil:
			found = append(found, claimWarnings(c, fmt.Sprintf("%s.volumes[%d].ephemeral.volumeClaimTemplate.spec", specPath, i), &v.Ephemeral.VolumeClaimTemplate.Spec)...)
		}
	}
	if set, ok := o.(*appsv1.StatefulSet); ok {
		for i := range set.Spec.VolumeClaimTemplates {
			found = append(found, claimWarnings(c, fmt.Sprintf("spec.volumeClaimTemplates[%d].spec", i), &set.Spec.VolumeClaimTemplates[i].Spec)...)
		}
	}
	return append(found, nodeLabelWarnings(c, specPath, spec)...)
}

func volumeWarnings(pv *corev1.PersistentVolume) []string {
	switch {
	case pv.Spec.HostPath != nil:
		return hostPathWarnings("spec.hostPath.path", pv.Spec.HostPath.Path)
	case pv.Spec.Local != nil:
		return hostPathWarnings("spec.local.path", pv.Spec.Local.Path)
	}
	return nil
}

const noCRI = "Troupe uses another containerd, and serves no CRI socket: remove the volume, or mount the socket that the agent's setting containerd names"

// k3sPaths are the directories of k3s on a host. The first match applies.
var k3sPaths = []struct{ dir, remedy string }{
	{"/var/lib/rancher/k3s/storage", `k3s-uninstall.sh deletes it; use a new PVC instead, and copy the data with "troupe volume import"`},
	{"/var/lib/rancher/k3s/agent/containerd", noCRI},
	{"/run/k3s", noCRI},
	{"/var/run/k3s", noCRI},
	{"/var/lib/rancher", "Troupe stores nothing there; move the files elsewhere, or remove the volume"},
	{"/etc/rancher", `Troupe stores nothing there; use a ServiceAccount for API access, or move the files elsewhere`},
}

func hostPathWarnings(fieldPath, hostPath string) []string {
	for _, p := range k3sPaths {
		if strings.HasPrefix(path.Clean(hostPath)+"/", p.dir+"/") {
			return []string{fmt.Sprintf("%s: %s belongs to k3s: %s", fieldPath, p.dir, p.remedy)}
		}
	}
	return nil
}

// nodeLabelWarnings reports the node selectors and affinities that need a label of k3s which no node has.
func nodeLabelWarnings(c Cluster, specPath string, spec *corev1.PodSpec) (found []string) {
	check := func(field, key string, values []string) {
		remedy := k3sLabelRemedy(key, values)
		hasLabel := func(node api.Object) bool {
			value, set := node.GetLabels()[key]
			return set && (len(values) == 0 || slices.Contains(values, value))
		}
		if remedy == "" || slices.ContainsFunc(c.Mentioning("nodes", key), hasLabel) {
			return
		}
		if len(values) > 0 {
			key += "=" + strings.Join(values, "|")
		}
		found = append(found, fmt.Sprintf("%s.%s: no node has k3s' label %s: %s", specPath, field, key, remedy))
	}
	for _, key := range slices.Sorted(maps.Keys(spec.NodeSelector)) {
		check("nodeSelector", key, []string{spec.NodeSelector[key]})
	}
	for _, term := range nodeAffinityTerms(spec) {
		for _, e := range term.MatchExpressions {
			if e.Operator == corev1.NodeSelectorOpIn || e.Operator == corev1.NodeSelectorOpNotIn ||
				e.Operator == corev1.NodeSelectorOpExists || e.Operator == corev1.NodeSelectorOpDoesNotExist {
				check("affinity.nodeAffinity", e.Key, e.Values)
			}
		}
	}
	return found
}

func nodeAffinityTerms(spec *corev1.PodSpec) (terms []corev1.NodeSelectorTerm) {
	if spec.Affinity == nil || spec.Affinity.NodeAffinity == nil {
		return nil
	}
	if required := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution; required != nil {
		terms = slices.Clone(required.NodeSelectorTerms)
	}
	for _, preferred := range spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		terms = append(terms, preferred.Preference)
	}
	return terms
}

// k3sLabelRemedy returns "" unless k3s, but not Troupe, gives nodes the label with one of the values.
// No values stand for any value.
func k3sLabelRemedy(key string, values []string) string {
	const controlPlane = "node-role.kubernetes.io/control-plane"
	domain, _, _ := strings.Cut(key, "/")
	isK3sRole := key == "node-role.kubernetes.io/master" || key == "node-role.kubernetes.io/etcd"
	switch {
	case key == controlPlane && slices.Contains(values, "true") && !slices.Contains(values, ""),
		isK3sRole && (len(values) == 0 || slices.Contains(values, "true")):
		return "select servers by " + controlPlane + ` with the value ""`
	case (key == corev1.LabelInstanceTypeStable || key == corev1.LabelInstanceType) && slices.Contains(values, "k3s"),
		strings.HasSuffix("."+domain, ".k3s.io"), strings.HasSuffix("."+domain, ".k3s.cattle.io"):
		return `remove the condition, or set the label with "troupe label node"`
	}
	return ""
}
