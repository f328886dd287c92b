//go:build integration

package api_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509/pkix"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// reader is an account that may list pods, and a deployment that runs under it.
const reader = `apiVersion: v1
kind: ServiceAccount
metadata: {name: reader}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader}
rules: [{apiGroups: [""], resources: [pods], verbs: [get, list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: reader, namespace: default}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: reader}
spec:
  selector: {matchLabels: {app: reader}}
  template:
    metadata: {labels: {app: reader}}
    spec:
      serviceAccountName: reader
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve]}]
`

// Unmodified Kubernetes clients authenticate with a kubeconfig, a ServiceAccount token and a CSR's certificate.
func TestStandardClientsAuthenticate(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(file, []byte(h.Troupe("kubeconfig")), 0o600); err != nil {
		t.Fatal(err)
	}
	kubectl := func(args ...string) string {
		t.Helper()
		return h.Exec(lab.Kubectl(t), append([]string{"--kubeconfig", file}, args...)...)
	}

	// "troupe kubeconfig" issues a certificate for the user admin in the group system:masters.
	t.Run("kubectl as released", func(t *testing.T) {
		if out := kubectl("auth", "whoami"); !strings.Contains(out, "admin") || !strings.Contains(out, "system:masters") {
			t.Errorf("whoami shows the wrong user or groups:\n%s", out)
		}
		if out := kubectl("get", "nodes"); !strings.Contains(out, h.Name) {
			t.Errorf("the node is not listed:\n%s", out)
		}
		manifest := filepath.Join(t.TempDir(), "reader.yaml")
		if err := os.WriteFile(manifest, []byte(reader), 0o600); err != nil {
			t.Fatal(err)
		}
		kubectl("apply", "-f", manifest)
		kubectl("rollout", "status", "deployment/reader", "--timeout=60s")
		if out := kubectl("exec", "deployment/reader", "--", "echo", "inside"); !strings.Contains(out, "inside") {
			t.Errorf("exec printed %q, want inside", out)
		}
	})

	// "troupe-test api PATH" gets the path with the pod's ServiceAccount token. Troupe signs such tokens with ES256.
	t.Run("a program in a pod", func(t *testing.T) {
		for path, want := range map[string]string{
			"/api/v1/namespaces/default/pods":    `"kind":"PodList"`,
			"/api/v1/namespaces/default/secrets": `system:serviceaccount:default:reader\" cannot list`,
			"/openid/v1/jwks":                    `"alg":"ES256"`,
		} {
			out := h.Troupe("exec", "deployment/reader", "--", "sh", "-c", "troupe-test api "+path+" 2>&1; true")
			if !strings.Contains(out, want) {
				t.Errorf("%s: %.300s\nwant %s", path, out, want)
			}
		}
	})

	t.Run("a user whose certificate was approved", func(t *testing.T) {
		dir := t.TempDir()
		key := must.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
		request := must.Get(cert.MakeCSR(key, &pkix.Name{CommonName: "jane", Organization: []string{"readers"}}, nil, nil))(t)
		for name, text := range map[string][]byte{
			"key": must.Get(keyutil.MarshalPrivateKeyToPEM(key))(t),
			"request": fmt.Appendf(nil, `{"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "jane"},
				"spec": {"signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"], "request": %q}}`, base64.StdEncoding.EncodeToString(request)),
		} {
			if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		kubectl("apply", "-f", filepath.Join(dir, "request"))
		kubectl("certificate", "approve", "jane")
		kubectl("wait", "csr/jane", "--for=jsonpath={.status.certificate}", "--timeout=60s")
		signed := must.Get(base64.StdEncoding.DecodeString(kubectl("get", "csr", "jane", "-o", "jsonpath={.status.certificate}")))(t)
		if err := os.WriteFile(filepath.Join(dir, "certificate"), signed, 0o600); err != nil {
			t.Fatal(err)
		}
		kubectl("config", "set-credentials", "jane", "--client-certificate", filepath.Join(dir, "certificate"), "--client-key", filepath.Join(dir, "key"))
		if out := kubectl("--user", "jane", "auth", "whoami"); !strings.Contains(out, "jane") || !strings.Contains(out, "readers") || strings.Contains(out, "system:masters") {
			t.Errorf("whoami shows the wrong user or groups:\n%s", out)
		}
	})

	t.Run("credentials survive an agent restart", func(t *testing.T) {
		e2e.WaitPod(t, h, strings.TrimSpace(h.Troupe("get", "pods", "-l", "app=reader", "-o", "jsonpath={.items[0].metadata.name}")), "is ready", func(p *corev1.Pod) bool { return e2e.IsReady(p) })
		h.Kill()
		h.Up()
		lab.Eventually(t, e2e.Timeout, "the old kubeconfig works", func() error {
			return h.Command(t.Context(), lab.Kubectl(t), "--kubeconfig", file, "get", "nodes").Run()
		})
		if out := h.Troupe("exec", "deployment/reader", "--", "troupe-test", "api", "/api/v1/namespaces/default/pods"); !strings.Contains(out, `"kind":"PodList"`) {
			t.Errorf("the pod's token no longer lists pods: %.300s", out)
		}
	})
}
