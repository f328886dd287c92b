package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// gatewayAPI returns the images that the Gateway API conformance suite names, with the programs in dir.
func gatewayAPI(dir string) []image {
	const echo = "registry.k8s.io/gateway-api/echo-basic:"
	return []image{
		{
			name: "gateway-echo", tags: []string{echo + "v1.5.1", echo + "v1.6.0-dev.3"},
			built:  map[string]string{"echo-basic": filepath.Join(dir, "echo-basic")},
			config: v1.Config{Entrypoint: []string{"/echo-basic"}},
		},
		{
			// The suite waits for this pod, but only the UDPRoute tests query it. It stands in for
			// CoreDNS, whose configuration there forwards to public resolvers.
			name: "gateway-idle", tags: []string{"registry.k8s.io/coredns/coredns:v1.12.2"}, busybox: true,
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"sh", "-c", "trap exit TERM; sleep 86400 & wait", "sh"}},
		},
	}
}
