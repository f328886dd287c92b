//go:build integration

package node_test

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestOrdinaryHosts runs nodes on hosts whose networks overlap the default ranges, whose names
// and addresses change, and that lack a cgroup controller.
func TestOrdinaryHosts(t *testing.T) {
	t.Parallel()
	t.Run("single node", checkSingleNodeHost)
	t.Run("joining node", checkJoiningHost)
	t.Run("no memory cgroup", checkUnfitHost)
}

// hostPods are a pod, and a hostNetwork pod behind a Service. Its probe fails at an old address.
const hostPods = `{apiVersion: v1, kind: Pod, metadata: {name: plain}, spec: {nodeName: %[1]s, terminationGracePeriodSeconds: 0,
  containers: [{name: c, image: busybox, command: [sleep, infinity]}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: hosted, labels: {app: hosted}}, spec: {nodeName: %[1]s, hostNetwork: true, terminationGracePeriodSeconds: 0,
  containers: [{name: c, image: busybox, command: [httpd, -f, -p, "8080"], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 1}}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: hosted}, spec: {selector: {app: hosted}, ports: [{port: 8080}]}}`

func checkSingleNodeHost(t *testing.T) {
	t.Parallel()
	// With Hostname and Unnamed, h.Name is the host name, and the agent gets no --name.
	h := e2e.NewHost(t, lab.Options{Name: "first", Switch: lab.NewSwitch(t), Hostname: true, Unnamed: true})
	// The LAN overlaps the default pod range 10.244.0.0/16, so the new cluster chooses 10.245.0.0/16.
	addInterface(t, h, "lan", "10.244.0.5/24")
	if stderr := mustUp(t, h); strings.Contains(stderr, "overlaps") {
		t.Errorf("a new node has not avoided its LAN: %s", stderr)
	}
	h.LoadImages("busybox")
	h.TroupeIn("---\n"+fmt.Sprintf(hostPods, "first"), "apply", "-f", "-")
	waitPodIn(t, h, "10.245.0.0/16")
	changeAddress(t, h, h)

	// The node keeps its name and its range, although the default range is free now.
	h.Down("--grace", "1s")
	h.Name = "second"
	h.Exec("ip", "addr", "flush", "dev", "lan")
	h.Exec("ip", "route", "add", "10.245.7.0/24", "dev", "lan", "table", "52")
	stderr := mustUp(t, h)
	if nodes := h.Troupe("get", "nodes", "-o", "name"); nodes != "node/first\n" {
		t.Errorf("nodes after a change of the host name: %q", nodes)
	}
	advice := regexp.MustCompile(`route to 10.245.7.0/24 on lan overlaps the pod range 10.245.0.0/16.*"troupe down" and start the agent with --pod-cidr (\S+)`).FindStringSubmatch(stderr)
	if advice == nil {
		t.Fatalf("no advice about the route: %s", stderr)
	}
	h.Down("--grace", "1s")
	if stderr := mustUp(t, h, "--pod-cidr", advice[1]); strings.Contains(stderr, "overlaps") {
		t.Errorf("after following the advice: %s", stderr)
	}
	waitPodIn(t, h, advice[1])
}

// checkJoiningHost joins a node whose VPN overlaps the cluster's Service range. It cannot choose another range, so it
// must warn.
func checkJoiningHost(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t, "--cluster", "c", "--service-cidr", "10.50.0.0/16")
	c.Settings = lab.SlowFailureDetection
	c.Start(1, 0) // one server and no workers
	server := c.Hosts[0]
	h := e2e.NewHost(t, lab.Options{Name: "first", Switch: c.Net, Hostname: true, Unnamed: true})
	addInterface(t, h, "vpn", "198.51.100.1/24")
	h.Exec("ip", "route", "add", "10.50.7.0/24", "dev", "vpn")
	token := strings.TrimSpace(server.Troupe("token", "create", "--role", "node"))
	if stderr := mustUp(t, h, "--join", token); !strings.Contains(stderr, "route to 10.50.7.0/24 on vpn overlaps the Service range 10.50.0.0/16") {
		t.Errorf("the conflict is not reported: %s", stderr)
	}
	waitNodeEvent(t, server, "AddressRangeConflict", "10.50.7.0/24")

	h.End()
	h.Name = "second"
	if out, stderr, code := h.TryUp(); code != 0 || !strings.Contains(out, "node first is Ready") {
		t.Fatalf("after a change of the host name: exit code %d: %s%s", code, out, stderr)
	}
	h.LoadImages("busybox")
	server.TroupeIn("---\n"+fmt.Sprintf(hostPods, "first"), "apply", "-f", "-")
	waitPodIn(t, server, "10.244.0.0/16")
	changeAddress(t, h, server)
	server.Troupe("exec", "plain", "--", "true")
}

