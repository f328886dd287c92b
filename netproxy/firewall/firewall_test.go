//go:build integration

package firewall_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/suite"
)

// passage is the traffic that the host's firewalls must allow. Admit adds the allow rules for it.
var passage = netproxy.Passage{
	Pods: netip.MustParsePrefix("10.99.0.0/16"), Pods6: netip.MustParsePrefix("fd99::/56"),
	DNS: netip.MustParseAddr("10.98.0.10"), Ingress: []uint16{443}, Kubelet: 10250,
}

// testNode is a host with one pod and an external host on its link, each in a network namespace. The host is 192.0.2.1
// and listens on the ports 22, 53 and 443. The pod, 10.99.0.5, and the external host, 192.0.2.2, listen on port 80.
type testNode struct {
	t                   *testing.T
	host, pod, external netns.NsHandle
}

func namespacePath(ns netns.NsHandle) string {
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(ns))
}

// sh runs a script in a namespace and returns what it printed.
func sh(t *testing.T, ns netns.NsHandle, script string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "nsenter", "--net="+namespacePath(ns), "--", "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func newTestNode(t *testing.T) *testNode {
	m := &testNode{t: t, host: suite.NewNS(t), pod: suite.NewNS(t), external: suite.NewNS(t)}
	sh(t, m.host, fmt.Sprintf(`
		ip link set lo up; ip addr add 10.98.0.10/32 dev lo; ip addr add 10.99.0.1/32 dev lo
		echo 1 >/proc/sys/net/ipv4/ip_forward
		ip link add trp1 type veth peer name eth0 netns %s
		ip link add eth0 type veth peer name eth0 netns %s
		ip link set trp1 up; ip link set eth0 up
		ip addr add 192.0.2.1/24 dev eth0; ip route add 10.99.0.5 dev trp1 src 10.99.0.1
		echo 1 >/proc/sys/net/ipv4/conf/trp1/proxy_arp`, namespacePath(m.pod), namespacePath(m.external)))
	sh(t, m.pod, "ip link set lo up; ip link set eth0 up; ip addr add 10.99.0.5/32 dev eth0; ip route add 192.0.2.1 dev eth0; ip route add default via 192.0.2.1 dev eth0")
	sh(t, m.external, "ip link set lo up; ip link set eth0 up; ip addr add 192.0.2.2/24 dev eth0; ip route add 10.99.0.0/16 via 192.0.2.1")
	sh(t, m.host, "ip addr add 2001:db8::1/64 dev eth0 nodad")
	sh(t, m.external, "ip addr add 2001:db8::2/64 dev eth0 nodad")
	sh(t, m.host, `echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
		ip addr add fd99::1/64 dev trp1 nodad`)
	sh(t, m.pod, "ip addr add fd99::5/64 dev eth0 nodad; ip route add default via fd99::1")
	sh(t, m.external, "ip route add fd99::/56 via 2001:db8::1")
	for _, at := range []struct {
		ns   netns.NsHandle
		port string
	}{{m.host, ":53"}, {m.host, ":22"}, {m.host, ":443"}, {m.pod, ":80"}, {m.external, ":80"}} {
		var l net.Listener
		err := inNamespace(at.ns, func() (err error) { l, err = net.Listen("tcp", at.port); return err })
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
	}
	// Static neighbours, so that the firewalls need no rules for neighbour discovery.
	const mac = "ip -brief link show eth0 | awk '{print $3}'"
	sh(t, m.host, "ip neigh replace 2001:db8::2 dev eth0 lladdr "+sh(t, m.external, mac))
	sh(t, m.external, "ip neigh replace 2001:db8::1 dev eth0 lladdr "+sh(t, m.host, mac))
	sh(t, m.host, "ip neigh replace fd99::5 dev trp1 lladdr "+sh(t, m.pod, mac))
	sh(t, m.pod, "ip neigh replace fd99::1 dev eth0 lladdr "+sh(t, m.host, strings.Replace(mac, "eth0", "trp1", 1)))
	return m
}

// inNamespace runs f on a thread in a namespace.
func inNamespace(ns netns.NsHandle, f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		err := netns.Set(ns)
		if err == nil {
			err = f()
		}
		done <- err
	}()
	return <-done
}

