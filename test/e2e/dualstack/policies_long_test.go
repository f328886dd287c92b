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
	c.Start(1, 1)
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
					err := server.InPod(pods[client].UID)(func() error {
						conn, err := net.DialTimeout("tcp", netip.AddrPortFrom(f.PodIP(&pods["web"].Status), 8080).String(), time.Second)
						if err == nil {
							conn.Close()
						}
						return err
					})
					name := client + " " + f.String()
					if allowed := strings.Contains(fmt.Sprint(passing), name); allowed && err != nil || !allowed && !isPolicyDrop(err) {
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

func isPolicyDrop(err error) bool { return err != nil && os.IsTimeout(err) }
