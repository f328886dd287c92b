package gateway_test

import (
	"strings"
	"testing"
)

// A certificate is valid at any address. So even a Gateway with its own address gets none for a hostname that belongs
// to another namespace's Ingress, Gateway or wildcard. In newCluster (fixture_test.go), each "NAMESPACE/NAME" is newer
// than the last, and usePool gives Gateways their own addresses. TLSHostnames are those for which a Gateway can get
// automatic certificates.
func TestOneNamespaceOwnsATLSHostnameOnAllAddresses(t *testing.T) {
	c := newCluster(t)
	c.usePool("10.0.0.9", "")
	c.ingresses["blog.test"] = "blog" // an Ingress in the namespace blog
	listener := func(hostname string) string {
		return "listeners: [{name: https, protocol: HTTPS, port: 443, hostname: '" + hostname + "', tls: {certificateRefs: [{name: missing}]}}]"
	}
	wantTLSHostnames := func(name, hostnames string) {
		t.Helper()
		c.translate()
		if got := strings.Join(c.config(name).Summary.TLSHostnames, " "); got != hostnames {
			t.Errorf("%s may get certificates for %q, want %q", name, got, hostnames)
		}
	}
	older, owner := c.gateway("a/older", listener("blog.test")), c.gateway("b/owner", listener("shop.test"))
	c.gateway("c/wildcard", listener("*.apps.test"))
	c.gateway("c/own", listener("c.apps.test"))
	c.gateway("d/covered", listener("d.apps.test"))
	wantTLSHostnames("a/older", "")
	wantTLSHostnames("c/own", "c.apps.test")
	wantTLSHostnames("d/covered", "")
	if s := c.config("b/owner").Summary; !s.Owns("shop.test") || !s.Owns("*.test") || s.Owns("other.test") {
		t.Errorf("an Ingress could take the certificate of %+v", s)
	}

	// The owner keeps its hostname against an older Gateway, even while its listener has an unusable port.
	older.Spec.Listeners[0].Hostname, owner.Spec.Listeners[0].Port = "shop.test", 1
	wantTLSHostnames("a/older", "")
	wantTLSHostnames("b/owner", "shop.test")
	// The owner releases the hostname. It does not get new.test, because its listener still has the unusable port.
	owner.Spec.Listeners[0].Hostname = "new.test"
	wantTLSHostnames("a/older", "shop.test")
	wantTLSHostnames("b/owner", "")
}
