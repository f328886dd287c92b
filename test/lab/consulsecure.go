package lab

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"github.com/google/uuid"
)

// ConsulServerName is the name in the certificate of a [SecureConsul].
const ConsulServerName = "server.dc1.consul"

// SecureConsul is a Consul that requires TLS, a client certificate and an ACL token.
type SecureConsul struct {
	*Consul
	CA, Cert, Key string // files for its clients
}

// StartSecureConsul runs a SecureConsul until the test ends.
func (s *Switch) StartSecureConsul() *SecureConsul {
	s.t.Helper()
	c := &SecureConsul{Consul: s.newConsul()}
	c.URL, c.token = "https://"+c.Address, uuid.NewString()
	c.CA, c.Cert, c.Key = c.tlsFile("consul-agent-ca"), c.tlsFile("dc1-client-consul-0"), c.tlsFile("dc1-client-consul-0-key")
	c.args = []string{"-hcl", fmt.Sprintf(`ports { http = -1 https = %d }
tls { defaults { verify_incoming = true verify_outgoing = true ca_file = %q cert_file = %q key_file = %q } }
acl { enabled = true default_policy = "deny" tokens { initial_management = %[5]q agent = %[5]q } }`,
		consulPort, c.CA, c.tlsFile("dc1-server-consul-0"), c.tlsFile("dc1-server-consul-0-key"), c.token)}
	c.IssueCertificates(s.t)
	c.Start()
	return c
}

func (c *SecureConsul) tlsFile(name string) string { return filepath.Join(c.dir, "tls", name+".pem") }

// IssueCertificates replaces the files of the CA and of all certificates. Consul must not be running.
func (c *SecureConsul) IssueCertificates(t TB) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("issue Consul's certificates: %v", err)
		}
	}
	dir := filepath.Dir(c.CA)
	check(os.RemoveAll(dir))
	check(os.Mkdir(dir, 0o700))
	for _, args := range [][]string{{"tls", "ca", "create"}, {"tls", "cert", "create", "-server"}, {"tls", "cert", "create", "-client"}} {
		command := c.s.Command(ConsulProgram(t), args...)
		command.Dir = dir
		_, err := output(command)
		check(err)
	}
	own, err := tls.LoadX509KeyPair(c.Cert, c.Key)
	check(err)
	ca, err := os.ReadFile(c.CA)
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	c.client = c.s.http()
	c.client.Timeout = waitTimeout // writes are slow on a busy host
	c.client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}, ServerName: ConsulServerName}
}

// NewToken creates an ACL token with the given rules, and returns its secret.
func (c *SecureConsul) NewToken(t TB, rules string) string {
	t.Helper()
	var token struct{ SecretID string }
	Eventually(t, waitTimeout, "Consul creates a token", func() error { // ACLs are initialized after the election
		var policy struct{ ID string }
		if err := c.Call(http.MethodPut, "/v1/acl/policy", map[string]string{"Name": uuid.NewString(), "Rules": rules}, &policy); err != nil {
			return err
		}
		return c.Call(http.MethodPut, "/v1/acl/token", map[string]any{"Policies": []any{policy}}, &token)
	})
	return token.SecretID
}
