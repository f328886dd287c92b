//go:build integration

package cloud_test

import (
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// With --cloud-provider=external, a node waits until Kubernetes' cloud controller manager has initialized it. Here
// that runs against a fake cloud (main_test.go). identityPath prints "PROVIDER-ID ZONE [TAINTS]", and waitWhy
// waits for a text in the diagnosis of "troupe why".
func TestACloudControllerInitializesANode(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{
		Name: "vm", Switch: lab.NewSwitch(t), Flags: []string{"--cloud-provider=external", "--node-label=disk=ssd"},
	}, "troupe-test")
	// web is a Deployment with a LoadBalancer Service. Until the cloud takes over, Troupe's own load balancer gives the
	// Service the node's address.
	exposeWeb(h)
	waitWhy(t, h, "node/vm", "waiting for its cloud controller manager")
	waitWhy(t, h, "deployment/web", "waiting for a cloud controller manager")
	waitGet(t, h, "service/web", "{.status.loadBalancer.ingress[*].ip}", h.Addr.String())

	// The fake cloud reports the provider ID fake://NAME and the zone north-1, and gives load balancers balancerIP. Of
	// the two internal IPs, the Node keeps only the one that the agent uses.
	c := cloud(t.TempDir())
	c.addInstance(t, "vm", externalIP("203.0.113.1"), internalIP("172.16.0.1"), internalIP(h.Addr))
	c.startController(t, h, true) // with the route controller
	waitGet(t, h, "node/vm", identityPath+" {.metadata.labels.disk}", "fake://vm north-1 [] ssd")
	waitGet(t, h, "node/vm", addresses, fmt.Sprintf("InternalIP=%s ExternalIP=203.0.113.1 Hostname=vm", h.Addr))
	waitGet(t, h, "node/vm", `{.status.conditions[?(@.type=="NetworkUnavailable")].reason}`, "RouteCreated")
	waitGet(t, h, "service/web", "{.status.loadBalancer.ingress[*].ip}", balancerIP)
	e2e.WaitHTTP(t, h, "http://"+h.Addr.String()+":"+h.Troupe("get", "service/web", "-o", "jsonpath={.spec.ports[0].nodePort}"))

	// This cloud reports no InternalIP, so its controller tries to remove the agent's at every lookup.
	c.addInstance(t, "vm", externalIP(h.Addr))
	want := fmt.Sprintf("InternalIP=%s ExternalIP=%[1]s Hostname=vm", h.Addr)
	waitGet(t, h, "node/vm", addresses, want)
	lab.Eventually(t, e2e.Timeout, "the Node is no longer written", func() error {
		version := func() string { return h.Troupe("get", "node/vm", "-o", "jsonpath={.metadata.resourceVersion}") }
		before := version()
		if waitLookups(t, h, "vm"); version() != before {
			return fmt.Errorf("it has changed since version %s", before)
		}
		return nil
	})

	h.Troupe("delete", "service", "web", "--timeout=2m") // the controller removes its finalizer
}
