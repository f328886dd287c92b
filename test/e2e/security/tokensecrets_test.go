//go:build integration && long

package security_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A long-lived ServiceAccount token stays valid between "ca rotate" and "ca finish", and is then replaced in its
// Secret. Tokens issued during the rotation stay valid, also under the next leader.
func TestTokenSecretsSurviveRotationAndFailover(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 3, 0) // three servers and no workers
	leader := c.Leader(c.Hosts[0])
	h := c.Hosts[slices.IndexFunc(c.Hosts, func(h *lab.Host) bool { return h.Name != leader.Name })]
	create := func(name string) {
		lab.Eventually(t, e2e.Timeout, "the Secret is created", func() error {
			_, stderr, code := h.TryTroupe("apiVersion: v1\nkind: Secret\ntype: kubernetes.io/service-account-token\n"+
				"metadata: {name: "+name+", annotations: {kubernetes.io/service-account.name: ci}}", "apply", "-f", "-")
			if code != 0 {
				return errors.New(stderr)
			}
			return nil
		})
	}
	// await returns a field of a Secret once it is set and differs from old.
	await := func(name, field, old string) (value string) {
		lab.Eventually(t, e2e.Timeout, name+" has a new "+field, func() error {
			var stderr string
			if value, stderr, _ = h.TryTroupe("", "get", "secret", name, "-o", `go-template={{with index .data "`+field+`"}}{{base64decode .}}{{end}}`); stderr != "" || value == "" || value == old {
				return errors.New("unchanged " + stderr)
			}
			return nil
		})
		return value
	}
	checkAuthenticates := func(token string) {
		t.Helper()
		if out := h.Troupe("--token", token, "auth", "whoami"); !strings.Contains(out, "system:serviceaccount:default:ci") {
			t.Errorf("the token authenticates as:\n%s", out)
		}
	}
	h.Troupe("create", "serviceaccount", "ci")
	create("before")
	before, bundle := await("before", "token", ""), await("before", "ca.crt", "")

	h.Troupe("ca", "rotate")
	if got := await("before", "ca.crt", bundle); strings.Count(got, "BEGIN CERTIFICATE") != 2 {
		t.Errorf("want both CAs in ca.crt during the rotation:\n%s", got)
	}
	create("during")
	during := await("during", "token", "")
	checkAuthenticates(before)

	h.Troupe("ca", "finish")
	expectFailure(t, h, "invalid bearer token", "--token", before, "auth", "whoami")
	renewed := await("before", "token", before)
	checkAuthenticates(during)

	leader.Kill()
	create("after")
	for _, token := range []string{await("after", "token", ""), during, renewed} {
		checkAuthenticates(token)
	}
}
