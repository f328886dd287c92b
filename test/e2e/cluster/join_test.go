//go:build integration

package cluster_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// mustRefuse runs "troupe up" with further flags and expects it to fail with all of the texts.
func mustRefuse(t *testing.T, h *lab.Host, flags []string, texts ...string) {
	t.Helper()
	out, stderr, code := h.TryUp(flags...)
	for _, want := range texts {
		if code == 0 || !strings.Contains(stderr, want) {
			t.Errorf("up %v: exit code %d, want a failure with %q: %s%s", flags, code, want, out, stderr)
		}
	}
}

// verifyName connects from the host and verifies the API certificate for a name, as any TLS
// client with the kubeconfig's CA does.
func verifyName(ctx context.Context, from *lab.Host, kubeconfig, address, name string) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(config.CAData)
	conn, err := from.Dial(ctx, "tcp", net.JoinHostPort(address, "7420"))
	if err != nil {
		return err
	}
	defer conn.Close()
	return tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: name}).HandshakeContext(ctx)
}

// waitWritable waits until a change can be made through each host.
func waitWritable(t *testing.T, hosts ...*lab.Host) {
	t.Helper()
	for _, h := range hosts {
		lab.Eventually(t, e2e.Timeout, "a write through "+h.Name, func() error {
			if _, stderr, code := h.For(t).TryTroupe("", "annotate", "namespace", "default", "--overwrite", "test="+t.Name()+h.Name, "--request-timeout=5s"); code != 0 {
				return fmt.Errorf("%s", stderr)
			}
			return nil
		})
	}
}

// checkRunsPod starts a pod on a node and reads its log through a server, which uses that node's feed, its link to the
// leader and its TLS port. The feed is the watch stream through which a node gets its objects. The pod logs "NAME
// listens" when it starts.
func checkRunsPod(t *testing.T, server, node *lab.Host, name string) {
	t.Helper()
	server = server.For(t)
	server.TroupeIn(e2e.PodManifest(name, "troupe-test", nil, "nodeName: "+node.Name), "apply", "-f", "-")
	e2e.WaitPod(t, server, name, "is Ready", e2e.IsReady)
	e2e.WaitOutput(t, server, name+" listens", "logs", name)
}

