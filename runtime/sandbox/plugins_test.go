//go:build integration

package sandbox_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cni"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
	"github.com/troupe-sh/troupe/test/lab"
)

// These tests run real CNI plugins on a node from podnetwork_test.go. n.write and n.read access files in its
// directory, n.reserved lists the addresses that host-local has allocated, and its cleanup fails the test on any leak.
// ptp and bandwidth configure the reference plugins of those names. ipv4Network has the pod CIDR 10.77.0.0/24, the
// Service range 10.96.0.0/16 and the DNS address 10.96.0.10. spec("a") is the pod default/a with the UID a. n.restart
// restarts the agent, and n.reopen does so without configuring the network. n.lan returns the macvlan network
// default/lan, on the link lan0.

// scripted is a chained plugin for faults. It logs its calls, runs the file COMMAND-POD if that exists,
// and otherwise passes its prevResult on through the reference plugin tuning.
const (
	scripted       = `{"type": "scripted", "dataDir": "$DIR/tuning"}`
	scriptedSource = `#!/bin/sh
cd "$(dirname "$0")/.."
pod=${CNI_ARGS##*UID=}
cat >"input-$pod"
env | grep ^CNI_ | sort >"env-$pod"
echo "$CNI_COMMAND $pod" >>calls
[ ! -e "$CNI_COMMAND-$pod" ] || . "./$CNI_COMMAND-$pod"
exec ` + referencePlugins + `/tuning <"input-$pod"
`
	// hang starts a child too, which must not outlive the plugin.
	hang = `sleep 600 & echo $! >child; wait`
)

func scriptedNode(t *testing.T, plugins ...string) *node {
	n := newNode(t, ipv4Network)
	n.write("bin/scripted", scriptedSource)
	n.usePlugins(plugins...)
	n.restart()
	return n
}

func (n *node) remove(name string) { must.Succeed(n.t, os.Remove(filepath.Join(n.dir, name))) }

func (n *node) expectRunError(spec container.SandboxSpec, message string) {
	n.t.Helper()
	if _, err := n.Run(n.t.Context(), spec, noLivePID); err == nil || !strings.Contains(err.Error(), message) || len(err.Error()) > 2000 {
		n.t.Fatalf("error %v, want %q", err, message)
	}
}

func (n *node) eventually(what string, done func() bool) {
	n.t.Helper()
	lab.Eventually(n.t, waitLimit, what, func() error {
		if done() {
			return nil
		}
		return fmt.Errorf("calls %q, files %v", n.read("calls"), n.leftovers())
	})
}

func (n *node) waitForHang() {
	n.eventually("the plugin hangs", func() bool { return strings.HasSuffix(n.read("child"), "\n") })
}

func (n *node) childExits() {
	n.eventually("the plugin's child is killed", func() bool {
		cmdline, _ := os.ReadFile("/proc/" + strings.TrimSpace(n.read("child")) + "/cmdline") // empty for a zombie
		return len(cmdline) == 0
	})
}

