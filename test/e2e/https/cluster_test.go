//go:build integration && long

package https

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestPublishASiteOnThreeNodes loses the leader in the middle of an ACME order, and then opens the site in a
// browser at its floating address. That is a virtual IP which moves between the nodes. The host "outside" runs the
// DNS server, the clients and Pebble, a test CA.
func TestPublishASiteOnThreeNodes(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t, "--address-pool", "192.168.77.200-192.168.77.209")
	c.Settings = lab.SlowFailureDetection
	c.Start(3, 0) // three servers and no workers
	outside, first := startInternet(t, c.Net), c.Hosts[0]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
		h.Exec("nft", "add table ip closed; add chain ip closed input { type filter hook input priority 0; }; add rule ip closed input tcp dport 80 drop")
	}
	e2e.DeployWeb(t, first, 3)
	// configure makes Pebble the cluster's ACME CA (https_test.go). The firewall above blocks its HTTP-01 challenge.
	outside.configure(t, first)
	first.Troupe("create", "ingress", "shop", "--rule="+shop+"/*=web:80,tls")
	var address netip.Addr
	lab.Eventually(t, e2e.Timeout, "the Ingress has a floating address", func() (err error) {
		ip := first.Troupe("get", "ingress", "shop", "-o", "jsonpath={.status.loadBalancer.ingress[0].ip}")
		if !strings.HasPrefix(ip, "192.168.77.20") {
			return fmt.Errorf("its address is %q", ip)
		}
		address, err = netip.ParseAddr(ip)
		return err
	})
	outside.dns.SetAddress(shop, address)

	t.Log("a firewall holds the order up")
	waitWhy(t, first, "shop", "does not answer the challenge for "+shop+" on port 80")
	e2e.WaitOutput(t, first, "CertificatePortClosed", "events", "--for", "ingress/shop")

	t.Log("the next leader completes the same order")
	leader := c.Leader(first)
	survivors := slices.DeleteFunc(slices.Clone(c.Hosts), func(h *lab.Host) bool { return h == leader })
	c.Net.Cut(leader)
	leader.Kill()
	for _, h := range c.Hosts {
		h.Exec("nft", "delete table ip closed")
	}
	outside.waitHTTPS(t, address, shop, outside.pebble.Root)
	if n := outside.pebble.Orders(); n != 1 {
		t.Errorf("the CA got %d orders, want 1", n)
	}
	e2e.WaitOutput(t, survivors[0], "Ready", "https", "status")

	t.Log("every node serves the certificate, including the previous leader")
	c.Net.Heal()
	leader.Up()
	for _, h := range c.Hosts {
		outside.waitHTTPS(t, h.Addr, shop, outside.pebble.Root)
	}

	t.Log("a browser follows the redirect to HTTPS, and accepts the certificate only if it trusts the CA")
	if page := browse(t, outside, address, ""); !strings.Contains(page, "ERR_CERT_AUTHORITY_INVALID") {
		t.Errorf("a browser without the CA shows:\n%.2000s", page)
	}
	// The pods of web echo their name after "host:", and the request's headers.
	if page := browse(t, outside, address, outside.pebble.Root); !strings.Contains(page, "host: web-") || !strings.Contains(page, "X-Forwarded-Proto: https") {
		t.Errorf("the browser shows:\n%.2000s", page)
	}

	t.Log("the browser also accepts the exported local CA")
	first.Troupe("annotate", "ingress", "shop", "troupe.sh/certificate-issuer=local")
	e2e.WaitOutput(t, first, "BEGIN CERTIFICATE", "https", "ca")
	localCA := first.Troupe("https", "ca")
	outside.waitHTTPS(t, address, shop, localCA)
	if page := browse(t, outside, address, localCA); !strings.Contains(page, "host: web-") {
		t.Errorf("a browser with the local CA shows:\n%.2000s", page)
	}
}

// browse opens the site by HTTP in Chromium, which also trusts root, and returns the page and the browser's log.
func browse(t *testing.T, outside internet, address netip.Addr, root string) string {
	t.Helper()
	home := t.TempDir()
	if root != "" {
		store := filepath.Join(home, ".pki", "nssdb")
		if err := os.MkdirAll(store, 0o700); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{"-N", "--empty-password"}, {"-A", "-n", "root", "-t", "C,,", "-i", writeFile(t, root)}} {
			if out, err := exec.Command("certutil", append(args, "-d", "sql:"+store)...).CombinedOutput(); err != nil {
				t.Fatalf("certutil: %v: %s", err, out)
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), e2e.Timeout)
	defer cancel()
	browser := outside.Command(ctx, "chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--no-proxy-server",
		"--disable-background-networking", "--disable-component-update", "--disable-sync", "--user-data-dir="+filepath.Join(home, "profile"),
		"--host-resolver-rules=MAP "+shop+" "+address.String()+", MAP * ~NOTFOUND", "--dump-dom", "http://"+shop+"/")
	browser.Env = append(browser.Environ(), "HOME="+home)
	out, _ := browser.CombinedOutput() // the caller checks the page
	return string(out)
}
