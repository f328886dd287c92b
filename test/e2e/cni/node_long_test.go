//go:build integration && long

package cni_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// addOnDaemonSet has the settings with which a network add-on starts on nodes that are not Ready.
const addOnDaemonSet = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: add-on}
spec:
  selector: {matchLabels: {app: add-on}}
  template:
    metadata: {labels: {app: add-on}}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists, effect: NoSchedule}]
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "busybox", imagePullPolicy: Never, command: [sleep, "3600"]}]
`

// With --pod-network cni, a node is not Ready until a CNI configuration appears, but runs the add-on's hostNetwork
// pods. If the configuration disappears, running pods stay, and their addresses are still released at the end.
func TestNodesWaitForTheirNetworkAddOn(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t, "--pod-network", "cni", "--cni-bin-dir", "/usr/lib/cni")
	for i, name := range []string{"m1", "m2"} {
		h := c.Host(name)
		if i > 0 {
			c.Invite(h, "node")
		}
		confDir := filepath.Join(h.Dir, "net.d")
		h.Options.Flags = append(h.Options.Flags, "--cni-conf-dir", confDir)
		if out, stderr, code := h.TryUp(); code != 0 || !strings.Contains(out, "becomes Ready once it has a CNI configuration") || !strings.Contains(out, confDir) {
			t.Fatalf("troupe up on %s: exit code %d: %s%s", name, code, out, stderr)
		}
		h.LoadImages("busybox")
		c.Hosts = append(c.Hosts, h)
	}
	server, worker := c.Hosts[0], c.Hosts[1]
	server.TroupeIn(addOnDaemonSet, "apply", "-f", "-")
	e2e.WaitReady(t, server, "add-on", 2)
	// Troupe's WireGuard mesh needs the built-in pod network.
	if _, stderr, code := server.TryTroupe("", "wireguard", "on"); code == 0 || !strings.Contains(stderr, "--pod-network cni") {
		t.Errorf("troupe wireguard on: exit code %d: %s", code, stderr)
	}

	waitNode := func(what string, condition func(*corev1.Node) bool) (n *corev1.Node) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the worker "+what, func() (err error) {
			if n, err = server.Client().CoreV1().Nodes().Get(t.Context(), worker.Name, metav1.GetOptions{}); err == nil && !condition(n) {
				err = fmt.Errorf("%v, taints %v", nodecondition.Ready(n), n.Spec.Taints)
			}
			return err
		})
		return n
	}
	node := waitNode("awaits its plugin", clusternet.AwaitsPlugin)
	file, leases := filepath.Join(worker.Dir, "net.d", "10-test.conflist"), filepath.Join(worker.Dir, "leases")
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	config := fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "test", "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": %q, "dataDir": %q}}]}`, node.Spec.PodCIDR, leases)
	if err := os.WriteFile(file, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	server.TroupeIn(e2e.PodManifest("app", "busybox", []string{"sleep", "3600"}), "apply", "-f", "-")
	// The IPAM plugin host-local keeps one file for each allocated address.
	lease := filepath.Join(leases, "test", e2e.WaitPod(t, server, "app", "is ready", e2e.IsReady).Status.PodIP)
	// The agent marks its routes to other nodes with protocol 117. Here, routing is the add-on's job.
	if routes := worker.Exec("ip", "route", "show", "proto", "117"); routes != "" {
		t.Errorf("the agent has added routes to other nodes:\n%s", routes)
	}
	report, _, _ := worker.TryTroupe("", "doctor", "--data-dir", worker.Data, "--run-dir", worker.Run)
	if !strings.Contains(report, "with the plugins ptp, host-local") || !strings.Contains(report, "no address or route of this host overlaps") {
		t.Errorf("troupe doctor:\n%s", report)
	}

	if err := os.Remove(file); err != nil { // as an add-on does while it upgrades
		t.Fatal(err)
	}
	node = waitNode("is tainted again", func(n *corev1.Node) bool { return clusternet.AwaitsPlugin(n) && len(n.Spec.Taints) > 0 })
	if slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute }) {
		t.Errorf("the node's pods are evicted: %v", node.Spec.Taints)
	}

	if _, err := os.Stat(lease); err != nil {
		t.Fatal(err)
	}
	worker.Down("--grace", "1s")
	if _, err := os.Stat(lease); err == nil {
		t.Errorf("troupe down has not released %s", lease)
	}
}
