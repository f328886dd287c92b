//go:build integration

// Package network_test tests pod networking, Services, DNS and network policies.
package network_test

import (
	"os"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

func TestMain(m *testing.M) {
	os.Exit(e2e.RunWithSharedNode(m, "busybox", "troupe-test"))
}
