package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// conformance returns the images that Kubernetes' tests name. They are built from Kubernetes'
// programs in dir and from Debian's packages.
//
// The tests expect upstream BusyBox's shell, and no Debian shell matches it fully. Debian's BusyBox
// drops variables with a dash in their name, which tests print with "sh -c env". Bash keeps them,
// but words its errors differently, and a test compares those of /bin/sh. In the busybox image,
// /bin/sh is therefore BusyBox, and the sh that PATH finds is bash. The other images use bash for both.
func conformance(dir string) []image {
	const registry = "registry.k8s.io/e2e-test-images/"
	program := func(name string) string { return filepath.Join(dir, name) }
	shell := v1.Config{Env: []string{searchPath}, Cmd: []string{"sh"}}
	bash := map[string]string{"bin/sh": "/usr/bin/bash"}
	users := map[string]string{
		"etc/passwd": "root:x:0:0:root:/root:/bin/sh\nuser-defined-in-image:x:1000:1000::/home:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/sh\n",
		"etc/group":  "root:x:0:\nuser-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\nnogroup:x:65534:\n",
	}
	pictures := func(name string) image {
		return image{
			name: "e2e-" + name, tags: []string{registry + name + ":1.8"}, base: "e2e-agnhost",
			files: map[string]string{
				"data.json": `{"image": "` + name + `.jpg"}`, name + ".jpg": name,
				"etc/os-release": "NAME=\"Alpine Linux\"\n", // a test of image volumes reads this file
			},
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/agnhost"}, Cmd: []string{"test-webserver"}},
		}
	}
	return []image{
		{
			name: "e2e-busybox", tags: []string{registry + "busybox:1.37.0-2", registry + "busybox:1.36.1-1"},
			busybox: true, packages: []string{"bash"},
			dirs:   []string{"tmp", "root", "home", "var/tmp", "proc", "sys", "dev", "run"},
			links:  map[string]string{"usr/bin/sh": "bash", "bin/bash": "/usr/bin/bash", "usr/bin/env": "../../bin/env", "lib": "usr/lib", "lib64": "usr/lib64", "var/run": "/run"},
			files:  with(users, "bin/printenv", printenv),
			config: shell,
		},
		{
			name: "e2e-nonroot", tags: []string{registry + "nonroot:1.5"}, base: "e2e-busybox", links: bash,
			config: v1.Config{Env: []string{searchPath}, Cmd: []string{"sh"}, User: "1234"},
		},
		{
			name: "e2e-tools", tags: []string{registry + "glibc-dns-testing:2.1.1", registry + "ipc-utils:1.4"}, base: "e2e-busybox",
			packages: []string{"bind9-dnsutils", "bind9-host", "bind9-libs", "curl", "iproute2", "libc-bin", "netcat-openbsd", "util-linux", "wget"},
			links:    map[string]string{"bin/sh": "/usr/bin/bash", "bin/nc": "/usr/bin/nc.openbsd", "usr/bin/nc": "nc.openbsd", "bin/wget": "/usr/bin/wget", "bin/nslookup": "/usr/bin/nslookup"},
			config:   shell,
		},
		{
			name: "e2e-agnhost", tags: []string{registry + "agnhost:2.66.1", registry + "agnhost:2.55"}, base: "e2e-tools",
			// agnhost serves TLS with the certificate, and some probes request the file.
			built: map[string]string{"agnhost": program("agnhost"), "localhost.crt": program("localhost.crt"), "localhost.key": program("localhost.key")},
			links: map[string]string{"agnhost-2": "agnhost"}, dirs: []string{"uploads"},
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/agnhost"}, Cmd: []string{"pause"}},
		},
		pictures("nautilus"),
		pictures("kitten"),
		{
			name: "e2e-nginx", tags: []string{registry + "nginx:1.27.0-2", registry + "nginx:1.28.0-2"}, base: "e2e-busybox", links: bash,
			files:  map[string]string{"www/index.html": "<html><title>Welcome to nginx!</title></html>\n"},
			config: v1.Config{Env: []string{searchPath}, Cmd: []string{"httpd", "-f", "-p", "80", "-h", "/www"}, ExposedPorts: map[string]struct{}{"80/tcp": {}}},
		},
		{
			name: "e2e-nonewprivs", tags: []string{registry + "nonewprivs:1.4"},
			built: map[string]string{"nnp": program("agnhost")}, setuid: true,
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/nnp", "nonewprivs"}},
		},
		{
			name: "e2e-pause", tags: []string{"registry.k8s.io/pause:3.10.2"},
			built:  map[string]string{"agnhost": program("agnhost")},
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/agnhost", "pause"}},
		},
		{
			name: "e2e-sample-apiserver", tags: []string{registry + "sample-apiserver:1.29.2"},
			built:  map[string]string{"sample-apiserver": program("sample-apiserver")},
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/sample-apiserver"}},
		},
		{
			name: "e2e-dra-proxy", tags: []string{"registry.k8s.io/sig-storage/hostpathplugin:" + hostpathVersion}, base: "e2e-busybox",
			programs: map[string]string{"hostpathplugin": "test/lab/images/socket-proxy"},
			config:   shell,
		},
		{
			name: "e2e-device-plugin", tags: []string{registry + "sample-device-plugin:1.8.0"}, base: "sample-device-plugin",
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"plugin"}},
		},
		{
			name: "e2e-etcd", tags: []string{"registry.k8s.io/etcd:3.7.0-0"}, base: "etcd",
			config: v1.Config{Env: []string{searchPath}, Cmd: []string{"etcd"}},
		},
	}
}