// reaches returns an error unless a TCP connection succeeds. It waits only briefly on a path that should be blocked.
func reaches(from netns.NsHandle, to string, wantOpen bool) error {
	timeout := 300 * time.Millisecond
	if wantOpen {
		timeout = 10 * time.Second
	}
	return inNamespace(from, func() error {
		c, err := net.DialTimeout("tcp", to, timeout)
		if err == nil {
			c.Close()
		}
		return err
	})
}

// tryRequiredPaths attempts each connection that the allow rules must permit.
func (m *testNode) tryRequiredPaths(wantOpen bool) map[string]error {
	return map[string]error{
		"from the pod to the outside":         reaches(m.pod, "192.0.2.2:80", wantOpen),
		"from the pod to the DNS":             reaches(m.pod, "10.98.0.10:53", wantOpen),
		"from the host to the pod":            reaches(m.host, "10.99.0.5:80", wantOpen),
		"from the outside to the ingress":     reaches(m.external, "192.0.2.1:443", wantOpen),
		"from the pod to the outside by IPv6": reaches(m.pod, "[2001:db8::2]:80", wantOpen),
		"from the host to the pod by IPv6":    reaches(m.host, "[fd99::5]:80", wantOpen),
		"to the ingress by IPv6":              reaches(m.external, "[2001:db8::1]:443", wantOpen),
	}
}

// admit adds the allow rules. In the result, Made lists the firewalls that got new rules, and Left those that could not
// be changed.
func (m *testNode) admit(f *firewall.Firewalls) netproxy.Admission {
	m.t.Helper()
	done, err := f.Admit(m.t.Context(), passage)
	if err != nil || len(done.Left) > 0 {
		m.t.Fatalf("Admit: error %v, firewalls still blocking: %v", err, done.Left)
	}
	return done
}

// hostFirewall is a firewall that another program manages.
type hostFirewall struct {
	load, reload, show string // shell scripts
	trusts             bool   // it allows either all traffic from pods or none
}

const docker = `
	%[1]s -N DOCKER-USER; %[1]s -N DOCKER; %[1]s -A DOCKER-USER -j RETURN
	%[1]s -A FORWARD -j DOCKER-USER; %[1]s -A FORWARD -o docker0 -j DOCKER; %[1]s -A FORWARD -i docker0 ! -o docker0 -j ACCEPT
	%[1]s -P FORWARD DROP; %[1]s -P INPUT DROP; %[1]s -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -m comment --comment "what is known" -j ACCEPT`

const ruleset = `nft -f - <<'END'
table inet filter {
	chain refuse { log prefix "refused: "; reject; }
	chain input { type filter hook input priority 0; policy drop; ct state vmap { established : accept, related : accept, invalid : drop }; iifname lo accept; }
	chain forward { type filter hook forward priority 0; ct state established,related accept; ip daddr 203.0.113.0/24 drop; jump refuse; }
	chain output { type filter hook output priority 0; policy drop; ct state established,related accept; oifname lo accept; }
}
END`

// dockerFirewall is Docker's rules for IPv4 and IPv6 in one of the backends of iptables.
func dockerFirewall(backend string) hostFirewall {
	both := func(script string) string {
		return fmt.Sprintf(script, "iptables-"+backend) + "\n" + fmt.Sprintf(script, "ip6tables-"+backend)
	}
	return hostFirewall{load: both(docker), reload: both("%[1]s -F; %[1]s -X;" + docker), show: both("%s -S")}
}

const ip6Table = `
nft 'add table ip6 six; add chain ip6 six input { type filter hook input priority 0; policy drop; }'`

var hostFirewalls = map[string]hostFirewall{
	"Docker's by iptables-nft":    dockerFirewall("nft"),
	"Docker's by iptables-legacy": dockerFirewall("legacy"),
	"a ruleset of nftables":       {load: ruleset + ip6Table, reload: "nft flush ruleset; " + ruleset + ip6Table, show: "nft -s list ruleset"},
	"ufw": {
		// The test runs it on a private copy of the host's /etc/ufw.
		load: "ufw --force enable", reload: "ufw reload", show: "{ iptables -S; ip6tables -S | grep -v ufw6-user-limit; } | grep -v '^-N'", // ufw fills those chains only on reload
	},
	"firewalld": {
		load: "firewall-cmd --state", reload: "firewall-cmd --reload", show: "firewall-cmd --zone=trusted --list-all; firewall-cmd --list-rich-rules", trusts: true,
	},
}

