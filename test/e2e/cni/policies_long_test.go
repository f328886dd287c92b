//go:build integration && long

package cni_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const policyForFriends = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchExpressions: [{key: app, operator: In, values: [web, late]}]}
  ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]
`

// startWithPolicyPods starts a node whose pod network is one plugin, with the pods web, friend and stranger. Each pod
// has the label app=NAME and serves HTTP on port 8080.
func startWithPolicyPods(t *testing.T, plugin string, flags ...string) (h *lab.Host, pods map[string]*corev1.Pod) {
	dir := t.TempDir()
	config := fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "pods", "plugins": [{%s,
		"ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}], "dataDir": %q}}]}`, plugin, t.TempDir())
	if err := os.WriteFile(filepath.Join(dir, "10-pods.conflist"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	h = e2e.StartWith(t, lab.Options{
		Switch: lab.NewSwitch(t), Containerd: lab.StartContainerd(t),
		Flags: append([]string{"--pod-network", "cni", "--pod-cidr", "10.244.0.0/16", "--cni-conf-dir", dir, "--cni-bin-dir", "/usr/lib/cni"}, flags...),
	}, "troupe-test")
	pods = map[string]*corev1.Pod{}
	for _, name := range []string{"web", "friend", "stranger"} {
		h.TroupeIn(e2e.ShellPodManifest(name, "true", ""), "apply", "-f", "-")
		pods[name] = e2e.WaitPod(t, h, name, "is ready", e2e.IsReady)
	}
	return h, pods
}

func TestNetworkPoliciesWorkWithPlugins(t *testing.T) {
	t.Parallel()
	for name, plugin := range map[string]string{"bridge": `"type": "bridge", "isGateway": true`, "ptp": `"type": "ptp"`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, pods := startWithPolicyPods(t, plugin)
			if name == "bridge" {
				t.Cleanup(func() { h.Exec("ip", "link", "delete", "cni0") }) // the plugin never removes its bridge
			}
			connect := func(client string) error {
				return h.InPod(pods[client].UID)(func() error {
					conn, err := net.DialTimeout("tcp", pods["web"].Status.PodIP+":8080", time.Second)
					if err == nil {
						conn.Close()
					}
					return err
				})
			}
			lab.Eventually(t, e2e.Timeout, "the stranger connects", func() error { return connect("stranger") })
			if _, warnings, code := h.TryTroupe(policyForFriends, "apply", "-f", "-"); code != 0 || warnings != "" {
				t.Fatal(warnings)
			}
			lab.Eventually(t, e2e.Timeout, "only the friend connects", func() error {
				if err := connect("stranger"); !os.IsTimeout(err) {
					return fmt.Errorf("the stranger: %v", err)
				}
				return connect("friend")
			})
			// A new pod that the policy selects must start. Its own node can always reach it, as in Kubernetes.
			h.TroupeIn(e2e.ShellPodManifest("late", "true", ""), "apply", "-f", "-")
			e2e.WaitHTTP(t, h, "http://"+e2e.WaitPod(t, h, "late", "is ready", e2e.IsReady).Status.PodIP+":8080/")
		})
	}
}

// Troupe enforces policies in the host's packet filter, which macvlan bypasses. A new pod that a policy selects
// must then stay Pending instead of running unprotected, and a running pod keeps running.
func TestAPolicyThatCannotBeEnforcedIsReported(t *testing.T) {
	t.Parallel()
	const problem = "pod interfaces of type macvlan bypass the host's packet filter"
	h, _ := startWithPolicyPods(t, `"type": "macvlan", "master": "eth0"`)
	shows := func(stdin string, args ...string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprint(args, " shows the problem"), func() error {
			if out, stderr, _ := h.TryTroupe(stdin, args...); !strings.Contains(strings.Join(strings.Fields(out+stderr), " "), problem) {
				return errors.New(out + stderr)
			}
			return nil
		})
	}
	shows(policyForFriends, "create", "--dry-run=server", "-f", "-")
	h.TroupeIn(policyForFriends+e2e.ShellPodManifest("late", "true", ""), "apply", "-f", "-")
	shows("", "why", "networkpolicy", "web")
	shows("", "why", "pod", "late")
	shows("", "why", "-A")
	shows("", "get", "events", "--field-selector", "reason=NetworkPolicyNotEnforced")
	if late, web := e2e.Pod(t, h, "late"), e2e.Pod(t, h, "web"); late.Status.Phase != corev1.PodPending || !e2e.IsReady(web) {
		t.Errorf("the new pod is %s, and the running one %s", e2e.ContainerStates(late), e2e.ContainerStates(web))
	}
}

// With --network-policies=false, the plugin's rules must see cluster DNS at port 53, not at the server's real
// port, unless standard-dns-port is off. Troupe still drops forged source addresses, except in exempt namespaces.
func TestAPluginThatEnforcesPoliciesItself(t *testing.T) {
	t.Parallel()
	h, pods := startWithPolicyPods(t, `"type": "bridge", "isGateway": true`, "--network-policies=false", "--service-cidr", "10.96.0.0/16")
	t.Cleanup(func() { h.Exec("ip", "link", "delete", "cni0") }) // the plugin never removes its bridge
	inPod := h.InPod(pods["stranger"].UID)

	// Like Calico's, this egress policy is at the input hook.
	h.Exec("nft", "table ip plugin { chain egress { type filter hook input priority 0; iifname cni0 udp dport != 53 drop; }; }")
	t.Cleanup(func() { h.Exec("nft", "delete table ip plugin") })
	expectDNS := func(want bool) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprint("DNS works is ", want), func() error {
			err := inPod(func() error {
				_, err := dns.Exchange(new(dns.Msg).SetQuestion("kubernetes.default.svc.cluster.local.", dns.TypeA), "10.96.0.10:53")
				return err
			})
			if (err == nil) != want {
				return fmt.Errorf("got the error %v", err)
			}
			return nil
		})
	}
	expectDNS(true)
	h.Troupe("annotate", "--overwrite", "namespace", "kube-system", "troupe.sh/standard-dns-port=false")
	expectDNS(false)

	const otherAddress = "10.244.0.99"
	if err := inPod(func() error { return exec.Command("ip", "addr", "add", otherAddress+"/24", "dev", "eth0").Run() }); err != nil {
		t.Fatal(err)
	}
	connectFrom := func(source string) error {
		return inPod(func() error {
			dialer := net.Dialer{Timeout: time.Second, LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
			conn, err := dialer.Dial("tcp", pods["web"].Status.PodIP+":8080")
			if err == nil {
				conn.Close()
			}
			return err
		})
	}
	lab.Eventually(t, e2e.Timeout, "the pod connects from its own address", func() error { return connectFrom(pods["stranger"].Status.PodIP) })
	if err := connectFrom(otherAddress); !os.IsTimeout(err) {
		t.Errorf("from another address: got %v, want a timeout", err)
	}
	h.Troupe("annotate", "namespace", "kube-system", "troupe.sh/source-check-exempt=default")
	lab.Eventually(t, e2e.Timeout, "the exempt pod connects from another address", func() error { return connectFrom(otherAddress) })
}
