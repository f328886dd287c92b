package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// cilium returns the images of Cilium's agent and operator, with the files that test/long/kernel/cilium/build
// has left in dir. The agent's image lacks Envoy.
func cilium(dir string) []image {
	links := map[string]string{}
	for _, name := range []string{"iptables", "ip6tables"} {
		for _, suffix := range []string{"", "-save", "-restore"} {
			links["usr/sbin/"+name+suffix] = "xtables-nft-multi"
		}
	}
	config := v1.Config{Env: []string{searchPath}}
	return []image{{
		name: "cilium", tags: []string{"troupe.example/cilium:test"}, base: "debian",
		packages: []string{"clang", "clang-[0-9]*", "iproute2", "ipset", "iptables", "kmod", "mount", "util-linux"},
		copied:   map[string]string{".": filepath.Join(dir, "agent")}, links: links, config: config,
	}, {
		name: "cilium-operator", tags: []string{"troupe.example/cilium-operator:test"},
		copied: map[string]string{".": filepath.Join(dir, "operator")}, dirs: []string{"tmp"},
		config: v1.Config{Env: []string{searchPath, "GOPS_CONFIG_DIR=/tmp"}},
	}}
}