// Neither a restart nor a resize may call the plugin again, and DEL must get the same arguments after the configuration
// file is gone. The burst is the minimum, 128 KiB, in bits.
func TestPluginsGetTheArgumentsOfContainerd(t *testing.T) {
	n := scriptedNode(t, ptp, `{"type": "scripted", "dataDir": "$DIR/tuning", "capabilities": {
		"portMappings": true, "bandwidth": true, "dns": true, "cgroupPath": true, "io.kubernetes.cri.pod-annotations": true}}`)
	sp := spec("a")
	sp.Pod.Name = "web"
	sp.DNS = container.DNS{Servers: []string{"10.96.0.10"}, Searches: []string{"svc"}, Options: []string{"ndots:5"}}
	sp.HostPorts = []container.HostPort{{Protocol: "UDP", HostIP: netip.MustParseAddr("192.0.2.1"), HostPort: 53, ContainerPort: 5353}}
	sp.Annotations = map[string]string{"kubernetes.io/egress-bandwidth": "10M"}
	n.run(sp)
	id := regexp.MustCompile(`CNI_CONTAINERID=([0-9a-f]{64})\n`).FindStringSubmatch(n.read("env-a"))
	if id == nil {
		t.Fatalf("environment:\n%s", n.read("env-a"))
	}
	check := func(verb string) {
		want := fmt.Sprintf("CNI_ARGS=IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME=web;K8S_POD_INFRA_CONTAINER_ID=%[1]s;K8S_POD_UID=a\n"+
			"CNI_COMMAND=%s\nCNI_CONTAINERID=%[1]s\nCNI_IFNAME=eth0\nCNI_NETNS=%[3]s/netns/cni-a\nCNI_PATH=%[3]s/bin:%s\n", id[1], verb, n.dir, referencePlugins)
		if got := n.read("env-a"); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
		var got, wanted struct{ RuntimeConfig map[string]any }
		must.Succeed(t, json.Unmarshal([]byte(n.read("input-a")), &got))
		must.Succeed(t, json.Unmarshal(fmt.Appendf(nil, `{"runtimeConfig": {"cgroupPath": %q, "bandwidth": {"egressRate": 10000000, "egressBurst": 1048576},
			"dns": {"servers": ["10.96.0.10"], "searches": ["svc"], "options": ["ndots:5"]},
			"io.kubernetes.cri.pod-annotations": {"kubernetes.io/egress-bandwidth": "10M"},
			"portMappings": [{"hostPort": 53, "containerPort": 5353, "protocol": "udp", "hostIP": "192.0.2.1"}]}}`, n.Paths(sp).Cgroup), &wanted))
		if !reflect.DeepEqual(got, wanted) || !strings.Contains(n.read("input-a"), `"prevResult"`) {
			t.Errorf("%s: unexpected plugin input: %s", verb, n.read("input-a"))
		}
	}
	check("ADD")
	n.restart()
	sp.Resources.Memory = 1 << 30
	n.run(sp)
	n.remove("net.d/10-pods.conflist")
	n.reopen()
	must.Succeed(t, n.Remove(t.Context(), "a"))
	check("DEL")
	if calls := n.read("calls"); calls != "ADD a\nDEL a\n" {
		t.Errorf("calls %q; want one ADD and one DEL", calls)
	}
}

func TestNoPodNetworkWithoutAValidConfiguration(t *testing.T) {
	n := newNode(t, ipv4Network)
	n.config.CNI.ConfDir = n.dir + "/net.d"
	n.reopen()
	valid := n.confList("pods", ptp)
	for _, step := range []struct{ file, text, message string }{
		{"README", "", "no CNI configuration in " + n.config.CNI.ConfDir},
		{"20-b.conf", `{"cniVersion": "1.0.0", "name": "b", "type": "absent"}`, `the CNI plugin "absent" is not in`},
		{"10-a.conflist", valid[:40], "10-a.conflist: the JSON is incomplete"},
	} {
		n.write("net.d/"+step.file, step.text)
		if err := n.Configure(t.Context(), n.network); !errors.Is(err, container.ErrNotReady) || !strings.Contains(err.Error(), step.message) {
			t.Errorf("with %s: %v", step.file, err)
		}
		if _, err := n.Run(t.Context(), spec("a"), noLivePID); !errors.Is(err, container.ErrNoPodNetwork) {
			t.Errorf("a pod with %s: %v", step.file, err)
		}
	}
	host := spec("host")
	host.HostNetwork = true
	n.run(host)
	if addrs := command(t, "ip", "-4", "addr", "show", "lo"); !strings.Contains(addrs, "10.96.0.10") || strings.Contains(addrs+command(t, "ip", "route"), "10.77.") {
		t.Errorf("the host must have the DNS address, and nothing in the pod range: %s", addrs)
	}
	n.write("net.d/10-a.conflist", "\ufeff"+strings.ReplaceAll(valid, ", ", ",\r\n"))
	must.Succeed(t, n.Configure(t.Context(), n.network))
	n.addrs(n.run(spec("a")))
}

