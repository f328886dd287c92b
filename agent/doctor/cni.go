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
	"github.com/troupe-sh/troupe/runtime/cni"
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

// CNIConfiguration describes the configuration whose plugins run for each pod.
type CNIConfiguration struct {
	File    string
	Plugins []string
	Ignored []string // other networks in the configuration directory
}

// CNI implements [Probe].
func (Machine) CNI(s Subject) (CNIConfiguration, error) {
	load, path := cni.LoadChain, s.CNIChain
	if s.Network.CNI {
		load, path = cni.LoadFirst, cmp.Or(s.CNIConfDir, api.CNIConfigDir)
	}
	list, err := load(path)
	if errors.Is(probeError(err), ErrNotRoot) {
		return CNIConfiguration{}, ErrNotRoot
	} else if err != nil {
		return CNIConfiguration{}, err
	}
	c := CNIConfiguration{File: list.File, Plugins: list.Programs()}
	for _, name := range c.Plugins {
		if err := cni.CheckProgram(name, filepath.SplitList(cmp.Or(s.CNIBinDir, api.CNIBinDir))); err != nil {
			return c, fmt.Errorf("CNI configuration %s: %w", c.File, err)
		}
	}
	if !s.Network.CNI || list.IsMultus() {
		return c, nil
	}
	files, err := cni.Files(path)
	c.Ignored = slices.DeleteFunc(files, func(file string) bool {
		other, err := cni.Load(file)
		return file == c.File || err == nil && other.IsLoopback()
	})
	return c, err
}

// cniPlugins checks that the configured CNI plugins can run, and that no others are expected to.
func cniPlugins(_ context.Context, e *examination) Finding {
	if e.Network.CNI {
		return requiredPlugins(e)
	}
	ignored := ignoredPlugins(e)
	if e.CNIChain == "" {
		return ignored
	}
	// Report the chain, unless only the ignored plugins are a problem.
	if chain := requiredPlugins(e); chain.Status != OK || ignored.Status == OK {
		return chain
	}
	return ignored
}

// requiredPlugins checks the configuration that is in use, and the plugins that it names.
func requiredPlugins(e *examination) Finding {
	c, err := e.Probe.CNI(e.Subject)
	switch {
	case errors.Is(err, cni.ErrNoConfiguration):
		return warn("no CNI configuration in "+cmp.Or(e.CNIConfDir, api.CNIConfigDir)+", so the node is not Ready and starts only pods with hostNetwork", "install a network add-on, or check --cni-conf-dir")
	case errors.Is(err, ErrNotRoot):
		return unknown(err)
	case err != nil && c.File == "":
		return fail(err.Error(), "correct the file; until then, only pods with hostNetwork start")
	case err != nil:
		return fail(err.Error(), "install or repair the plugin (Debian's containernetworking-plugins are in /usr/lib/cni)")
	case len(c.Ignored) > 0:
		return warn(fmt.Sprintf("pods use %s, which sorts first, and not %s", c.File, strings.Join(c.Ignored, ", ")), "delete the files of the networks that pods must not use")
	}
	return ok(fmt.Sprintf("%s, with the plugins %s", c.File, strings.Join(c.Plugins, ", ")))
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
		const byteOrderMark = "\ufeff"
		err = json.Unmarshal([]byte(strings.TrimPrefix(text, byteOrderMark)), &network)
	}
	if err != nil {
		return nil, err
	}
	for _, p := range append(network.Plugins, network.plugin) {
		types = append(types, p.Type, p.IPAM.Type)
	}
	types = slices.DeleteFunc(types, func(name string) bool { return name == "" })
	if len(types) == 0 {
		return nil, errors.New("it names no plugin")
	}
	return types, nil
}

func isKubernetesNetwork(p Probe, path string) bool {
	if !isConfiguration(path) {
		return false
	}
	types, err := pluginTypes(p, path)
	if err != nil {
		return false
	}
	thirdPartyPlugin := slices.ContainsFunc(types, func(name string) bool { return !slices.Contains(referencePlugins, name) })
	kubernetesName := slices.ContainsFunc(kubernetesNetworks, func(word string) bool { return strings.Contains(filepath.Base(path), word) })
	return thirdPartyPlugin || kubernetesName
}
