package teardown

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/cni"
)

// A failed CNI DEL can leak a pod's address. After a stop, the next start retries it; after a purge, nothing does. The
// warning gives the errors of the first 10 pods, names up to maxNamedPods (250), and counts the rest.
func TestTheWarningNamesThePodsWhoseDELFailed(t *testing.T) {
	failed := cni.Unreleased{}
	for i := range maxNamedPods + 3 {
		failed[fmt.Sprintf("shop/web-%03d", i)] = errors.New("busy")
	}
	got := unreleasedWarning(errors.Join(failed), purge)
	for _, want := range []string{"may stay allocated; nothing tries again", "  pod shop/web-000: busy\n", "  pod shop/web-249\n  and 3 more\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in:\n%s", want, got)
		}
	}
	if got := unreleasedWarning(errors.New("disk failure"), stop); !strings.HasSuffix(got, "\"troupe up\" tries again:\n  disk failure\n") {
		t.Errorf("after a stop: got %q, want a note about the retry and the cause", got)
	}
}
