package e2e

import (
	"fmt"
	"os"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/test/lab"
)

var (
	sharedNode *lab.Host
	namespaces atomic.Int64 // how many [Shared] has created
)

// RunWithSharedNode runs a package's tests with one node for [Shared] and returns
// the exit code. The run also fails if purging the node leaves anything behind.
//
//	func TestMain(m *testing.M) { os.Exit(e2e.RunWithSharedNode(m, "busybox")) }
func RunWithSharedNode(m *testing.M, images ...string) (code int) {
	clean := lab.Outside(os.Stderr, func(t lab.TB) {
		sharedNode = Start(t, images...)
		code = m.Run()
	})
	if !clean {
		return max(code, 1)
	}
	return code
}

// Shared returns the package's shared node with a new namespace as the default for
// CLI commands and for this package's helpers. The namespace is deleted when the test
// ends. The test must not stop the agent or containerd, or depend on node-wide state
// such as the list of images or containers.
func Shared(t *testing.T) *lab.Host {
	t.Helper()
	if sharedNode == nil {
		t.Fatal("there is no shared node: call e2e.RunWithSharedNode in this package's TestMain")
	}
	lab.Admit(t, 1) // its pods and commands cost about as much as an agent
	h := sharedNode.For(t)
	h.Namespace = fmt.Sprintf("test-%d", namespaces.Add(1))
	h.Troupe("create", "namespace", h.Namespace)
	t.Cleanup(func() {
		if t.Failed() {
			h.Dump()
		}
		h.Troupe("delete", "namespace", h.Namespace, "--wait=false")
	})
	return h
}
