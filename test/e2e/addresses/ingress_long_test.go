//go:build integration && long

package addresses_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// sharedManifest has one hostNetwork pod on m1. The Service "git" requests port 22 at the ingress's address, and
// "second-web" requests the ingress's own port there.
const sharedManifest = `apiVersion: v1
kind: Pod
metadata: {name: app, labels: {app: app}}
spec: {nodeName: m1, hostNetwork: true, containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve]}]}
---
apiVersion: v1
kind: Service
metadata: {name: git, annotations: {metallb.io/loadBalancerIPs: 192.168.77.205, metallb.io/allow-shared-ip: edge}}
spec: {type: LoadBalancer, selector: {app: app}, ports: [{port: 22, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: second-web}
spec: {type: LoadBalancer, loadBalancerIP: 192.168.77.205, selector: {app: app}, ports: [{port: 80, targetPort: 8080}]}
`

// The ingress is pinned to an address of the pool, and shares it with a Service. Both keep it
// when its node fails, and when the only server restarts. site and its methods are in addresses_test.go.
func TestTheIngressKeepsAndSharesAPinnedAddress(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t)
	c.Settings = lab.SlowFailureDetection
	c.Containerd = nil // a hostNetwork pod needs a containerd on its own host
	s := site{c, t, c.Host("client")}
	server, worker := c.Host("m1"), c.Host("m2")
	server.Options.Flags = append(server.Options.Flags, "--address-pool", "192.168.77.200-192.168.77.209")
	server.Up()
	c.Hosts = append(c.Hosts, server)
	c.Invite(worker, "node")
	worker.Up()
	c.Hosts = append(c.Hosts, worker)
	server.LoadImages("troupe-test")
	pinned := netip.MustParseAddr("192.168.77.205")
	s.holder(apiAddress) // waits until exactly one node answers ARP requests for it

	for _, step := range []struct {
		annotation, message string
		exitCode            int
	}{
		{"ingress-address=192.168.77.200/24", "invalid item", 1},
		{"share-ingress-address-with=default/git", "invalid item", 1},
		{"share-ingress-address-with=default", "has no effect until", 0},
		{"ingress-address=192.168.77.199", "not in the address pool", 0},
		{"ingress-address=192.168.77.200", "is the API's address", 1},
		{"ingress-address=192.168.77.205", "", 0},
	} {
		_, stderr, code := server.TryTroupe("", "annotate", "namespace", "kube-system", "--overwrite", "troupe.sh/"+step.annotation)
		if code != step.exitCode || !strings.Contains(stderr, step.message) {
			t.Errorf("%+v: got exit code %d and %q", step, code, stderr)
		}
	}

	const gitURL, siteURL = "http://192.168.77.205:22/", "http://192.168.77.205/"
	server.TroupeIn(sharedManifest, "apply", "-f", "-")
	e2e.WaitHTTP(t, s.client, gitURL) // before any Ingress exists
	e2e.WaitOutput(t, server, "port 80/TCP is reserved", "get", "events", "--field-selector", "reason=AddressTaken")
	server.Troupe("create", "ingress", "web", "--default-backend=git:22")
	e2e.WaitOutput(t, server, pinned.String(), "get", "ingress", "web")

	// wantBothServed also checks the address from which the pod sees the proxy.
	wantBothServed := func(proxy netip.Addr) {
		t.Helper()
		e2e.WaitHTTP(t, s.client, gitURL)
		lab.Eventually(t, e2e.Timeout, "the proxy connects from "+proxy.String(), func() error {
			if body := e2e.WaitHTTP(t, s.client, siteURL); !strings.Contains(body, "X-Forwarded-For") || !strings.Contains(body, "from: "+proxy.String()+":") {
				return fmt.Errorf("got %s", body)
			}
			return nil
		})
	}
	// The worker's proxy reaches the hostNetwork pod on m1 from the worker's host address. m1's own proxy connects from
	// the first address of m1's pod CIDR.
	s.moveAddressesTo(worker, pinned)
	wantBothServed(worker.Addr)

	podRange := netip.MustParsePrefix(strings.TrimSpace(server.Troupe("get", "node", "m1", "-o", "jsonpath={.spec.podCIDR}")))
	s.Net.Cut(worker)
	s.holder(pinned, worker)
	wantBothServed(podRange.Addr().Next())

	server.Down()
	server.Up()
	s.holder(pinned, worker)
	wantBothServed(podRange.Addr().Next())
}