func checkUnfitHost(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	// The command and its agent run in a mount namespace without the controller, and with a CNI plugin.
	h := e2e.NewHost(t, lab.Options{Programs: t.TempDir()})
	script := `#!/bin/sh
exec unshare --mount --propagation private sh -ec '
mount -t tmpfs tmpfs /opt
mkdir -p /opt/cni/bin
touch /opt/cni/bin/calico
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
	echo cpu pids >/opt/controllers
	mount --bind /opt/controllers /sys/fs/cgroup/cgroup.controllers
else
	umount /sys/fs/cgroup/memory
fi
exec "$0" "$@"' ` + filepath.Join(root, "bin", "troupe") + ` "$@"
`
	if err := os.WriteFile(filepath.Join(h.Options.Programs, "troupe"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	_, stderr, code := h.TryUp()
	h.Options.Programs = ""
	if code != 1 || !regexp.MustCompile(`is not Ready: .*without memory.*cgroup_enable=memory`).MatchString(stderr) {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	if why := h.Troupe("get", "node", h.Name, "-o", `jsonpath={.status.conditions[?(@.type=="Ready")]}`); !strings.Contains(why, `"False"`) || !strings.Contains(why, "cgroup_enable=memory") {
		t.Errorf("the Ready condition is %s", why)
	}
	waitNodeEvent(t, h, "CNIPluginIgnored", "/opt/cni/bin/calico")
}

// mustUp starts the agent, and returns the command's standard error.
func mustUp(t *testing.T, h *lab.Host, flags ...string) string {
	t.Helper()
	out, stderr, code := h.TryUp(flags...)
	if code != 0 {
		t.Fatalf("troupe up %v: exit code %d: %s%s", flags, code, out, stderr)
	}
	return stderr
}

func addInterface(t *testing.T, h *lab.Host, name, address string) {
	t.Helper()
	h.Exec("ip", "link", "add", name, "up", "type", "bridge")
	t.Cleanup(func() { h.Exec("ip", "link", "del", name) })
	h.Exec("ip", "addr", "add", address, "dev", name)
}

func waitPodIn(t *testing.T, h *lab.Host, cidr string) {
	t.Helper()
	e2e.WaitPod(t, h, "plain", "is Ready in "+cidr, func(p *corev1.Pod) bool {
		ip, _ := netip.ParseAddr(p.Status.PodIP)
		return e2e.IsReady(p) && netip.MustParsePrefix(cidr).Contains(ip)
	})
}

// changeAddress gives h a new address, and waits until the API at server shows it everywhere.
func changeAddress(t *testing.T, h, server *lab.Host) {
	t.Helper()
	const next = "192.168.77.100" // unused, in the subnet of the lab's switch
	before := e2e.WaitPod(t, server, "hosted", "is Ready", e2e.IsReady)
	h.Exec("ip", "addr", "del", h.Addr.String()+"/24", "dev", "eth0")
	h.Exec("ip", "addr", "add", next+"/24", "dev", "eth0")
	h.Addr = netip.MustParseAddr(next)
	e2e.WaitPod(t, server, "plain", "has the new hostIP", func(p *corev1.Pod) bool { return p.Status.HostIP == next })
	after := e2e.WaitPod(t, server, "hosted", "is Ready at the new address", func(p *corev1.Pod) bool { return p.Status.PodIP == next && e2e.IsReady(p) })
	if e2e.ContainerID(after) != e2e.ContainerID(before) {
		t.Error("the container was restarted")
	}
	lab.Eventually(t, e2e.Timeout, "the endpoints have the new address", func() error {
		slice := server.Troupe("get", "endpointslices", "-l", "kubernetes.io/service-name=hosted", "-o", "jsonpath={..addresses[*]}")
		if endpoints := server.Troupe("get", "endpoints", "hosted", "-o", "jsonpath={..addresses[*].ip}"); slice != next || endpoints != next {
			return fmt.Errorf("the EndpointSlice has %q, and the Endpoints have %q", slice, endpoints)
		}
		return nil
	})
}

func waitNodeEvent(t *testing.T, h *lab.Host, reason, text string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "the node has an event "+reason, func() error {
		if got := h.Troupe("get", "events", "--field-selector", "reason="+reason); !strings.Contains(got, text) {
			return fmt.Errorf("no %q in %q", text, got)
		}
		return nil
	})
}
