//go:build integration && long

package observability_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The diagnostic command "troupe why" reports a ready pod's failed DNS lookups and denied API requests as hints, which
// do not affect its exit code. "troupe-test resolve" and "troupe-test api" cause those failures. The helper why takes
// the command's arguments, and waits for the texts in order (why_test.go).
func TestWhyReportsTheFailingRequestsOfAReadyPod(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.Troupe("create", "deployment", "client", "--image=troupe-test", "--replicas=0")
	h.Troupe("set", "env", "deployment/client", "DB_URL=http://db:8080")
	h.Troupe("scale", "deployment/client", "--replicas=1")
	h.Troupe("rollout", "status", "deployment/client")
	hasHint := func(want bool) error { // the app is ready, so its failures are never a problem
		if out, warned, code := h.TryTroupe("", "why", "--exit-code"); code != 0 || strings.Contains(out, "deployment/client") != want {
			return fmt.Errorf("exit code %d: %s%s", code, out, warned)
		}
		return nil
	}
	lab.Eventually(t, e2e.Timeout, "the failures become a hint", func() error {
		h.TryTroupe("", "exec", "deployment/client", "--", "troupe-test", "resolve", "db")
		h.TryTroupe("", "exec", "deployment/client", "--", "troupe-test", "api", "/api/v1/namespaces/"+h.Namespace+"/pods")
		return hasHint(true)
	})
	why(t, h, "deployment client", "cannot resolve the name db")
	why(t, h, "deployment client", "is forbidden to list pods in the namespace "+h.Namespace, "ServiceAccount default")

	h.Troupe("create", "rolebinding", "client", "--clusterrole=view", "--serviceaccount="+h.Namespace+":default")
	h.Troupe("run", "db", "--image=troupe-test")
	h.Troupe("expose", "pod", "db", "--port=80", "--target-port=8080")
	why(t, h, "deployment client", "its variable DB_URL names db, but Service db has no port 8080")

	h.Troupe("patch", "service", "db", "--type=json", "-p", `[{"op":"replace","path":"/spec/ports/0/port","value":8080}]`)
	lab.Eventually(t, e2e.Timeout, "the hints are gone", func() error { return hasHint(false) })
}

// The pod does nothing but send API requests, so it is a problem for as long as all of them are forbidden.
func TestWhyReportsAControllerWithoutPermissions(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.Troupe("create", "deployment", "controller", "--image=troupe-test")
	h.Troupe("rollout", "status", "deployment/controller")
	listAndCheck := func(wantCode int, resources ...string) error {
		for _, resource := range resources {
			h.TryTroupe("", "exec", "deployment/controller", "--", "troupe-test", "api", "/api/v1/namespaces/"+h.Namespace+"/"+resource)
		}
		out, warned, code := h.TryTroupe("", "why", "deployment", "controller", "--exit-code")
		if code != wantCode || !strings.Contains(out, "is forbidden to list secrets") {
			return fmt.Errorf("exit code %d: %s%s", code, out, warned)
		}
		return nil
	}
	lab.Eventually(t, time.Minute+e2e.Timeout, "the denials become a problem", func() error { return listAndCheck(2, "secrets") })

	h.Troupe("create", "rolebinding", "controller", "--clusterrole=view", "--serviceaccount="+h.Namespace+":default")
	lab.Eventually(t, e2e.Timeout, "an allowed request makes them a hint", func() error { return listAndCheck(0, "secrets", "pods") })
}
