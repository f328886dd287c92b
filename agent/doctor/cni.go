package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api"
)

var (
	// referencePlugins are the CNI project's own plugins. Podman, nerdctl and Nomad use them
	// outside Kubernetes, so they do not show that someone expects them to network pods.
	referencePlugins = strings.Fields("bandwidth bridge dhcp dnsname dummy firewall host-device host-local ipvlan isolation loopback macvlan portmap ptp sbr static tap tuning vlan vrf consul-cni tc-redirect-tap")
	// kubernetesNetworks are in the file names of Kubernetes add-ons that configure only reference plugins.
	kubernetesNetworks = []string{"kube", "k8s", "kindnet"}
	// kubernetesPlugins are binaries that add-ons install before, or without, a configuration file.
	kubernetesPlugins = strings.Fields("antrea aws-cni calico cilium-cni istio-cni kube-ovn linkerd-cni multus multus-shim ovn-k8s-cni-overlay weave-net")
)

// cniPlugins checks that CNI plugins are installed if, and only if, they provide the pod network.
func cniPlugins(_ context.Context, e *examination) Finding {
	if e.Network.CNI {
		return requiredPlugins(e)
	}
	return ignoredPlugins(e)
}

// requiredPlugins checks the first configuration, which is the one in use, and the plugins that it names.
func requiredPlugins(e *examination) Finding {
	confDir, binDirs := cmp.Or(e.CNIConfDir, api.CNIConfigDir), cmp.Or(e.CNIBinDir, api.CNIBinDir)
	names, err := e.ReadDir(confDir)
	if err != nil && !errors.Is(err, ErrNotFound) {
		return unknown(err)
	}
	if names = slices.DeleteFunc(names, func(name string) bool { return !isConfiguration(name) }); len(names) == 0 {
		return warn("no CNI configuration in "+confDir+", so the node is not Ready and starts only pods with hostNetwork", "install a network add-on, or check --cni-conf-dir")
	}
	path := filepath.Join(confDir, slices.Min(names))
	types, err := pluginTypes(e.Probe, path)
	switch {
	case errors.Is(err, ErrNotRoot):
		return unknown(err)
	case err != nil:
		return fail(fmt.Sprintf("%s is not a valid CNI configuration: %v", path, err), "correct or delete the file")
	}
	missing := slices.Clone(types)
	for _, dir := range filepath.SplitList(binDirs) {
		installed, err := e.ReadDir(dir)
		if err != nil && !errors.Is(err, ErrNotFound) {
			return unknown(err)
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return slices.Contains(installed, name) })
	}
	if len(missing) > 0 {
		return fail(fmt.Sprintf("%s needs plugins that are not in %s: %s", path, binDirs, strings.Join(missing, ", ")),
			"install them there, or add their directory to --cni-bin-dir (Debian's containernetworking-plugins are in /usr/lib/cni)")
	}
	return ok(fmt.Sprintf("%s, with the plugins %s", path, strings.Join(types, ", ")))
}

// ignoredPlugins looks for CNI plugins that were installed for Kubernetes, on a node with the built-in pod network.
func ignoredPlugins(e *examination) Finding {
	if e.Network.CNI {
		return ok("plugins provide the pod network")
	}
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
	return warn("CNI plugins are installed, but the built-in pod network does not use them: "+strings.Join(found, ", "),
		"uninstall the add-on and delete these files: the pod network and NetworkPolicies are built in; to use the add-on instead, create the cluster with --pod-network cni")
}

// isConfiguration selects files as container runtimes do.
func isConfiguration(path string) bool {
	return slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(path))
}

// pluginTypes returns the names of the plugins in a configuration or configuration list, with those for IPAM.
func pluginTypes(p Probe, path string) (types []string, _ error) {
	type plugin struct {
		Type string
		IPAM struct{ Type string }
	}
	var network struct {
		plugin
		Plugins []plugin
	}
	text, err := p.ReadFile(path)
	if err == nil {
		err = json.Unmarshal([]byte(text), &network)
	}
	if err != nil {
		return nil, err
	}
	for _, p := range append(network.Plugins, network.plugin) {
		types = append(types, p.Type, p.IPAM.Type)
	}
	if types = slices.DeleteFunc(types, func(name string) bool { return name == "" }); len(types) == 0 {
		return nil, errors.New("it names no plugin")
	}
	return types, nil
}

func isKubernetesNetwork(p Probe, path string) bool {
	if !isConfiguration(path) {
		return false
	}
	types, err := pluginTypes(p, path)
	return err == nil && (slices.ContainsFunc(types, func(name string) bool { return !slices.Contains(referencePlugins, name) }) ||
		slices.ContainsFunc(kubernetesNetworks, func(word string) bool { return strings.Contains(filepath.Base(path), word) }))
}
