//go:build integration

// Package stress_test floods an agent with objects, requests, logs and processes. Only
// "make test-all" runs it.
package stress_test
