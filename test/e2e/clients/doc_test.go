//go:build integration

// Package clients_test runs Helm and k9s against a cluster. Only "make test-all" runs it.
package clients_test