// A node that started alone gets a public address, and then a second server and a worker join it. Its pods (the
// canary) must keep running, and its first kubeconfig must stay valid.
func TestASingleNodeGrowsIntoACluster(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	first := c.Host("m1")
	// Without --advertise, the API (port 7420) is closed to other hosts. Restart makes the keeper, a helper process,
	// restart an agent that exits.
	first.Options.Flags, first.Options.Restart = nil, true
	first.Up()
	c.Hosts = append(c.Hosts, first)
	first.LoadImages("troupe-test")
	checkCanary := e2e.StartCanary(t, first)
	kubeconfig := e2e.Kubeconfig(t, first)
	second, worker := c.Host("m2"), c.Host("w1")
	const public = "203.0.113.7"

	t.Run("changed flags restart only the agent", func(t *testing.T) {
		h := first.For(t)
		if err := verifyName(t.Context(), second, kubeconfig, h.Addr.String(), "localhost"); err == nil {
			t.Error("a single node serves other hosts without being asked to")
		}
		before := h.PID()
		flags := []string{"--advertise", public, "--tls-san", "api.example.org", "--tls-san", "198.51.100.1"}
		if out, stderr, code := h.TryUp(flags...); code != 0 || !strings.Contains(stderr, "to apply --advertise, --tls-san") || h.PID() == before {
			t.Fatalf("exit code %d: %s%s", code, out, stderr)
		}
		for _, name := range []string{"api.example.org", "198.51.100.1", public, h.Addr.String()} {
			lab.Eventually(t, e2e.Timeout, "the certificate is valid for "+name, func() error {
				return verifyName(t.Context(), second, kubeconfig, h.Addr.String(), name)
			})
		}
		before = h.PID()
		for _, again := range [][]string{flags, nil} {
			if out, stderr, code := h.TryUp(again...); code != 0 || !strings.Contains(out, "runs already") || h.PID() != before {
				t.Errorf("up %v changes nothing: exit code %d: %s%s", again, code, out, stderr)
			}
		}
		mustRefuse(t, h, []string{"--service-cidr", "10.97.0.0/16"}, "--service-cidr cannot change", "troupe down")
		mustRefuse(t, h, []string{"--registry-auth", filepath.Join(h.Dir, "missing")}, "no such file", "previous settings again")
		checkCanary(t)
	})

	checkKubeconfigThroughNAT := func(t *testing.T) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "kubeconfig")
		text := first.For(t).Troupe("kubeconfig")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil || !strings.Contains(text, "server: https://"+public+":7420") {
			t.Fatalf("%v: %s", err, text)
		}
		if out := second.For(t).Exec(lab.Kubectl(t), "--kubeconfig", file, "get", "node", "m1", "-o", "name"); out != "node/m1\n" {
			t.Errorf("kubectl at the public address: %s", out)
		}
	}
	// Translate the public address to the first node's own, as a cloud provider does.
	second.Exec("ip", "route", "add", public, "dev", "eth0")
	second.Exec("nft", fmt.Sprintf("add table ip cloud; add chain ip cloud out { type nat hook output priority -100; }; add rule ip cloud out ip daddr %s dnat to %s", public, first.Addr))
	defer second.Exec("nft", "delete table ip cloud")
	t.Run("a kubeconfig works through a NAT", checkKubeconfigThroughNAT)

	c.Invite(second, "server")
	token := second.Options.Flags[len(second.Options.Flags)-1]
	second.Up()
	c.Hosts = append(c.Hosts, second)
	c.Invite(worker, "node")
	worker.Up()
	worker.LoadImages("troupe-test")

	t.Run("nothing restarts and credentials stay valid", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "both servers vote", func() error { return c.Voters(first, 2) })
		checkCanary(t)
		if out := first.For(t).Exec(lab.Kubectl(t), "--kubeconfig", kubeconfig, "get", "nodes", "-o", "name"); out != "node/m1\nnode/m2\nnode/w1\n" {
			t.Errorf("the first kubeconfig: %s", out)
		}
		pod := e2e.Pods(t, first, "web")[0].Name
		for range 2 { // round robin over both servers
			first.For(t).Troupe("exec", pod, "--", "troupe-test", "api", "/api")
		}
		checkKubeconfigThroughNAT(t)
		checkRunsPod(t, second, worker, "on-the-worker")
	})

	t.Run("a restart needs no flags", func(t *testing.T) {
		for _, h := range []*lab.Host{worker, second} {
			h.For(t).End()
			h.Options.Flags = nil
			if h == worker { // it must find the servers without its replica
				if err := os.RemoveAll(filepath.Join(h.Data, "feed")); err != nil {
					t.Fatal(err)
				}
			}
			h.For(t).Up()
		}
		waitWritable(t, first, second)
		checkRunsPod(t, first, worker, "after-the-restart")
		if out, stderr, code := second.For(t).TryUp("--join", token); code != 0 || !strings.Contains(out, "runs already") {
			t.Errorf("its own token again: exit code %d: %s%s", code, out, stderr)
		}
	})

	t.Run("a node of another cluster does not join", func(t *testing.T) {
		other := c.For(t).Host("other")
		other.Up()
		mustRefuse(t, other, []string{"--join", token}, "runs a single-node cluster", "troupe down --purge")
		mustRefuse(t, other, []string{"--join", token[:len(token)-1]}, "incomplete or mistyped")
		own := other.Troupe("token", "create", "--role", "node") // an agent without a keeper restarts itself
		// The first join token turns a single node into a cluster with the node's name. Standard output has only the
		// token.
		if m := lab.MembersOf(t, other); m.Cluster != "other" || !slices.Equal(strings.Fields(own), []string{strings.TrimSpace(own)}) {
			t.Errorf("members %+v after the token %q", m, own)
		}
		mustRefuse(t, other, []string{"--join", token}, "the token is for another cluster")
	})
}
