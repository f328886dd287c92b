//go:build integration

package network_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// expectAddress waits until the cluster DNS resolves name to want.
func expectAddress(t *testing.T, h *lab.Host, name, want string) {
	t.Helper()
	r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return h.Dial(ctx, network, "10.96.0.10:53")
	}}
	lab.Eventually(t, e2e.Timeout, name+" resolves to "+want, func() error {
		if got, err := r.LookupHost(e2e.RequestContext(t), name+"."); !slices.Equal(got, []string{want}) {
			return fmt.Errorf("%v, %v", got, err)
		}
		return nil
	})
}

// TestSharingTheHost runs a node beside other programs that use port 53, loopback ports and LoadBalancer Services.
func TestSharingTheHost(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{Switch: lab.NewSwitch(t), Resolvers: []string{firstUpstream}})
	h.Options.Settings += "\nserviceNodePortRange: 8000-8099\ndns: {records: nas.lan=192.0.2.5, upstreams: www.example.com=" + secondUpstream + "}"
	h.Options.Flags = []string{"--advertise", h.Addr.String()}
	// Cluster DNS works beside a program on port 53 of all addresses, whichever of them starts first.
	everywhere := occupyPort(t, h, "0.0.0.0:53")
	h.Up()
	expectAddress(t, h, "kube-dns.kube-system.svc.cluster.local", "10.96.0.10")
	everywhere.Close()
	occupyPort(t, h, "0.0.0.0:53").Close()
	serveUpstreamDNS(t, h, secondUpstream)
	h.LoadImages("troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 1, "troupe-test"), "apply", "-f", "-")
	service := func(name, spec string) string {
		return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: web}, %s}}", name, spec)
	}

	// Only secondUpstream has a server (dns_test.go). It resolves www.example.com to 192.0.2.1, and at.example.com to
	// its own address. The settings forward the first name there, and the second needs the changed resolv.conf.
	t.Run("DNS settings", func(t *testing.T) {
		expectAddress(t, h, "nas.lan", "192.0.2.5")
		expectAddress(t, h, "www.example.com", "192.0.2.1")
		h.For(t).SetResolvers(secondUpstream)
		expectAddress(t, h, "at.example.com", secondUpstream)
	})
	t.Run("node ports", func(t *testing.T) {
		h := h.For(t)
		if _, stderr, code := h.TryTroupe(service("far", "type: NodePort, ports: [{port: 80, nodePort: 30080}]"), "apply", "-f", "-"); code == 0 || !strings.Contains(stderr, "8000-8099") {
			t.Errorf("a port outside the range: exit code %d, %s", code, stderr)
		}
		port := h.TroupeIn(service("web", "type: NodePort, ports: [{port: 8080}]"), "apply", "-f", "-", "-o", "jsonpath={.spec.ports[0].nodePort}")
		if len(port) != 4 || !strings.HasPrefix(port, "80") {
			t.Fatalf("the node port is %q", port)
		}
		e2e.WaitRoundRobin(t, h, "http://127.0.0.1:"+port+"/", 1)

		var listener net.Listener
		if err := h.In(func() (err error) { listener, err = net.Listen("tcp4", "127.0.0.1:"+port); return err }); err != nil {
			t.Fatal(err)
		}
		host := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "the host") })}
		go func() { _ = host.Serve(listener) }()
		defer host.Close()
		lab.Eventually(t, e2e.Timeout, "the host process gets its loopback port", func() error {
			if body, err := e2e.Get(h, "http://127.0.0.1:"+port+"/"); body != "the host" {
				return fmt.Errorf("%q, %v", body, err)
			}
			return nil
		})
		e2e.WaitRoundRobin(t, h, "http://"+h.Addr.String()+":"+port+"/", 1)
	})
	t.Run("another load balancer", func(t *testing.T) {
		h := h.For(t)
		address := []string{"get", "service", "theirs", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}"}
		patch := func(ingress string) {
			h.Troupe("patch", "service", "theirs", "--subresource=status", "--type=merge", "-p", `{"status":{"loadBalancer":{"ingress":`+ingress+`}}}`)
		}
		h.TroupeIn(service("theirs", "type: LoadBalancer, ports: [{port: 81, targetPort: 8080}]"), "apply", "-f", "-")
		e2e.WaitOutput(t, h, h.Addr.String(), address...)
		// Troupe leaves an address from another controller alone, and sets its own again when that is removed.
		patch(`[{"ip":"10.255.0.7"}]`)
		e2e.WaitOutput(t, h, "its address was set by", "why", "service/theirs")
		e2e.WaitOutput(t, h, "10.255.0.7", address...)
		patch("null")
		e2e.WaitOutput(t, h, h.Addr.String(), address...)
	})
}
