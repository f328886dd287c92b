//go:build integration

// Package recovery_test kills the agent, containerd and actors, and checks that pods and
// acknowledged writes survive.
package recovery_test