func TestServiceRoutesCanBeLeftToPlugins(t *testing.T) {
	n := startNode(t, ipv4Network, ptp)
	n.config.CNI.NoServiceRoutes = true
	n.restart()
	if got := command(t, "sh", "-c", "ip route; ip rule"); strings.Contains(got, "10.96.0.0") {
		t.Errorf("want no route or rule for the Service range, got:\n%s", got)
	}
}

func TestAFailedADDIsUndone(t *testing.T) {
	n := scriptedNode(t, ptp, scripted)
	for script, message := range map[string]string{
		`echo '{"code": 11, "msg": "no luck", "details": "try later"}'; exit 1`: "no luck; try later",
		`printf 'crashed\n\033\377' >&2; exit 3`:                                "exit status 3: crashed ?",
		`kill -SEGV $$`:                                                         "segmentation fault",
		`echo hello; exit`:                                                      `not a CNI result: "hello"`,
		`exit 0`:                                                                "not a CNI result",
		`echo '{"cniVersion": "9.9.9"}'; exit`:                                  "9.9.9",
		`echo '{"cniVersion": "0.4.0", "ips": [null]}'; exit`:                   "not a CNI result",
		`echo '{"ips": [{"interface": 7, "address": "10.0.0.2/8"}]}'; exit`:     "pods without IPv4 are not supported",
		`echo '{"ips": [{"address": "fd00::2/64"}]}'; exit`:                     "[fd00::2] for eth0, and pods without IPv4 are not supported: add an IPv4 range to " + n.dir + "/net.d/10-pods.conflist",
		`head -c 5000000 /dev/zero; exit`:                                       "more than 1 MiB",
		`nsenter --net=$CNI_NETNS ip link del eth0; echo '{"ips": [{"address": "10.0.0.2/8"}]}'; exit`: "the pod has no interface eth0",
	} {
		n.write("calls", "")
		n.write("ADD-a", script)
		n.expectRunError(spec("a"), message)
		if left := append(n.reserved(), n.glob("data/cni/*", "netns/*")...); n.read("calls") != "ADD a\nDEL a\n" || len(left) > 0 || n.onlySandbox().Ready {
			t.Errorf("%s: calls %q, left over %v", script, n.read("calls"), left)
		}
	}
	n.remove("ADD-a")
	n.addrs(n.run(spec("a")))
}

func TestAHangingPluginAffectsOnlyItsPod(t *testing.T) {
	n := scriptedNode(t, ptp, scripted)
	sp, other := spec("a"), spec("b")
	sp.UserNamespace, other.UserNamespace = true, true
	sp.HostPorts = []container.HostPort{{Protocol: "TCP", HostPort: 8080, ContainerPort: 80}}
	for verb, call := range []func(context.Context) error{
		func(ctx context.Context) error { _, err := n.Run(ctx, sp, noLivePID); return err },
		func(ctx context.Context) error { return n.Remove(ctx, "a") },
	} {
		file := []string{"ADD-a", "DEL-a"}[verb]
		n.write("child", "")
		n.write(file, hang)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- call(ctx) }()
		n.waitForHang()
		n.run(other)
		must.Succeed(t, n.Configure(t.Context(), n.network), n.Remove(t.Context(), "b"))
		if n.onlySandbox().Ready || len(done) > 0 {
			t.Errorf("%s: the other calls waited for the plugin, or its sandbox is ready", file)
		}
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v, want context.Canceled", file, err)
		}
		n.childExits()
		n.remove(file)
		n.run(sp)
	}
}

func TestAPluginTimesOut(t *testing.T) {
	n := scriptedNode(t, scripted)
	n.config.CNI.Timeout = time.Second
	n.restart()
	n.write("ADD-a", hang)
	n.write("DEL-a", "exit 0")
	n.expectRunError(spec("a"), `type="scripted" failed (add): no response within 1s`)
	n.config.CNI.Timeout = waitLimit
	n.restart()
	n.childExits()
	n.eventually("DEL", func() bool { n.onlySandbox(); return len(n.glob("data/cni/*")) == 0 })
}

