//go:build integration && long

package upgrade_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The previous agent serves DNS on port 53 itself, and its keeper holds those sockets.
func TestDNSQueriesWaitDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	programs := t.TempDir()
	h := e2e.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t), Programs: programs, Restart: true})
	unpack := func(from string) {
		for _, name := range deploy.Programs() {
			if _, err := os.Stat(filepath.Join(from, name)); err == nil {
				h.Exec("cp", "--remove-destination", filepath.Join(from, name), programs)
			}
		}
	}
	unpack(previous(t))
	h.Up()

	clients := map[string]*dns.Conn{}
	ask := func(network string) {
		t.Helper()
		if clients[network] == nil || network == "tcp" { // the UDP client keeps its socket
			c, err := h.Dial(t.Context(), network, "10.96.0.10:53")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close() })
			clients[network] = &dns.Conn{Conn: c}
		}
		if err := clients[network].WriteMsg(new(dns.Msg).SetQuestion("dns-version.cluster.local.", dns.TypeTXT)); err != nil {
			t.Fatal(err)
		}
	}
	expectAnswer := func(network, when string) {
		t.Helper()
		_ = clients[network].SetDeadline(time.Now().Add(e2e.Timeout))
		if m, err := clients[network].ReadMsg(); err != nil || len(m.Answer) != 1 {
			t.Fatalf("%s, over %s: %v, %v", when, network, m, err)
		}
	}
	ask("udp")
	expectAnswer("udp", "before the upgrade")

	unpack(filepath.Dir(previous(t)))
	h.Freeze()
	ask("udp")
	ask("tcp")
	h.Kill()
	expectAnswer("udp", "during the upgrade")
	expectAnswer("tcp", "during the upgrade")

	lab.Eventually(t, e2e.Timeout, "port 53 is free", func() error {
		return h.In(func() error {
			c, err := net.ListenPacket("udp4", "0.0.0.0:53")
			if err != nil {
				return err
			}
			return c.Close()
		})
	})
	for _, network := range []string{"udp", "tcp"} {
		ask(network)
		expectAnswer(network, "after the upgrade")
	}

	h.Exec("umount", filepath.Join(h.LogDir(), "pods"), filepath.Join(h.LogDir(), "containers")) // as docs/operate/upgrades.md says
	unpack(previous(t))
	h.Kill()
	lab.Eventually(t, e2e.Timeout, "the previous agent removes the DNS rules", func() error {
		if rules := h.Exec("nft", "list", "ruleset"); strings.Contains(rules, "chain dns") {
			return errors.New(rules)
		}
		return nil
	})
	clear(clients)
	for _, network := range []string{"udp", "tcp"} {
		ask(network)
		expectAnswer(network, "after a downgrade")
	}
}
