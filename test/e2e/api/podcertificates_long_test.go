//go:build integration && long

package api_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	signer "k8s.io/kubernetes/test/utils/hermeticpodcertificatesigner"
	"k8s.io/utils/clock"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// certified is a pod with a certificate and its signer's trust bundles. The format arguments are its name and node.
const certified = `apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: troupe-test, imagePullPolicy: Never, args: [serve], volumeMounts: [{name: tls, mountPath: /tls}]}]
  volumes:
  - name: tls
    projected:
      sources:
      - podCertificate: {signerName: example.com/pods, keyType: ECDSAP256, credentialBundlePath: bundle}
      - clusterTrustBundle: {signerName: example.com/pods, labelSelector: {}, path: ca}
`

// The test process acts as the signer example.com/pods: it issues the requested certificates and publishes its CA as a
// ClusterTrustBundle. Each node runs one pod, named after the node, whose certificate must verify against that bundle.
func TestPodsGetCertificatesAndTrustBundles(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1) // one server and one worker
	server, worker := c.Hosts[0], c.Hosts[1]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
		server.TroupeIn(fmt.Sprintf(certified, h.Name, h.Name), "apply", "-f", "-")
	}
	keys, cas, err := signer.GenerateCAHierarchy(1)
	if err != nil {
		t.Fatal(err)
	}
	go signer.New(clock.RealClock{}, "example.com/pods", "cluster.local", keys, cas, server.Client()).Run(t.Context())

	read := func(h *lab.Host, file string) string { return server.Troupe("exec", h.Name, "--", "cat", "/tls/"+file) }
	for _, h := range c.Hosts {
		server.Troupe("wait", "--for=condition=Ready", "pod/"+h.Name, "--timeout=3m")
		bundle, roots := []byte(read(h, "bundle")), x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(read(h, "ca")))
		pair, err := tls.X509KeyPair(bundle, bundle)
		if err != nil {
			t.Fatal(err)
		}
		intermediates := x509.NewCertPool()
		intermediates.AppendCertsFromPEM(bundle)
		if _, err := pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates}); err != nil {
			t.Errorf("the certificate on %s: %v", h.Name, err)
		}
	}

	// A restarted agent keeps the certificate, and follows the trust bundles again.
	before := read(worker, "bundle")
	worker.End()
	worker.Up()
	_, other, err := signer.GenerateCAHierarchy(1)
	if err != nil {
		t.Fatal(err)
	}
	added := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: other[0]}))
	if _, err := server.Client().CertificatesV1().ClusterTrustBundles().Create(t.Context(), &certificatesv1.ClusterTrustBundle{
		ObjectMeta: metav1.ObjectMeta{Name: "example.com:pods:next"},
		Spec:       certificatesv1.ClusterTrustBundleSpec{SignerName: "example.com/pods", TrustBundle: added},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	lab.Eventually(t, e2e.Timeout, "the pod trusts the new CA", func() error {
		if out, stderr, _ := server.TryTroupe("", "exec", worker.Name, "--", "cat", "/tls/ca"); !strings.Contains(out, added) {
			return errors.New(out + stderr)
		}
		return nil
	})
	if read(worker, "bundle") != before {
		t.Error("the restart replaced the certificate")
	}
}