func TestAFailingDELIsRetried(t *testing.T) {
	n := scriptedNode(t, ptp, scripted)
	n.run(spec("a"))
	n.write("DEL-a", "echo busy >&2; exit 1")
	for range 2 {
		if err := n.Remove(t.Context(), "a"); err == nil || !strings.Contains(err.Error(), "failed (delete): exit status 1: busy") || len(n.reserved()) != 1 || n.onlySandbox().Ready {
			t.Fatalf("%v, reserved %v; want the plugin's error, and the address kept", err, n.reserved())
		}
		n.restart()
	}

	// After a reboot, the failure does not keep the pod from starting, and the late DEL spares the new address.
	n.reboot()
	n.restart()
	sb := n.run(spec("a"))
	n.remove("DEL-a")
	n.restart()
	n.eventually("the old address is released", func() bool { return n.onlySandbox().Ready && len(n.reserved()) == 1 })
	if filepath.Base(n.reserved()[0]) != sb.Addr.String() || !strings.Contains(n.read("env-a"), "CNI_NETNS=\n") {
		t.Errorf("reserved %v for %v; last call:\n%s", n.reserved(), sb.Addr, n.read("env-a"))
	}
}

// macvlan rejects both ADD and DEL if its master does not exist.
func TestAWrongConfigurationBlocksNeitherItsCorrectionNorDeletion(t *testing.T) {
	n := startNode(t, ipv4Network, ptp)
	lan := n.lan(`{"type": "host-local", "dataDir": "$DIR/ipam", "subnet": "192.0.2.0/24", "rangeStart": "192.0.2.9"}`)
	sp := spec("a")
	sp.Attachments = []container.Attachment{lan}
	sp.Attachments[0].Config = strings.Replace(lan.Config, "lan0", "typo0", 1)
	for range 3 {
		n.expectRunError(sp, `network default/lan: plugin type="macvlan" failed (add): Link not found`)
	}
	if record := n.read("data/cni/a/attempts.json"); strings.Count(record, "ContainerID") != 1 || len(n.reserved()) > 0 {
		t.Errorf("reserved %v, record %s; want no address and one recorded attempt", n.reserved(), record)
	}
	sp.Attachments = []container.Attachment{lan}
	if sb := n.run(sp); len(sb.Attached) != 1 {
		t.Errorf("got %+v, want one attachment", sb)
	}
	must.Succeed(t, n.Remove(t.Context(), "a"))
	n.eventually("the retries end", func() bool {
		_ = cni.DetachAll(t.Context(), n.config.DataDir, n.config.Log) // one retry without the backoff
		return len(n.leftovers()) == 0
	})
}

func TestAFirstInterfaceThatBypassesTheHostHasAWarning(t *testing.T) {
	n := startNode(t, ipv4Network, ptp)
	if sb := n.run(spec("a")); sb.Warning != "" {
		t.Errorf("ptp: %s", sb.Warning)
	}
	n.write("net.d/05-lan.conflist", n.lan(`{"type": "host-local", "dataDir": "$DIR/ipam", "subnet": "192.0.2.0/24"}`).Config)
	if sb := n.run(spec("b")); sb.Addr != netip.MustParseAddr("192.0.2.2") || !strings.Contains(sb.Warning, "eth0 has the type macvlan") {
		t.Errorf("got %+v, want 192.0.2.2 and a macvlan warning", sb)
	}
	must.Succeed(t, n.Remove(t.Context(), "b"))
}

// DetachAll runs DEL for every pod. One pod's failure must not stop the others, and can be retried.
func TestDetachAll(t *testing.T) {
	n := scriptedNode(t, ptp, scripted)
	n.run(spec("a"))
	n.run(spec("b"))
	n.write("DEL-b", "exit 1")
	var failed cni.Unreleased
	if err := cni.DetachAll(t.Context(), n.config.DataDir, n.config.Log); !errors.As(err, &failed) || len(failed) != 1 || failed["default/"+spec("b").Pod.Name] == nil || len(n.reserved()) != 1 || len(n.glob("netns/*")) > 0 {
		t.Errorf("%v, left over %v; want only pod b unreleased", err, n.leftovers())
	}
	n.remove("DEL-b")
	must.Succeed(t, cni.DetachAll(t.Context(), n.config.DataDir, n.config.Log))
	if left := append(n.reserved(), n.glob("data/cni/*")...); len(left) > 0 {
		t.Errorf("left over %v", left)
	}
}

