package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// hostpathVersion is the tag of hostpathplugin that Kubernetes' storage and DRA tests use.
const hostpathVersion = "v1.17.1"

// hostpathDriver returns the images of the CSI hostpath driver and its sidecars, with the programs in dir and the
// tags that Kubernetes' tests use.
func hostpathDriver(dir string) []image {
	of := func(program, version string) image {
		return image{
			name: program, tags: []string{"registry.k8s.io/sig-storage/" + program + ":" + version},
			built: map[string]string{program: filepath.Join(dir, program)}, dirs: []string{"tmp"},
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/" + program}},
		}
	}
	driver := of("hostpathplugin", hostpathVersion)
	driver.packages = []string{"bash", "coreutils", "gzip", "mount", "tar", "util-linux"}
	driver.links = map[string]string{"bin": "usr/bin", "sbin": "usr/sbin", "lib": "usr/lib", "lib64": "usr/lib64", "usr/bin/sh": "bash"}
	return []image{
		driver, of("csi-attacher", "v4.12.0"), of("csi-node-driver-registrar", "v2.17.0"), of("csi-provisioner", "v6.3.0"),
		of("csi-resizer", "v2.2.0"), of("csi-snapshotter", "v8.6.0"), of("livenessprobe", "v2.19.0"), of("snapshot-controller", "v8.6.0"),
	}
}
