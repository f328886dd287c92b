//go:build integration && long

package recovery_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestEveryActorFails(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "web", 2)
	replicas := 2
	// The registry takes all with it that stands behind it; it has a test of its own.
	var paths []string
	groups := map[string]bool{}
	for path := range e2e.Actors(t, h) {
		for p := filepath.Dir(path); p != "."; p = filepath.Dir(p) {
			groups[p] = true
		}
	}
	for path, a := range e2e.Actors(t, h) {
		if a.State == "Running" && !groups[path] && path != "control/registry" {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	if len(paths) < 8 {
		t.Fatalf("only these actors: %v", paths)
	}
	for _, path := range paths {
		was := e2e.Actors(t, h)
		h.Troupe("actors", "restart", path)
		lab.Eventually(t, e2e.Timeout, path+" runs again", func() error {
			now, ok := e2e.Actors(t, h)[path]
			if !ok || now.State != "Running" || now.Restarts != was[path].Restarts+1 {
				return fmt.Errorf("%+v", now)
			}
			return nil
		})
		for p, a := range e2e.Actors(t, h) {
			if b, ok := was[p]; ok && p != path && a.Restarts != b.Restarts {
				t.Errorf("%s failed, and %s was restarted", path, p)
			}
		}
		// The work is done, once.
		replicas++
		h.Troupe("scale", "rc", "web", fmt.Sprintf("--replicas=%d", replicas))
		e2e.WaitReady(t, h, "web", replicas)
	}
	lives := e2e.Identities(e2e.Pods(t, h, "web"))
	for name, l := range e2e.Identities(before) {
		if lives[name] != l {
			t.Errorf("pod %s was %+v, is %+v", name, l, lives[name])
		}
	}
}
