//go:build integration

// Package node_test tests the agent on its host: start, stop, configuration, devices,
// resource usage and eviction.
package node_test
