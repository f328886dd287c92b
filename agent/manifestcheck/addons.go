package manifestcheck

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/troupe-sh/troupe/agent/config"
)

// This file reports the add-ons that need a value on Troupe, or that Troupe replaces. It reads the documents and not
// the stored objects, because a repository seldom has the CRDs of Flux, Argo CD or Cilium.

const replacesCoreDNS = "pods use the built-in cluster DNS, never CoreDNS: remove CoreDNS, and move its custom records and forwarders to the agent's settings " +
	"dns.records and dns.upstreams (docs/apps/dns.md)"

// replaced has the advice for add-ons by name, which is that of both the chart and the image.
var replaced = map[string]string{
	"spegel":                    "Troupe does not use Spegel's mirror: remove Spegel, because the nodes share image layers without it (docs/apps/images.md#layer-sharing-between-nodes)",
	"system-upgrade-controller": `system-upgrade-controller cannot upgrade Troupe: remove it and its Plans for k3s or Talos, and use "troupe upgrade" (docs/operate/upgrades.md)`,
	"tuppr":                     `tuppr upgrades only Talos: remove it, and use "troupe upgrade" (docs/operate/upgrades.md)`,
}

// addAddonFindings warns about the objects that install such an add-on. It returns notes about values that it cannot read.
func addAddonFindings(objects []*object, agent *config.Config) (notes []string) {
	kubeletDir := agent.KubeletDir
	for _, o := range objects {
		for _, container := range containersOf(o) {
			o.warn(containerWarnings(o, container, kubeletDir)...)
		}
		for _, c := range o.charts {
			warnings, doubts := c.findings(kubeletDir)
			o.warn(warnings...)
			if c.name == "cilium" {
				o.warn(ciliumWarnings(c.values, agent)...)
			}
			notes = append(notes, doubts...)
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// containersOf returns the containers of a Deployment, DaemonSet or StatefulSet.
func containersOf(o *object) []fields {
	if o.kind().Group != "apps" {
		return nil
	}
	return objectsAt(o.Object, "spec.template.spec.containers")
}

func containerWarnings(o *object, container fields, kubeletDir string) []string {
	switch name := imageName(stringAt(container, "image")); {
	case replaced[name] != "":
		return []string{replaced[name]}
	case name == "coredns":
		// CoreDNS is also an ordinary DNS server, which has neither label.
		isClusterService := o.GetLabels()["kubernetes.io/cluster-service"] == "true"
		if isClusterService || stringAt(o.Object, "spec.template.metadata.labels.k8s-app") == "kube-dns" {
			return []string{replacesCoreDNS}
		}
	case strings.HasSuffix(name, "longhorn-manager"):
		if dir, deploysDriver := longhornKubeletDir(container); deploysDriver && path.Clean(dir) != path.Clean(kubeletDir) {
			return []string{longhornAdvice(dir, kubeletDir) + ", or this container's variable KUBELET_ROOT_DIR"}
		}
	}
	return nil
}

// longhornKubeletDir returns the kubelet directory that a container of Longhorn's driver deployer is given, or "".
func longhornKubeletDir(container fields) (dir string, deploysDriver bool) {
	command, _ := container["command"].([]any)
	args, _ := container["args"].([]any)
	words := strings.Fields(strings.ReplaceAll(fmt.Sprintln(slices.Concat(command, args)...), "=", " "))
	for _, variable := range objectsAt(container, "env") {
		if stringAt(variable, "name") == "KUBELET_ROOT_DIR" {
			dir = stringAt(variable, "value")
		}
	}
	if i := slices.Index(words, "--kubelet-root-dir"); i >= 0 && i+1 < len(words) {
		dir = words[i+1]
	}
	return dir, slices.Contains(words, "deploy-driver")
}

func longhornAdvice(dir, kubeletDir string) string {
	problem := "Longhorn looks for a kubelet or k3s process to find the kubelet directory, so it does not install its CSI driver"
	if dir != "" {
		problem = fmt.Sprintf("Longhorn's CSI driver registers in %s, which is not the agent's kubeletDir", dir)
	}
	return problem + ": set the chart value csi.kubeletRootDir=" + kubeletDir
}

// findings returns the warnings about c, and notes about what depends on values that are not in the input.
func (c chart) findings(kubeletDir string) (warnings, notes []string) {
	for _, name := range append(imageNamesIn(c.values), c.name) { // a general chart, such as app-template, can run any image
		if replaced[name] != "" {
			warnings = append(warnings, replaced[name])
		}
	}
	switch c.name {
	case "coredns":
		if fmt.Sprint(c.values["isClusterService"]) != "false" { // a parameter's value is a string
			warnings = append(warnings, replacesCoreDNS+"; to keep it as an ordinary DNS server, set the chart value isClusterService=false")
		}
	case "longhorn":
		const doubt = "the check cannot read %s: make sure that Longhorn's chart gets the value csi.kubeletRootDir=%s"
		switch dir := stringAt(c.values, "csi.kubeletRootDir"); {
		case path.Clean(dir) == path.Clean(kubeletDir):
		case strings.Contains(dir, "${"): // Flux substitutes it
			notes = append(notes, fmt.Sprintf(doubt, dir, kubeletDir))
		case dir == "" && len(c.unread) > 0:
			notes = append(notes, fmt.Sprintf(doubt, strings.Join(c.unread, " and "), kubeletDir))
		default:
			warnings = append(warnings, longhornAdvice(dir, kubeletDir))
		}
	}
	return warnings, notes
}

// ciliumWarnings returns the settings that the agents lack for Cilium's chart.
func ciliumWarnings(values fields, agent *config.Config) (warnings []string) {
	if agent.PodNetwork != config.CNINetwork {
		warnings = append(warnings, "Cilium replaces the built-in pod network: remove it, or create the cluster with the settings in docs/operate/cni.md#cilium")
	}
	usesLoopback := slices.Contains([]string{"127.0.0.1", "localhost"}, stringAt(values, "k8sServiceHost"))
	port, err := strconv.Atoi(fmt.Sprint(values["k8sServicePort"])) // fails for a variable of Flux
	portIsMissing := err == nil && !slices.Contains([]int{agent.Port, agent.LoopbackAPIPort}, port)
	if usesLoopback && portIsMissing {
		warnings = append(warnings, fmt.Sprintf("Cilium looks for the API at a loopback port: start every agent with --loopback-api-port=%d", port))
	}
	return warnings
}

// imageNamesIn returns the names of the images in a chart's values, which are written as a string or as a repository and a tag.
func imageNamesIn(values fields) (names []string) {
	walk(nil, values, func(_ *field.Path, f fields) {
		names = append(names, imageName(stringAt(f, "image")+stringAt(f, "image.repository")))
	})
	return names
}

// imageName returns the last element of an image's repository.
func imageName(image string) string {
	image, _, _ = strings.Cut(image, "@")
	name, _, _ := strings.Cut(path.Base(image), ":")
	return name
}

// walk visits every map in value, in a fixed order.
func walk(at *field.Path, value any, visit func(*field.Path, fields)) {
	switch value := value.(type) {
	case []any:
		for i, item := range value {
			walk(at.Index(i), item, visit)
		}
	case fields:
		visit(at, value)
		for _, key := range slices.Sorted(maps.Keys(value)) {
			walk(at.Child(key), value[key], visit)
		}
	}
}
