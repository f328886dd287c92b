//go:build integration && long

// Package registries_test pulls images from Debian's docker-registry, and compares the traffic with that of
// containerd's CRI plugin. "make registries" runs it.
package registries_test
