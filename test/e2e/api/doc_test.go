//go:build integration

// Package api_test tests access to the API: kubectl, pods, webhooks, operators and the Go SDK.
package api_test
