//go:build integration && long

package manual_test

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A client that changes or deletes one of Troupe's own objects is warned, even if it is a ServiceAccount.
func TestWritesThatTroupeUndoesGetAWarning(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{})
	h.Troupe("create", "clusterrolebinding", "flux", "--clusterrole=cluster-admin", "--serviceaccount=default:flux")
	h.Troupe("create", "ingress", "web", "--rule=web.example.org/=web:80")
	warns := func(command string) bool {
		t.Helper()
		out, stderr, code := h.TryTroupe("", append(strings.Fields(command), "--as=system:serviceaccount:default:flux")...)
		if code != 0 {
			t.Fatalf("%s: %s%s", command, out, stderr)
		}
		return strings.Contains(stderr, "Warning: Troupe maintains this")
	}
	awaitObject := func(object string) {
		t.Helper()
		e2e.WaitOutput(t, h, "exists", append([]string{"get", "-o", "go-template=exists"}, strings.Fields(object)...)...)
	}

	awaitObject("service kube-dns -n kube-system")
	if !warns(`patch service kube-dns -n kube-system -p {"spec":{"selector":{"k8s-app":"kube-dns"}}}`) {
		t.Error("a selector for kube-dns gets no warning")
	}
	e2e.WaitOutput(t, h, "selector=.", "get", "service", "kube-dns", "-n", "kube-system", "-o", "jsonpath=selector={.spec.selector}.")

	awaitObject("service troupe-ingress -n kube-system")
	if warns("annotate service troupe-ingress -n kube-system troupe.sh/yield-ports=443=traefik") {
		t.Error("the annotation that hands a port to another controller gets a warning")
	}
	if !warns(`patch service troupe-ingress -n kube-system -p {"spec":{"sessionAffinity":"ClientIP"}}`) {
		t.Error("a change to the spec of troupe-ingress gets no warning")
	}

	for _, object := range []string{
		"service kube-dns -n kube-system",
		"service kubernetes -n default",
		"endpoints kubernetes -n default",
		"endpointslice troupe-ingress-http -n kube-system",
		"service troupe-ingress -n kube-system",
		"configmap kube-root-ca.crt -n default",
		"configmap extension-apiserver-authentication -n kube-system",
		"serviceaccount default -n default",
		"apiservice v1.apps",
		"lease " + h.Name + " -n kube-node-lease",
		strings.TrimSpace(h.Troupe("get", "clustertrustbundles", "-o", "name")),
		"namespace kube-node-lease",
	} {
		awaitObject(object)
		if !warns("delete --wait=false " + object) {
			t.Errorf("the deletion of %s gets no warning", object)
		}
		awaitObject(object)
	}

	// Only a new leader restores the first three. The other writes last.
	for _, c := range []struct {
		command string
		want    bool
	}{
		{"delete --dry-run=server servicecidr kubernetes", true},
		{"delete --dry-run=server storageclass local", true},
		{"label clusterrole view team=a", true},
		{"annotate --overwrite clusterrole view rbac.authorization.kubernetes.io/autoupdate=false", false},
		{"label clusterrolebinding flux team=a", false},
		{"label serviceaccount default -n default team=a", false},
		{"create service clusterip kube-dns -n default --tcp=53", false},
	} {
		if got := warns(c.command); got != c.want {
			t.Errorf("%s: warned=%t, want %t", c.command, got, c.want)
		}
	}
}
