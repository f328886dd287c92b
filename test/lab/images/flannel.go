package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// flannel returns the images that Flannel's manifest names, with the flanneld in dir. The image of
// the CNI plugin has flannel-delegate in the plugin's place.
func flannel(dir string) []image {
	links := map[string]string{"lib": "usr/lib", "lib64": "usr/lib64"}
	for _, name := range []string{"iptables", "iptables-restore", "ip6tables", "ip6tables-restore"} {
		links["usr/sbin/"+name] = "xtables-nft-multi"
	}
	return []image{{
		name: "flannel", tags: []string{"ghcr.io/flannel-io/flannel:v0.28.4"}, busybox: true, packages: []string{"iptables", "netbase"},
		built: map[string]string{"opt/bin/flanneld": filepath.Join(dir, "flanneld")}, links: links, dirs: []string{"tmp", "run"},
		config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/opt/bin/flanneld"}},
	}, {
		name: "flannel-cni-plugin", tags: []string{"ghcr.io/flannel-io/flannel-cni-plugin:v1.9.1-flannel1"}, busybox: true,
		programs: map[string]string{"flannel": "test/lab/images/flannel-delegate"},
		config:   v1.Config{Env: []string{searchPath}},
	}}
}
