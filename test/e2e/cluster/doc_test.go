//go:build integration

// Package cluster_test tests clusters of several servers: membership, leader changes,
// network partitions and node failure.
package cluster_test
