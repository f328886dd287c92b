// Package acmetest runs an ACME CA and a DNS server for tests, on loopback or in a lab's
// network namespace. The CA is Pebble, which "make pebble" builds.
package acmetest

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/test/lab"
)

// Network is where the servers run. [Loopback] and [On] return one.
type Network struct {
	Addr    netip.Addr
	in      func(func() error) error
	command func(ctx context.Context, name string, args ...string) *exec.Cmd
}

// Loopback returns the test process's own loopback interface.
func Loopback() Network {
	return Network{netip.AddrFrom4([4]byte{127, 0, 0, 1}), func(f func() error) error { return f() }, exec.CommandContext}
}

// On returns the network namespace of a lab host.
func On(h *lab.Host) Network { return Network{h.Addr, h.In, h.Command} }

func (n Network) listen(t *testing.T) (l net.Listener) {
	t.Helper()
	if err := n.in(func() (err error) {
		l, err = net.Listen("tcp", n.Addr.String()+":0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return l
}

// PebbleOptions configure a CA.
type PebbleOptions struct {
	DNS      *DNS              // resolves every host that the CA validates
	HTTPPort uint16            // of HTTP-01 validation
	EABKeys  map[string]string // by key ID; if set, external account binding is required
	Program  string            // replaces bin/pebble
}

// Pebble is a running ACME CA.
type Pebble struct {
	Directory string
	CABundle  string // verifies the directory's TLS certificate
	Root      string // verifies the issued certificates

	log        string
	management string
	client     *http.Client
}

// StartPebble runs a CA until the test ends.
func StartPebble(t *testing.T, n Network, o PebbleOptions) *Pebble {
	t.Helper()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	const rootLifetime = 30 * 365 * 24 * time.Hour // Pebble's; tests with shifted clocks need the directory for as long
	chain, key, err := cert.GenerateSelfSignedCertKeyWithOptions(cert.SelfSignedCertKeyOptions{Host: n.Addr.String(), MaxAge: rootLifetime})
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	api, management := n.listen(t), n.listen(t) // reserves two ports
	config, _ := json.Marshal(map[string]any{"pebble": map[string]any{
		"listenAddress": api.Addr().String(), "managementListenAddress": management.Addr().String(),
		"certificate": filepath.Join(dir, "tls.crt"), "privateKey": filepath.Join(dir, "tls.key"), "keyAlgorithm": "ecdsa",
		"httpPort": o.HTTPPort, "externalAccountBindingRequired": len(o.EABKeys) > 0, "externalAccountMACKeys": o.EABKeys,
		"domainBlocklist": []string{"blocked.test"},
	}})
	for name, data := range map[string][]byte{"tls.crt": chain, "tls.key": key, "config.json": config} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(chain)
	p := &Pebble{
		Directory: "https://" + api.Addr().String() + "/dir", CABundle: string(chain), log: filepath.Join(dir, "log"), management: "https://" + management.Addr().String(),
		client: &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
			DialContext: func(ctx context.Context, network, address string) (c net.Conn, err error) {
				err = n.in(func() (err error) {
					c, err = new(net.Dialer).DialContext(ctx, network, address)
					return err
				})
				return c, err
			},
		}},
	}
	log, err := os.Create(p.log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	program := cmp.Or(o.Program, filepath.Join(root, "bin", "pebble"))
	cmd := n.command(context.Background(), program, "-strict", "-config", filepath.Join(dir, "config.json"), "-dnsserver", o.DNS.Addr)
	cmd.Env = append(cmd.Environ(), "PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0")
	cmd.Stdout, cmd.Stderr = log, log
	api.Close()
	management.Close()
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v: \"make pebble\" builds it", err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("Pebble's log:\n%s", p.Log())
		}
	})
	lab.Eventually(t, time.Minute, "Pebble serves", func() (err error) {
		if _, err = p.do(http.MethodGet, p.Directory, ""); err == nil {
			p.Root, err = p.do(http.MethodGet, p.management+"/roots/0", "")
		}
		return err
	})
	return p
}

// Log returns the CA's output so far.
func (p *Pebble) Log() string {
	text, _ := os.ReadFile(p.log) // the test's own file
	return string(text)
}

// Orders returns the number of orders that the CA has accepted.
func (p *Pebble) Orders() int { return strings.Count(p.Log(), "Added order ") }

// SetRenewalWindow overrides the renewal information of a certificate.
func (p *Pebble) SetRenewalWindow(t *testing.T, chain string, start, end time.Time) {
	t.Helper()
	info, _ := json.Marshal(map[string]any{"suggestedWindow": map[string]time.Time{"start": start, "end": end}})
	body, _ := json.Marshal(map[string]string{"Certificate": chain, "ARIResponse": string(info)})
	if _, err := p.do(http.MethodPost, p.management+"/set-renewal-info/", string(body)); err != nil {
		t.Fatal(err)
	}
}

func (p *Pebble) do(method, url, body string) (string, error) {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	response, err := p.client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, response.Status, text)
	}
	return string(text), err
}
