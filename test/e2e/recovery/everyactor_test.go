//go:build integration && long

package recovery_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// TestEveryActorFails crashes each leaf of the agent's supervision trees in turn. Only that actor may restart, scaling
// must still work, and the first pods must be untouched. An actor is a component of the agent, with a path in those
// trees. The lower bounds on the number of actors in this file only guard against an incomplete listing.
func TestEveryActorFails(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "web", 2)
	replicas := 2
	// The registry actor orders all writes. Its failure restarts its dependents, so it has its own test.
	var paths []string
	groups := map[string]bool{}
	for path := range e2e.Actors(t, h) {
		for p := filepath.Dir(path); p != "."; p = filepath.Dir(p) {
			groups[p] = true
		}
	}
	for path, a := range e2e.Actors(t, h) {
		if a.State == "Running" && !groups[path] && path != "control/registry" {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	if len(paths) < 8 || !slices.Contains(paths, "host/dns") {
		t.Fatalf("only these actors: %v", paths)
	}
	for _, path := range paths {
		failActor(t, h, path)
		// The controllers still work, and create no duplicate pod.
		replicas++
		h.Troupe("scale", "rc", "web", fmt.Sprintf("--replicas=%d", replicas))
		e2e.WaitReady(t, h, "web", replicas)
	}
	identities := e2e.Identities(e2e.Pods(t, h, "web"))
	for name, l := range e2e.Identities(before) {
		if identities[name] != l {
			t.Errorf("pod %s was %+v, is %+v", name, l, identities[name])
		}
	}
}

// failActor injects a failure, and checks that only this actor restarts.
func failActor(t *testing.T, h *lab.Host, path string) {
	t.Helper()
	was := e2e.Actors(t, h)
	h.Troupe("actors", "restart", path)
	var now map[string]e2e.Actor
	lab.Eventually(t, e2e.Timeout, path+" runs again", func() error {
		if now = e2e.Actors(t, h); now[path].State != "Running" || now[path].Restarts != was[path].Restarts+1 {
			return fmt.Errorf("%+v", now[path])
		}
		return nil
	})
	for p, a := range now {
		if b, ok := was[p]; ok && p != path && a.Restarts != b.Restarts {
			t.Errorf("%s failed, and %s was restarted", path, p)
		}
	}
}

// The actors below host/ run the agent's listeners and background loops. Each must be documented, and must recover
// from a crash without a restart of the agent.
func TestEveryActorFailsInTheHostTreesOfACluster(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile(repo.Path("docs/reference/host-services.md"))
	if err != nil {
		t.Fatal(err)
	}
	c := e2e.StartCluster(t, 1, 1) // one server (m1) and one worker (m2)
	server, worker := c.Hosts[0], c.Hosts[1]
	for _, h := range c.Hosts {
		pid, failed := h.PID(), 0
		for path := range e2e.Actors(t, h) {
			if name, ok := strings.CutPrefix(path, "host/"); ok {
				if failed++; !strings.Contains(string(manual), "`"+name+"`") {
					t.Errorf("the manual does not list %s", path)
				}
				failActor(t, h, path)
			}
		}
		if failed < 15 || h.PID() != pid {
			t.Errorf("%d services failed, and the agent's PID went from %d to %d", failed, pid, h.PID())
		}
		resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return h.Dial(ctx, network, "10.96.0.10:53")
		}}
		lab.Eventually(t, e2e.Timeout, "DNS and the kubelet API work", func() error {
			if _, err := resolver.LookupHost(t.Context(), "kubernetes.default.svc.cluster.local."); err != nil {
				return err
			}
			_, err := h.HTTP().Get("https://127.0.0.1:10250/healthz")
			if untrusted := (*tls.CertificateVerificationError)(nil); !errors.As(err, &untrusted) {
				return fmt.Errorf("got %v, want a TLS handshake", err)
			}
			return nil
		})
	}
	// Both TLS ports accept new connections, and both nodes discover a new one.
	late := c.Host("m3")
	c.Invite(late, "node")
	late.Up()
	for _, h := range []*lab.Host{worker, late} {
		// api-cluster is one of each node's actors, so its name shows that the server has reached that node.
		e2e.WaitOutput(t, server, "api-cluster", "actors", "--node", h.Name)
	}
}
