//go:build integration

// Package https tests automatic HTTPS end to end, against Pebble in the lab's network.
package https

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

const shop = "shop." + acmetest.Zone

// internet is a host beside the cluster. It runs the CA, the DNS server and the clients.
type internet struct {
	*lab.Host
	dns    *acmetest.DNS
	pebble *acmetest.Pebble
}

func startInternet(t *testing.T, network *lab.Switch) internet {
	h := lab.NewHost(t, lab.Options{Switch: network})
	dns := acmetest.StartDNS(t, acmetest.On(h))
	return internet{h, dns, acmetest.StartPebble(t, acmetest.On(h), acmetest.PebbleOptions{DNS: dns, HTTPPort: 80})}
}

// configure makes the cluster of node use the CA.
func (i internet) configure(t *testing.T, node *lab.Host, flags ...string) {
	node.Troupe(append([]string{
		"https", "acme", "--directory", i.pebble.Directory, "--ca-bundle-file", writeFile(t, i.pebble.CABundle),
		"--agree-to-terms", "--email", "admin@" + acmetest.Zone, "--resolver", i.dns.Addr,
	}, flags...)...)
}

// waitHTTPS waits until addr serves host with a certificate that root has issued.
func (i internet) waitHTTPS(t *testing.T, addr netip.Addr, host, root string) {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(root))
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return i.Dial(ctx, network, netip.AddrPortFrom(addr, 443).String())
		},
	}}
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s serves https://%s", addr, host), func() error {
		response, err := client.Get("https://" + host + "/")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusOK || !strings.Contains(string(body), "web-") {
			return fmt.Errorf("%s: %s", response.Status, body)
		}
		return nil
	})
}

func writeFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// waitWhy waits until "troupe why" gives a cause for an Ingress.
func waitWhy(t *testing.T, node *lab.Host, ingress, cause string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "troupe why reports: "+cause, func() error {
		out, stderr, _ := node.TryTroupe("", "why", "ingress", ingress)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), cause) {
			return fmt.Errorf("%s%s", out, stderr)
		}
		return nil
	})
}

// An Ingress with TLS but no Secret gets a certificate from the cluster's own CA. Once ACME is configured, a
// certificate from Pebble, Let's Encrypt's test CA, replaces it.
func TestAutomaticHTTPS(t *testing.T) {
	t.Parallel()
	network := lab.NewSwitch(t)
	outside := startInternet(t, network)
	node := e2e.StartWith(t, lab.Options{Switch: network, Containerd: lab.StartContainerd(t)}, "troupe-test")
	e2e.DeployWeb(t, node, 1)

	t.Log("the local CA issues the first certificate")
	node.Troupe("create", "ingress", "shop", "--rule="+shop+"/*=web:80,tls")
	e2e.WaitOutput(t, node, "Ready", "https", "status")
	localCA := node.Troupe("https", "ca")
	outside.waitHTTPS(t, node.Addr, shop, localCA)

	t.Log("its replacement by ACME waits for the host's DNS record")
	outside.configure(t, node, "--dns-server", outside.dns.Addr, "--dns-zones", "apps."+acmetest.Zone,
		"--tsig-name", acmetest.TSIGName, "--tsig-secret-file", writeFile(t, acmetest.TSIGSecret))
	waitWhy(t, node, "shop", shop+" has no DNS record")
	e2e.WaitOutput(t, node, "CertificateWrongDNS", "events", "--for", "ingress/shop")
	outside.waitHTTPS(t, node.Addr, shop, localCA)
	outside.dns.SetAddress(shop, node.Addr)
	outside.waitHTTPS(t, node.Addr, shop, outside.pebble.Root)

	t.Log("DNS-01 validates a wildcard")
	node.Troupe("create", "ingress", "apps", "--rule=*.apps."+acmetest.Zone+"/*=web:80,tls")
	outside.waitHTTPS(t, node.Addr, "any.apps."+acmetest.Zone, outside.pebble.Root)
	// The two certificates are the shop's and the wildcard.
	e2e.WaitOutput(t, node, `troupe_https_certificates{issuer="acme",state="Ready"} 2`, "get", "--raw", "/metrics")

	t.Log("deleting the Ingresses leaves no Secret, token or TXT record")
	node.Troupe("delete", "ingress", "shop", "apps")
	lab.Eventually(t, e2e.Timeout, "everything is deleted", func() error {
		left := node.Troupe("get", "secrets", "-o", "name") + node.Troupe("get", "configmap", "-n", "kube-system", "troupe-acme-challenges", "--ignore-not-found", "-o", "name")
		if n := outside.dns.TXTRecords(); left != "" || n > 0 {
			return fmt.Errorf("%d TXT records and %s", n, left)
		}
		return nil
	})
}
