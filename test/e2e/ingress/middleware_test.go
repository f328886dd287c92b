//go:build integration

package ingress_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab"
)

const (
	middlewaresAnnotation = "traefik.ingress.kubernetes.io/router.middlewares"
	// ann has the password "password".
	ann = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
)

func repositoryFile(t *testing.T, name string) string {
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(root, name)
}

func defineMiddlewares(t *testing.T, h *lab.Host) {
	h.Troupe("apply", "-f", repositoryFile(t, "deploy/traefik-middleware-crd.yaml"))
	h.Troupe("wait", "crd/middlewares.traefik.io", "--for=condition=Established", "--timeout=2m")
}

func applyMiddleware(h *lab.Host, name, spec string) {
	h.TroupeIn("{apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: "+name+"}, spec: {"+spec+"}}", "apply", "-f", "-")
}

// checkMiddlewareAndLimit is a step of TestIngress. The ingress implements Traefik's Middleware CRD. A route whose
// Middleware is missing responds with 503, so that it is never served without its authentication. viaWorker.wait
// repeats a request to the worker's proxy until the response has all the texts. The backend shop echoes the request's
// headers. An annotation names a Middleware as NAMESPACE-NAME@kubernetescrd.
func checkMiddlewareAndLimit(t *testing.T, server *lab.Host, viaWorker visitor) {
	server.Troupe("create", "ingress", "staff", "--rule=staff.example.org/*=shop:80", "--annotation="+middlewaresAnnotation+"=default-login@kubernetescrd")
	defer server.Troupe("delete", "ingress", "staff")
	viaWorker.wait(t, "http://staff.example.org/", "503")
	waitFor(t, server, "the Middleware default-login@kubernetescrd does not exist", "why", "ingress", "staff")

	defineMiddlewares(t, server)
	applyMiddleware(server, "login", "basicAuth: {secret: users, headerField: X-User}")
	server.Troupe("create", "secret", "generic", "users", "--from-literal=users="+ann)
	viaWorker.wait(t, "http://ann:password@staff.example.org/", "200 OK", "X-User: ann")
	viaWorker.wait(t, "http://staff.example.org/", "401")

	// Another namespace refers to a Middleware before it exists. Creating it must not hand that namespace a token.
	server.Troupe("create", "ingress", "early", "-n", "kube-public", "--rule=early.example.org/*=shop:80", "--annotation="+middlewaresAnnotation+"=default-token@kubernetescrd")
	defer server.Troupe("delete", "ingress", "early", "-n", "kube-public")
	token := "{apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: token}, spec: {forwardAuth: {address: 'http://shop', authResponseHeaders: [Authorization]}}}"
	if _, stderr, code := server.TryTroupe(token, "apply", "-f", "-"); code == 0 || !strings.Contains(stderr, "troupe.sh/share-headers-with") {
		t.Errorf("a Middleware that would give a token to another namespace: exit code %d, %s", code, stderr)
	}

	// a{900} counts as 2 × 900 instructions. Thirty of them make 54,000, and a namespace's limit is 50,000.
	large := []string{"create", "ingress", "large", "--annotation=nginx.ingress.kubernetes.io/use-regex=true"}
	for range 30 {
		large = append(large, "--rule=large.example.org/a{900}*=shop:80")
	}
	if _, stderr, code := server.TryTroupe("", large...); code == 0 || !strings.Contains(stderr, "would exceed its limit") {
		t.Errorf("an Ingress beyond the limit: exit code %d, %s", code, stderr)
	}
}
