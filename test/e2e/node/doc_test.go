//go:build integration

// Package node_test tests the agent on its host: start, stop, configuration, devices and eviction.
package node_test
