//go:build integration

// Package security_test tests node identity, join tokens and the handling of Secrets.
package security_test