// privateUFWConfig lets ufw work on a copy of its files.
func privateUFWConfig(t *testing.T) string {
	dir := t.TempDir()
	if out, err := exec.Command("cp", "-a", "/etc/ufw", filepath.Join(dir, "ufw")).CombinedOutput(); err != nil {
		t.Fatalf("copy ufw's configuration: %v: %s", err, out)
	}
	return "mount --bind " + dir + "/ufw /etc/ufw; "
}

// Each real firewall starts out blocking pod traffic. Admit must open the required paths and no others, also after the
// firewall is reloaded. Remove must restore the original rules.
func TestAllowRulesInHostFirewalls(t *testing.T) {
	for name, w := range hostFirewalls {
		t.Run(name, func(t *testing.T) {
			m := newTestNode(t)
			run := func(script string) string { return sh(t, m.host, script) }
			switch name {
			case "ufw":
				own := privateUFWConfig(t)
				defer sh(t, m.host, "nft flush ruleset") // nft cannot load a saved copy of ufw's own rules
				run = func(script string) string {
					return sh(t, m.host, "exec unshare --mount sh -ec '"+own+script+"'")
				}
			case "firewalld":
				startFirewalld(t, m.host)
			}
			run(w.load)
			before := run(w.show)
			for path, err := range m.tryRequiredPaths(false) {
				if err == nil && strings.HasPrefix(path, "from the pod to the outside") {
					t.Fatalf("%s is open before Admit, want it blocked", path)
				}
			}
			f := firewall.New(int(m.host))
			changed := make(chan struct{}, 1)
			stop, err := f.Watch(func() {
				select {
				case changed <- struct{}{}:
				default:
				}
			})
			if err != nil {
				t.Fatal(err)
			}
			defer stop()
			check := func(when string) {
				t.Helper()
				for path, err := range m.tryRequiredPaths(true) {
					if err != nil {
						t.Errorf("%s, %s: %v\n%s", when, path, err, run(w.show))
					}
				}
				for _, pod := range []string{"10.99.0.5:80", "[fd99::5]:80"} {
					if err := reaches(m.external, pod, false); err == nil {
						t.Errorf("%s, an external host reaches the pod at %s", when, pod)
					}
				}
				if err := reaches(m.external, "[2001:db8::1]:53", false); err == nil {
					t.Errorf("%s, another port is open for IPv6", when)
				}
				for _, host := range []string{"192.0.2.1:22", "[2001:db8::1]:22"} {
					if err := reaches(m.pod, host, false); err == nil && !w.trusts {
						t.Errorf("%s, the pod reaches the blocked port %s", when, host)
					}
				}
			}
			ipv4 := passage // the cluster turns IPv6 on later
			ipv4.Pods6 = netip.Prefix{}
			if _, err := f.Admit(t.Context(), ipv4); err != nil || reaches(m.pod, "[2001:db8::2]:80", false) == nil {
				t.Errorf("Admit for an IPv4 cluster: error %v; want none, and IPv6 still blocked", err)
			}
			mute := m.admit(f).Mute // the firewall sends no change notifications
			check("at first")
			if name != "ufw" {
				suite.CheckSavedRuleset(t, m.host)
			}
			if again := m.admit(f); len(again.Made) > 0 {
				t.Errorf("the second Admit added rules again: %v", again.Made)
			}
			// Look is a dry run of Admit.
			if seen, err := f.Look(t.Context(), netproxy.Passage{Pods: passage.Pods, Pods6: passage.Pods6, DNS: passage.DNS}); err != nil || len(seen.Made) > 0 {
				t.Errorf("a check that does not know the ingress's ports misses rules in %v: %v", seen.Made, err)
			}
			for len(changed) > 0 {
				<-changed
			}
			run(w.reload)
			if !mute {
				<-changed
			}
			if done := m.admit(f); len(done.Made) == 0 && !strings.Contains(run(w.show), "troupe-") {
				t.Error("Admit added no rules after the firewall was reloaded")
			}
			check("after a reload")
			if err := f.Remove(t.Context(), passage.Pods, passage.Pods6); err != nil {
				t.Error(err)
			}
			if after := run(w.show); sorted(after) != sorted(before) {
				t.Errorf("Remove did not restore the rules; before:\n%s\nafter:\n%s", before, after)
			}
		})
	}
}

