// Package build reports the Troupe and Kubernetes versions of the running binary.
package build

import (
	"runtime/debug"
	"strings"
)

// release is the version tag, such as v1.2.3. deploy/release sets it through the linker.
var release string

// Version returns the binary's release, or the pseudo-version of the commit that it was built from.
func Version() string {
	if release != "" {
		return release
	}
	b, ok := debug.ReadBuildInfo()
	if !ok || b.Main.Version == "" {
		return "unknown"
	}
	return b.Main.Version
}

// Served returns the version that is reported to Kubernetes API clients.
func Served() string { return Kubernetes() + "+troupe" }

// Kubernetes returns the release whose API the binary serves. It is derived from the linked modules: k8s.io/api
// v0.36.3 belongs to v1.36.3.
func Kubernetes() string {
	b, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	for _, d := range b.Deps {
		if d.Path == "k8s.io/api" {
			return "v1" + strings.TrimPrefix(d.Version, "v0")
		}
	}
	return "unknown"
}
