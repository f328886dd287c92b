//go:build integration

// Package observability_test tests why, history, actors, metrics and the dashboard.
package observability_test

import (
	"os"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

func TestMain(m *testing.M) {
	os.Exit(e2e.RunWithSharedNode(m, "busybox", "troupe-test"))
}
