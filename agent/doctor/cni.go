package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api"
)

var (
	// referencePlugins are the CNI project's own plugins. Podman, nerdctl and Nomad use them
	// outside Kubernetes, so they do not show that someone expects them to network pods.
	referencePlugins = strings.Fields("bandwidth bridge dhcp dnsname dummy firewall host-device ipvlan isolation loopback macvlan portmap ptp sbr tap tuning vlan vrf consul-cni tc-redirect-tap")
	// kubernetesNetworks are in the file names of Kubernetes add-ons that configure only reference plugins.
	kubernetesNetworks = []string{"kube", "k8s", "kindnet"}
	// kubernetesPlugins are binaries that add-ons install before, or without, a configuration file.
	kubernetesPlugins = strings.Fields("antrea aws-cni calico cilium-cni istio-cni kube-ovn linkerd-cni multus multus-shim ovn-k8s-cni-overlay weave-net")
)

// cniPlugins looks for CNI plugins that were installed for Kubernetes.
func cniPlugins(_ context.Context, e *examination) Finding {
	var found []string
	for _, at := range []struct {
		dir     string
		matches func(path string) bool
	}{
		{api.CNIConfigDir, func(path string) bool { return isKubernetesNetwork(e.Probe, path) }},
		{api.CNIBinDir, func(path string) bool { return slices.Contains(kubernetesPlugins, filepath.Base(path)) }},
	} {
		names, err := e.ReadDir(at.dir)
		if err != nil && !errors.Is(err, ErrNotFound) {
			return unknown(err)
		}
		for _, name := range names {
			if path := filepath.Join(at.dir, name); at.matches(path) {
				found = append(found, path)
			}
		}
	}
	if len(found) == 0 {
		return ok("no CNI plugin for Kubernetes is installed, and none is needed")
	}
	return warn("CNI plugins are installed, but Troupe never calls them: "+strings.Join(found, ", "),
		"uninstall the add-on and delete these files: the pod network and NetworkPolicies are built in")
}

func isKubernetesNetwork(p Probe, path string) bool {
	if !slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(path)) { // as container runtimes select them
		return false
	}
	type plugin struct{ Type string }
	var network struct {
		Type    string
		Plugins []plugin
	}
	if text, err := p.ReadFile(path); err != nil || json.Unmarshal([]byte(text), &network) != nil {
		return false
	}
	isAddOn := func(p plugin) bool { return p.Type != "" && !slices.Contains(referencePlugins, p.Type) }
	return isAddOn(plugin{network.Type}) || slices.ContainsFunc(network.Plugins, isAddOn) ||
		slices.ContainsFunc(kubernetesNetworks, func(word string) bool { return strings.Contains(filepath.Base(path), word) })
}