// The node's cleanup does the check: without a DEL, the address would stay reserved.
func TestALostSandboxRecordStillGetsItsDEL(t *testing.T) {
	n := startNode(t, ipv4Network, ptp)
	n.run(spec("a"))
	n.StopRepairs()
	must.Succeed(t, os.RemoveAll(n.dir+"/data/pods"), purge(n.config))
	n.reboot()
	must.Succeed(t, n.Remove(t.Context(), n.onlySandbox().ID))
}

func TestChainedPluginsChangeTheBuiltInInterface(t *testing.T) {
	n := newNode(t, ipv4Network)
	n.restart()
	n.run(spec("old"))
	n.config.CNI.Chain = n.dir + "/chain.conflist"
	n.reopen()
	if err := n.Configure(t.Context(), n.network); !errors.Is(err, container.ErrNoPodNetwork) || !strings.Contains(err.Error(), "chain.conflist: no such file") {
		t.Errorf("without the file: %v", err)
	}
	n.write("chain.conflist", n.confList("chain", bandwidth, `{"type": "tuning", "dataDir": "$DIR/tuning", "sysctl": {"net.core.somaxconn": "77"}}`))
	sp := spec("a")
	for _, rate := range []string{"fast", "1", "1e-999999999"} {
		sp.Annotations = map[string]string{"kubernetes.io/ingress-bandwidth": rate}
		n.expectRunError(sp, "annotation kubernetes.io/ingress-bandwidth is")
	}
	sp.Annotations = map[string]string{"kubernetes.io/ingress-bandwidth": "10M", "kubernetes.io/egress-bandwidth": "20M"}
	sb := n.run(sp)
	n.run(spec("old"))
	somaxconn := func(id string) string { return n.exec(id, "cat", "/proc/sys/net/core/somaxconn") }
	if qdiscs := command(t, "tc", "qdisc"); !strings.Contains(qdiscs, "rate 10Mbit") || !strings.Contains(qdiscs, "rate 20Mbit") || somaxconn("a") != "77\n" || somaxconn("old") == "77\n" {
		t.Errorf("somaxconn %q and %q, qdiscs:\n%s", somaxconn("a"), somaxconn("old"), qdiscs)
	}
	listen(t, n.Paths(sp), ":80", "a")
	n.expectResponse("", sb.Addr, 80, "a to ")
	must.Succeed(t, n.Remove(t.Context(), "a"))
	if qdiscs := command(t, "tc", "qdisc"); strings.Contains(qdiscs, "tbf") {
		t.Errorf("left over:\n%s", qdiscs)
	}
	n.write("chain.conflist", n.confList("chain", `{"type": "tuning", "dataDir": "$DIR/tuning", "mac": "02:00:00:00:00:01"}`))
	n.expectRunError(spec("b"), "changed the MAC address of eth0")
}

// A CNI daemon in a container has its own mount namespace, into which the pods' namespace mounts must propagate.
func TestADaemonSeesLaterNamespaces(t *testing.T) {
	n := startNode(t, ipv4Network, ptp)
	daemon := exec.Command("unshare", "--mount", "--propagation", "slave", "sh", "-c", `echo; read _; nsenter --net="$0" ip -4 addr show eth0`, n.dir+"/netns/cni-a")
	resume, err := daemon.StdinPipe()
	must.Succeed(t, err)
	output, err := daemon.StdoutPipe()
	must.Succeed(t, err, daemon.Start())
	_, err = output.Read(make([]byte, 1)) // it has its mount namespace
	must.Succeed(t, err)
	sb := n.run(spec("a"))
	resume.Close()
	text, _ := io.ReadAll(output)
	if err := daemon.Wait(); err != nil || !strings.Contains(string(text), sb.Addr.String()) {
		t.Errorf("the daemon does not see the pod's address: %v: %s", err, text)
	}
}

