package connection

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

// newClusterCA returns the file of a new CA, and its certificate for the node n1.
func newClusterCA(t *testing.T) (file string, node tls.Certificate) {
	public, key, err := ed25519.GenerateKey(rand.Reader)
	must.Succeed(t, err)
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true, NotAfter: time.Now().Add(time.Hour)}
	leaf := &x509.Certificate{Subject: pkix.Name{CommonName: "system:node:n1"}, NotAfter: ca.NotAfter}
	sign := func(c *x509.Certificate) []byte {
		return must.Get(x509.CreateCertificate(rand.Reader, c, ca, public, key))(t)
	}
	file = writeFile(t, "ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: sign(ca)})))
	return file, tls.Certificate{Certificate: [][]byte{sign(leaf)}, PrivateKey: key}
}

// The node n1 listens on a local port. want is a part of the target's address and warning, or of the hint.
func TestAUserWithoutTheSocketReachesOnlyThisNodesCluster(t *testing.T) {
	ownCA, certificate := newClusterCA(t)
	otherCA, _ := newClusterCA(t)
	api := httptest.NewUnstartedServer(http.NotFoundHandler())
	api.TLS = &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName != pki.MachineName {
			return nil, errors.New("a worker node would forward this connection")
		}
		return &certificate, nil
	}}
	api.Config.ErrorLog = log.New(io.Discard, "", 0)
	api.StartTLS()
	defer api.Close()
	ip, port, err := net.SplitHostPort(api.Listener.Addr().String())
	must.Succeed(t, err)
	kubeconfig := func(host, ca string, secondServer ...string) string {
		return writeFile(t, "config", fmt.Sprintf(`{current-context: x, contexts: [{name: x, context: {cluster: c, user: u}}], users: [{name: u, user: {token: t}}],
clusters: [{name: c, cluster: {server: "https://%s", certificate-authority: %q,
  extensions: [{name: troupe.sh/cluster, extension: {servers: %q}}]}}]}`, net.JoinHostPort(host, port), ca, secondServer))
	}
	const refused = "not in the cluster of your kubeconfig"
	for name, c := range map[string]struct {
		kubeconfig, node string
		scope            Scope
		want             string
	}{
		"a server":                    {kubeconfig(ip, ownCA), "n1", NodeScope, api.URL + ";;"},
		"the second server":           {kubeconfig("server.invalid", ownCA, net.JoinHostPort(ip, port)), "n1", NodeScope, api.URL + ";;"},
		"a worker":                    {kubeconfig("server.invalid", ownCA), "n1", ClusterScope, "server.invalid:" + port + ";;"},
		"a node command on a worker":  {kubeconfig("server.invalid", ownCA), "n1", NodeScope, "can be another node"},
		"another cluster":             {kubeconfig(ip, otherCA), "n1", ClusterScope, refused},
		"a tunnel to another cluster": {kubeconfig(ip, ownCA), "n2", ClusterScope, refused},
		"no kubeconfig":               {filepath.Join(t.TempDir(), "missing"), "n1", ClusterScope, `create it with "troupe kubeconfig"`},
	} {
		t.Setenv("KUBECONFIG", c.kubeconfig)
		a := &Agent{scope: c.scope}
		a.selectOnce.Do(func() { a.selected = a.targetWithoutSocket(localNode{name: c.node, ips: []string{ip}, port: port}) })
		if got := a.Address() + ";" + a.selected.warning + ";" + a.selected.hint; !strings.Contains(got, c.want) || a.Remote() != (a.selected.hint == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if a.Remote() && a.RequireExplicitTarget() == nil {
			t.Errorf("%s: a restore needs no flag", name)
		}
	}
}
