//go:build integration && long

package dualstack_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const policyPod = `---
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {app: %[1]s}}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: "troupe-test:1", args: [serve], ports: [{name: http, containerPort: 8080}]}]
`

const policyOfWeb = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [%s], ports: [{port: http}]}]
`

func TestNetworkPoliciesCoverBothFamilies(t *testing.T) {
	t.Parallel()
	c := e2e.NewDualStackCluster(t)
	c.Start(1, 1) // one server and one worker
	server, worker := c.Hosts[0], c.Hosts[1]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	server.TroupeIn(fmt.Sprintf(policyPod, "web", worker.Name)+fmt.Sprintf(policyPod, "friend", server.Name)+fmt.Sprintf(policyPod, "stranger", server.Name), "apply", "-f", "-")
	pods := map[string]*corev1.Pod{}
	for _, name := range []string{"web", "friend", "stranger"} {
		pods[name] = e2e.WaitPod(t, server, name, "is ready with two addresses", func(p *corev1.Pod) bool { return e2e.IsReady(p) && len(p.Status.PodIPs) == 2 })
	}
	// expect takes "CLIENT FAMILY" for each connection to web that passes.
	expect := func(passing ...string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprint("only these connections pass: ", passing), func() error {
			for _, client := range []string{"friend", "stranger"} {
				for _, f := range []clusternet.Family{clusternet.IPv4, clusternet.IPv6} {
					err := dialThroughPolicy(server.InPod(pods[client].UID), f.PodIP(&pods["web"].Status), 8080)
					name := client + " " + f.String()
					if allowed := strings.Contains(fmt.Sprint(passing), name); allowed && err != nil || !allowed && !os.IsTimeout(err) {
						return fmt.Errorf("%s: %v", name, err)
					}
				}
			}
			return nil
		})
	}
	allow := func(peers string) string {
		_, warnings, code := server.TryTroupe(fmt.Sprintf(policyOfWeb, peers), "apply", "-f", "-")
		if code != 0 {
			t.Fatal(warnings)
		}
		return warnings
	}
	all := []string{"friend IPv4", "friend IPv6", "stranger IPv4", "stranger IPv6"}
	expect(all...)

	allow("{podSelector: {matchLabels: {app: friend}}}")
	expect("friend IPv4", "friend IPv6")
	// The agent restores rules that another program has deleted.
	worker.Exec("nft", "delete", "table", "ip6", "troupe-policies")
	expect("friend IPv4", "friend IPv6")

	allow(fmt.Sprintf(`{ipBlock: {cidr: %q, except: ["%s/128"]}}`, e2e.PodRange6, clusternet.IPv6.PodIP(&pods["friend"].Status)))
	expect("stranger IPv6")
	allow("{ipBlock: {cidr: 0.0.0.0/0}}")
	expect("friend IPv4", "stranger IPv4")

	worker.Kill()
	worker.Options.Flags = append(worker.Options.Flags, "--network-policies=false")
	worker.Up()
	expect(all...)
	if tables := worker.Exec("nft", "list", "tables"); strings.Contains(tables, "troupe-policies") {
		t.Errorf("with --network-policies=false, the node has:\n%s", tables)
	}
	notice := "Troupe does not enforce NetworkPolicies on node " + worker.Name
	lab.Eventually(t, e2e.Timeout, "why names the node", func() error {
		if out, _, _ := server.TryTroupe("", "why", "networkpolicy", "web"); !strings.Contains(strings.Join(strings.Fields(out), " "), notice) {
			return errors.New(out)
		}
		return nil
	})
	if warnings := allow("{podSelector: {}}"); !strings.Contains(warnings, notice) {
		t.Errorf("the warnings are %q", warnings)
	}
}

const policyEntrances = `---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  ipFamilyPolicy: RequireDualStack
  ipFamilies: [IPv6, IPv4]
  selector: {app: web}
  ports: [{port: 80, targetPort: http, nodePort: 30080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  defaultBackend: {service: {name: web, port: {number: 80}}}
`

// A policy can select the built-in ingress proxy like a pod, although it is a host process. Clients of a node port
// are masqueraded by the same host, and must not be admitted along with it.
func TestOnlyTheIngressProxyHasItsIdentityInBothFamilies(t *testing.T) {
	t.Parallel()
	c := e2e.NewDualStackCluster(t)
	c.Start(1, 1)
	server, worker := c.Hosts[0], c.Hosts[1]
	client := e2e.OutsideClient(t, server)
	worker.LoadImages("troupe-test")
	// The label sends the worker's pod traffic through the VXLAN tunnel. The first policy has no peers, so it admits
	// all.
	server.Troupe("label", "--overwrite", "node", worker.Name, "troupe.sh/pod-network=tunnel")
	server.TroupeIn(fmt.Sprintf(policyOfWeb, "")+fmt.Sprintf(policyPod, "web", worker.Name)+policyEntrances, "apply", "-f", "-")
	web := e2e.WaitPod(t, server, "web", "is ready with two addresses", func(p *corev1.Pod) bool { return e2e.IsReady(p) && len(p.Status.PodIPs) == 2 })
	addrs := []netip.Addr{server.Addr, server.Addr6}
	for _, addr := range addrs {
		e2e.WaitHTTP(t, client, e2e.URL(addr, 80))
		e2e.WaitHTTP(t, client, e2e.URL(addr, 30080))
	}

	server.TroupeIn(fmt.Sprintf(policyOfWeb, "{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: troupe-ingress}}}"), "apply", "-f", "-")
	for _, addr := range addrs {
		lab.Eventually(t, e2e.Timeout, fmt.Sprint("the clients of the node port at ", addr, " are dropped"), func() error {
			if err := dialThroughPolicy(client.In, addr, 30080); !os.IsTimeout(err) {
				return fmt.Errorf("the connection's error is %v", err)
			}
			return nil
		})
		// The host sends from the proxy's address.
		lab.Eventually(t, e2e.Timeout, "the proxy's address is allowed", func() error {
			return dialThroughPolicy(server.In, clusternet.FamilyOf(addr).PodIP(&web.Status), 8080)
		})
		e2e.WaitHTTP(t, client, e2e.URL(addr, 80))
	}
}

// dialThroughPolicy connects from a network namespace. A dropped connection times out.
func dialThroughPolicy(from func(func() error) error, addr netip.Addr, port uint16) error {
	return from(func() error {
		conn, err := net.DialTimeout("tcp", netip.AddrPortFrom(addr, port).String(), time.Second)
		if err == nil {
			conn.Close()
		}
		return err
	})
}
