//go:build integration

// Package storage_test tests PersistentVolumes, CSI, backups, failover and state snapshots.
package storage_test
