//go:build integration

// Package manifests_test applies example manifests and checks what their pods do.
package manifests_test
