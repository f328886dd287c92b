//go:build integration && long

package cni_test

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const policyForTheIngress = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress:
  - from:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
      podSelector: {matchLabels: {app.kubernetes.io/name: troupe-ingress}}
`

// startBridgedNodes starts two nodes whose pods are on bridges with the subnets PREFIX.0.0/24 and
// PREFIX.1.0/24. It returns the first, which runs the pod client. The second runs the pod web, behind an Ingress.
func startBridgedNodes(t *testing.T, prefix string) *lab.Host {
	c := e2e.NewCluster(t, "--pod-network", "cni", "--pod-cidr", "10.244.0.0/16", "--service-cidr", "10.96.0.0/16", "--cni-bin-dir", "/usr/lib/cni")
	for i, pod := range []string{"client", "web"} {
		dir, h := t.TempDir(), c.Host(fmt.Sprint("m", i+1))
		config := fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true,
			"ipam": {"type": "host-local", "subnet": "%s.%d.0/24", "dataDir": %q}}]}`, prefix, i, t.TempDir())
		if err := os.WriteFile(filepath.Join(dir, "10-pods.conflist"), []byte(config), 0o644); err != nil {
			t.Fatal(err)
		}
		if h.Options.Flags = append(h.Options.Flags, "--cni-conf-dir", dir); i > 0 {
			c.Invite(h, "node")
		}
		h.Up()
		c.Hosts = append(c.Hosts, h)
		h.LoadImages("troupe-test")
		c.Hosts[0].Troupe("run", pod, "--image=troupe-test", "--image-pull-policy=IfNotPresent", "--labels=app="+pod, `--overrides={"spec": {"nodeName": "`+h.Name+`"}}`)
	}
	front, back := c.Hosts[0], c.Hosts[1]
	front.Exec("ip", "route", "add", prefix+".1.0/24", "via", back.Addr.String())
	back.Exec("ip", "route", "add", prefix+".0.0/24", "via", front.Addr.String())
	e2e.WaitPod(t, front, "client", "is ready", e2e.IsReady)
	e2e.WaitPod(t, front, "web", "is ready", e2e.IsReady)
	for _, h := range c.Hosts {
		t.Cleanup(func() { h.Exec("ip", "link", "delete", "cni0") }) // the plugin never removes its bridge
	}
	front.Troupe("expose", "pod", "web", "--port=80", "--target-port=8080")
	front.Troupe("create", "ingress", "web", "--default-backend=web:80")
	return front
}

// expectEdge checks the ingress from outside and from a pod, which finds it by DNS. The backend must see source as the
// proxy's address. Cluster DNS, whose server listens on port 7453, must not be reachable from outside. The backend
// echoes its client's address after "from:". Pods reach cluster DNS at 10.96.0.10.
func expectEdge(t *testing.T, front *lab.Host, source string) (outside *lab.Host) {
	t.Helper()
	outside, client := e2e.OutsideClient(t, front), e2e.Pod(t, front, "client")
	lab.Eventually(t, e2e.Timeout, "the proxy connects from "+source, func() error {
		body, err := e2e.Get(outside, e2e.URL(front.Addr, 80))
		if err == nil && !strings.Contains(body, "from: "+source+":") {
			err = fmt.Errorf("got %s", body)
		}
		return err
	})
	question := new(dns.Msg).SetQuestion("troupe-ingress.kube-system.svc.cluster.local.", dns.TypeA)
	var service netip.Addr
	lab.Eventually(t, e2e.Timeout, "the pod resolves the ingress's Service", func() error {
		return front.InPod(client.UID)(func() error {
			m, err := dns.Exchange(question, "10.96.0.10:53")
			if err != nil || len(m.Answer) != 1 {
				return fmt.Errorf("got %v, error %v", m, err)
			}
			service, err = netip.ParseAddr(dns.Field(m.Answer[0], 1))
			return err
		})
	})
	e2e.WaitSource(t, "a pod", front.InPod(client.UID), netip.AddrPortFrom(service, 80), netip.MustParseAddr(source))
	for _, port := range []uint16{53, 7453} {
		if outside.In(func() error {
			_, err := dns.Exchange(question, netip.AddrPortFrom(front.Addr, port).String())
			return err
		}) == nil {
			t.Errorf("the node answers DNS queries at port %d of its own address", port)
		}
	}
	return outside
}

// The built-in ingress proxy is a host process. It connects from the first address of its node's pod CIDR, so that
// NetworkPolicies can select it like a pod.
func TestDNSAndTheIngressWithAPluginThatUsesThePodCIDR(t *testing.T) {
	t.Parallel()
	front := startBridgedNodes(t, "10.244")
	outside := expectEdge(t, front, "10.244.0.1")

	front.TroupeIn(policyForTheIngress, "apply", "-f", "-")
	backend := netip.MustParseAddrPort(e2e.Pod(t, front, "web").Status.PodIP + ":8080")
	inClient := front.InPod(e2e.Pod(t, front, "client").UID)
	lab.Eventually(t, e2e.Timeout, "the policy is enforced", func() error {
		if _, err := e2e.SourceSeen(inClient, backend, time.Second); err == nil {
			return errors.New("another pod connects")
		}
		return nil
	})
	lab.Eventually(t, e2e.Timeout, "the proxy closes its idle connections, which the policy does not affect", func() error {
		if out := front.Exec("ss", "-Htn", "state", "established", "dst", backend.String()); strings.TrimSpace(out) != "" {
			return errors.New(out)
		}
		return nil
	})
	e2e.WaitHTTP(t, outside, e2e.URL(front.Addr, 80))
	if out := front.Troupe("why", "ingress", "web"); strings.Contains(out, "NetworkPolicies") {
		t.Errorf("why reports a policy problem although the policy works: %s", out)
	}
}

// If the plugin ignores the pod CIDR, the proxy connects from the node's address, which no podSelector matches.
func TestDNSAndTheIngressWithAPluginThatHasItsOwnAddresses(t *testing.T) {
	t.Parallel()
	front := startBridgedNodes(t, "172.20")
	expectEdge(t, front, front.Addr.String())

	front.TroupeIn(policyForTheIngress, "apply", "-f", "-")
	lab.Eventually(t, e2e.Timeout, "why explains that the policy cannot work", func() error {
		if out, _, _ := front.TryTroupe("", "why", "ingress", "web"); !strings.Contains(strings.Join(strings.Fields(out), " "), "NetworkPolicies cannot select the proxy on nodes m1, m2") {
			return errors.New(out)
		}
		return nil
	})
}