// The external host reaches the pod only while its address is listed as a node's.
func TestOtherNodesReachPods(t *testing.T) {
	cluster := passage
	for i := range 1000 { // more rules than a default netlink buffer holds
		cluster.Nodes = append(cluster.Nodes, netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}))
	}
	cluster.Nodes = append(cluster.Nodes, netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("2001:db8::2"))
	for _, backend := range []string{"nft", "legacy"} {
		m := newTestNode(t)
		sh(t, m.host, dockerFirewall(backend).load)
		for _, p := range []netproxy.Passage{cluster, passage} {
			if done, err := firewall.New(int(m.host)).Admit(t.Context(), p); err != nil || len(done.Left) > 0 {
				t.Fatalf("iptables-%s: Admit: error %v, firewalls still blocking: %v", backend, err, done.Left)
			}
			for _, pod := range []string{"10.99.0.5:80", "[fd99::5]:80"} {
				isNode := len(p.Nodes) > 0
				if err := reaches(m.external, pod, isNode); (err == nil) != isNode {
					t.Errorf("iptables-%s, the client is a node: %t; connection to %s: %v", backend, isNode, pod, err)
				}
			}
		}
	}
}

// Tables left by an uninstalled firewall must not prevent the removal of an agent.
func TestRemoveSucceedsWithoutFirewallPrograms(t *testing.T) {
	host := suite.NewNS(t)
	sh(t, host, "iptables-legacy -S; ip6tables-legacy -S; nft add table inet firewalld")
	t.Setenv("PATH", t.TempDir())
	if err := firewall.New(int(host)).Remove(t.Context(), passage.Pods); err != nil {
		t.Error(err)
	}
}

// sorted sorts the lines of text, because firewalls list their chains in no fixed order.
func sorted(text string) string {
	lines := strings.Split(text, "\n")
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

const bus = `<busconfig><type>system</type><listen>unix:path=%s</listen><auth>EXTERNAL</auth>
<policy context="default"><allow send_destination="*" eavesdrop="true"/><allow eavesdrop="true"/><allow own="*"/></policy></busconfig>`

// findFirewalld adds the firewalld that make has unpacked to the PATH, after any installed one. It
// returns the directory of the default configuration.
func findFirewalld(t *testing.T) string {
	t.Helper()
	usr, err := filepath.Abs("../../bin/firewalld/usr")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", os.Getenv("PATH")+":"+usr+"/sbin:"+usr+"/bin")
	program, err := exec.LookPath("firewalld")
	if err != nil {
		t.Fatalf(`%v: run "make firewalld"`, err)
	}
	return filepath.Join(program, "../../lib/firewalld")
}

// startFirewalld runs firewalld in a namespace until the test ends, with a private D-Bus.
func startFirewalld(t *testing.T, ns netns.NsHandle) {
	dir, err := os.MkdirTemp("", "bus") // short enough for a socket path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket, config := filepath.Join(dir, "bus"), filepath.Join(dir, "config")
	if err := os.WriteFile(config, fmt.Appendf(nil, bus, socket), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+socket)
	start := func(arg ...string) {
		c := exec.Command("nsenter", append([]string{"--net=" + namespacePath(ns), "--"}, arg...)...)
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = c.Process.Kill()
			_ = c.Wait()
		})
	}
	until := func(what string, f func() error) {
		t.Helper()
		for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(50 * time.Millisecond) {
			err := f()
			if err == nil {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: %v", what, err)
			}
		}
	}
	start("dbus-daemon", "--config-file="+config, "--nofork")
	until("the bus", func() error { _, err := os.Stat(socket); return err })
	start("firewalld", "--nofork", "--nopid", "--default-config", findFirewalld(t), "--system-config", dir, "--log-file", filepath.Join(dir, "log"))
	until("firewalld", func() error { return exec.Command("timeout", "5", "firewall-cmd", "--state").Run() })
}
