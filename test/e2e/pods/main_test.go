//go:build integration

// Package pods_test tests the pod lifecycle: scheduling, init containers, probes, configuration,
// resizing and termination.
package pods_test

import (
	"os"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

func TestMain(m *testing.M) {
	os.Exit(e2e.RunWithSharedNode(m, "busybox", "troupe-test"))
}
