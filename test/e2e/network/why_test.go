//go:build integration && long

package network_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const unreachableWebhook = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {url: "https://127.0.0.1:1/"}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
`

// Each fault breaks a worker's network or the cluster's admission. The diagnostic command "troupe why" must name the
// cause, and report no problem once it is removed.
func TestWhyFindsFailuresOfNodesAndTheCluster(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Net.Confine() // the nodes use the tunnel
	// The cluster has one server and two workers.
	c.Start(1, 2)
	server, worker := c.Hosts[0], c.Hosts[1]
	for name, h := range map[string]*lab.Host{"client": server, "web": worker} {
		h.LoadImages("busybox")
		server.Troupe("run", name, "--image=busybox", "--image-pull-policy=Never", `--overrides={"spec":{"nodeName":"`+h.Name+`"}}`, "--command", "--", "httpd", "-f", "-p", "8080")
		e2e.WaitPod(t, server, name, "is Ready", e2e.IsReady)
	}
	server.Troupe("expose", "pod", "web", "--port=8080")
	expect := func(args, want string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "why "+args+" reports "+want, func() error {
			out, stderr, _ := server.TryTroupe("", strings.Fields("why "+args)...)
			if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
				return errors.New(out + stderr)
			}
			t.Log(out)
			return nil
		})
	}
	expectHealthy := func() {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "no problem is reported", func() error {
			if out := server.Troupe("why", "-A", "-o", "json"); strings.Contains(out, "WARNING") || strings.Contains(out, "ERROR") {
				return errors.New(out)
			}
			return nil
		})
	}
	defer worker.Exec("nft", "delete", "table", "ip", "filter")
	// The VXLAN tunnel uses UDP port 8472. Its MTU is 1450: the link's 1500 bytes, less 50 for the headers.
	for _, fault := range []struct{ command, want string }{
		{"iptables -%s INPUT -p udp --dport 8472 -j DROP", "allow UDP port 8472"},
		{"iptables -%s FORWARD -p tcp -j DROP", "FORWARD chain"},
		{"iptables -%s INPUT -p udp -m length --length 1400:65535 -j DROP", "loses packets of 1450 bytes"},
	} {
		worker.Exec("sh", "-ec", fmt.Sprintf(fault.command, "I"))
		for _, args := range []string{"node " + worker.Name, "-A", "--from client --to web"} {
			expect(args, fault.want)
		}
		worker.Exec("sh", "-ec", fmt.Sprintf(fault.command, "D"))
		expectHealthy()
	}

	// Neither of these is a failure of the node, which the remaining cases verify.
	worker.Exec("iptables", "-I", "INPUT", "-p", "icmp", "-j", "DROP")
	server.TroupeIn("---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, spec: {podSelector: {}, policyTypes: [Egress]}}", "apply", "-f", "-")

	pods := server.Troupe("get", "node", server.Name, "-o", "jsonpath={.spec.podCIDR}")
	worker.Exec("ip", "rule", "add", "to", pods, "unreachable")
	expect("-A", "has no route")
	worker.Exec("ip", "rule", "del", "to", pods, "unreachable")
	expectHealthy()

	server.TroupeIn(unreachableWebhook, "apply", "-f", "-")
	lab.Eventually(t, e2e.Timeout, "the webhook rejects a write", func() error {
		if out, _, code := server.TryTroupe("", "create", "configmap", "a", "--dry-run=server"); code == 0 {
			return errors.New(out)
		}
		return nil
	})
	expect("validatingwebhookconfiguration guard", "connection refused")
	expect("-A", "writes of configmaps are rejected")
	server.TroupeIn(unreachableWebhook+"  failurePolicy: Ignore\n", "apply", "-f", "-")
	expectHealthy()
}
