//go:build integration

// Package addons_test runs third-party add-ons against a cluster. Only "make test-all" runs it.
package addons_test
