//go:build !race

// A profile opens "[vdso]" relative to the package's directory, so Go's test cache would
// run the whole package again in every clone, which takes minutes with the race detector.

package apiserver_test

import (
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// The default client is root, an administrator. The user "reader" has no role.
func TestProfilesAreForAdministrators(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	if raw, err := s.Client("").RESTClient().Get().AbsPath("/debug/pprof/heap").DoRaw(t.Context()); err != nil || len(raw) == 0 {
		t.Errorf("for root: %d bytes, %v", len(raw), err)
	}
	if _, err := impersonate(t, s, "reader").RESTClient().Get().AbsPath("/debug/pprof/heap").DoRaw(t.Context()); !apierrors.IsForbidden(err) {
		t.Errorf("for an ordinary user: got %v, want Forbidden", err)
	}
}