// agentVariable has the JSON of the Config of a process that stands in for the agent.
const agentVariable = "TROUPE_TEST_SANDBOX_AGENT"

// runAgent creates and removes sandboxes until it is killed.
func runAgent(configJSON string) error {
	c := bareConfig()
	if err := json.Unmarshal([]byte(configJSON), &c); err != nil {
		return err
	}
	ctx := context.Background()
	s, err := sandbox.Open(c)
	if err == nil {
		err = s.Configure(ctx, ipv4Network)
	}
	for deadline := time.Now().Add(waitLimit); err == nil && time.Now().Before(deadline); {
		if _, err = s.Run(ctx, spec("a"), noLivePID); err == nil {
			err = s.Remove(ctx, "a")
		}
	}
	return err
}

// killAgent runs an agent on the node's directories, and kills it when wait returns.
func (n *node) killAgent(wait func()) {
	n.t.Helper()
	text, err := json.Marshal(map[string]any{"RunDir": n.config.RunDir, "DataDir": n.config.DataDir, "CNI": n.config.CNI})
	must.Succeed(n.t, err)
	agent := exec.Command("/proc/self/exe")
	agent.Env, agent.Stderr = append(os.Environ(), agentVariable+"="+string(text)), os.Stderr
	must.Succeed(n.t, agent.Start())
	defer func() {
		_ = agent.Process.Kill()
		if _ = agent.Wait(); !agent.ProcessState.Sys().(syscall.WaitStatus).Signaled() {
			n.t.Fatalf("the agent failed: %v", agent.ProcessState)
		}
	}()
	wait()
}

func TestPluginsDieWithTheAgent(t *testing.T) {
	n := scriptedNode(t, ptp, scripted)
	n.write("ADD-a", hang)
	n.killAgent(n.waitForHang)
	n.childExits()
	n.remove("ADD-a")
	n.restart()
	if n.onlySandbox().Ready || len(n.reserved()) != 1 {
		t.Fatalf("%+v, reserved %v; want an unready sandbox with one address", n.onlySandbox(), n.reserved())
	}
	n.run(spec("a"))
	if calls := n.read("calls"); calls != "ADD a\nDEL a\nADD a\n" || len(n.reserved()) != 1 {
		t.Errorf("calls %q, reserved %v; want ADD, DEL, ADD and one address", calls, n.reserved())
	}
}

// The annotations are in bits per second. The burst is 0.1 s of traffic and at least 128 KiB, but never more than 200 s
// of traffic, which limits "1k". Each direction has one token bucket filter.
func TestTheBurstIsInProportionToTheRate(t *testing.T) {
	n := startNode(t, ipv4Network, ptp, bandwidth)
	for rate, want := range map[string]struct{ rate, burst float64 }{ // in bytes
		"1k": {125, 25_000}, "1M": {125e3, 128 << 10}, "100M": {12.5e6, 1.25e6}, "10G": {1.25e9, 125e6},
	} {
		sp := spec("a")
		sp.Annotations = map[string]string{"kubernetes.io/ingress-bandwidth": rate, "kubernetes.io/egress-bandwidth": rate}
		n.run(sp)
		qdiscs, err := netlink.QdiscList(nil)
		must.Succeed(t, err)
		found := 0
		for _, q := range qdiscs {
			if tbf, ok := q.(*netlink.Tbf); ok {
				found++
				burst := float64(tbf.Rate) * float64(tbf.Buffer) / netlink.TickInUsec() / 1e6
				if float64(tbf.Rate) != want.rate || math.Abs(burst/want.burst-1) > 0.01 {
					t.Errorf("%s: rate %d and burst %.0f, want %v", rate, tbf.Rate, burst, want)
				}
			}
		}
		if found != 2 {
			t.Errorf("%s: qdiscs %v", rate, qdiscs)
		}
		must.Succeed(t, n.Remove(t.Context(), "a"))
	}
}

func TestAPluginThatCannotStartIsExplained(t *testing.T) {
	n := scriptedNode(t, scripted)
	n.write("bin/scripted", strings.ReplaceAll(scriptedSource, "\n", "\r\n"))
	n.expectRunError(spec("a"), "Windows line endings")
	n.write("bin/scripted", "#!/absent/sh\n")
	n.expectRunError(spec("a"), "install the interpreter")
	n.write("bin/scripted", "#!/bin/sh\n")
	must.Succeed(t, cni.DetachAll(t.Context(), n.config.DataDir, n.config.Log))
	must.Succeed(t, os.Chmod(n.dir+"/bin/scripted", 0o644))
	n.expectRunError(spec("a"), "is not executable")
}

func TestAnAddressThatAPluginChoosesIsChecked(t *testing.T) {
	n := newNode(t, ipv4Network)
	n.config.CNI.CheckAttached = func(_ container.Pod, a container.Attached) error {
		if len(a.IPs) > 0 {
			return fmt.Errorf("%v is taken", a.IPs)
		}
		return nil
	}
	n.restart()
	sp := spec("a")
	sp.Attachments = []container.Attachment{n.lan(`{"type": "static", "addresses": [{"address": "192.0.2.50/24"}]}`)}
	n.expectRunError(sp, "[192.0.2.50] is taken")
	if addrs := n.exec("a", "ip", "addr"); strings.Contains(addrs, "192.0.2.50") {
		t.Errorf("the pod keeps the address:\n%s", addrs)
	}
	sp.Attachments[0].IPs = []string{"192.0.2.51/24"}
	n.expectRunError(sp, "[192.0.2.51] is taken") // without the plugin's address, so before it has run
}

func TestSysctlsAreSetOnceTheInterfacesExist(t *testing.T) {
	tuning := `{"type": "tuning", "dataDir": "$DIR/tuning", "sysctl": {"net.core.somaxconn": "99"}}`
	for name, plugins := range map[string][]string{"built-in": nil, "plugins": {ptp, tuning}} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, ipv4Network, plugins...)
			sp := spec("a")
			sp.Sysctls = map[string]string{"net.ipv4.conf.eth7.arp_notify": "1"}
			for range 2 { // a failed attempt must not leave a ready sandbox
				n.expectRunError(sp, "sysctl net.ipv4.conf.eth7.arp_notify")
			}
			sp.Sysctls = map[string]string{
				"net.ipv4.conf.eth0.arp_notify": "1", "net/core/somaxconn": "77", "kernel.domainname": "example.test", "kernel.msgmax": "4321",
				"net.ipv4.ip_local_port_range": "1000\t60000", // needs the default of ip_unprivileged_port_start first
			}
			n.run(sp)
			p := n.Paths(sp)
			for key, want := range sp.Sysctls {
				got := command(t, "nsenter", "--net="+p.Net, "--ipc="+p.IPC, "--uts="+p.UTS, "cat", "/proc/sys/"+strings.ReplaceAll(key, ".", "/"))
				if strings.TrimSpace(got) != want {
					t.Errorf("%s is %q, want %q", key, got, want)
				}
			}
		})
	}
}

func TestInterfacesInheritThePodsDefaultSysctls(t *testing.T) {
	for name, plugins := range map[string][]string{"built-in": nil, "plugins": {ptp}} {
		t.Run(name, func(t *testing.T) {
			n := startNode(t, ipv4Network, plugins...)
			sp := spec("a")
			sp.Sysctls = map[string]string{"net.ipv4.conf.default.arp_announce": "2", "net/ipv6/conf/default/hop_limit": "77"}
			n.run(sp)
			got := n.exec("a", "cat", "/proc/sys/net/ipv4/conf/eth0/arp_announce", "/proc/sys/net/ipv6/conf/eth0/hop_limit")
			if want := "2\n77"; strings.TrimSpace(got) != want {
				t.Errorf("eth0 has %q, want %q", got, want)
			}
		})
	}
}
