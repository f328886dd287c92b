//go:build integration

package sandbox_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// A sandbox is a pod's namespaces, IP address, cgroup and files. A pin is a bind mount that keeps one of its
// namespaces open without a process. The tests run in their own network namespace, which is "the host", at 10.77.0.1.
// Pods get addresses from 10.77.0.2 upwards. Opening a second Store on the same configuration simulates an agent
// restart.

func TestMain(m *testing.M) {
	if config := os.Getenv(agentVariable); config != "" {
		fmt.Fprintln(os.Stderr, runAgent(config))
		os.Exit(1)
	}
	os.Exit(suite.Isolate(m))
}

var cidr = netip.MustParsePrefix("10.77.0.0/24")

func config(t testing.TB) sandbox.Config {
	dir, c := t.TempDir(), bareConfig()
	c.RunDir, c.DataDir = filepath.Join(dir, "run"), filepath.Join(dir, "data")
	return c
}

func bareConfig() sandbox.Config {
	return sandbox.Config{CgroupParent: suite.CgroupParent(), HostPorts: nft.NewHostPorts(0), Log: slog.New(slog.DiscardHandler)}
}

func open(t testing.TB, c sandbox.Config) *sandbox.Store {
	t.Helper()
	s, err := sandbox.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	err = s.Configure(t.Context(), container.Network{
		PodCIDR: cidr, ClusterCIDR: netip.MustParsePrefix("10.77.0.0/16"), ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"),
		DNS: netip.MustParseAddr("10.96.0.10"),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		all, err := s.List()
		if err != nil {
			t.Error(err)
		}
		for _, sb := range all {
			if err := s.Remove(context.Background(), sb.ID); err != nil {
				t.Error(err)
			}
		}
		s.StopRepairs()
		if err := purge(c); err != nil {
			t.Error(err)
		}
	})
	return s
}

// purge undoes Configure and removes the parent cgroup.
func purge(c sandbox.Config) error {
	return errors.Join(sandbox.Teardown(), cgroup.Remove(c.CgroupParent))
}

// noLivePID tells Run that no process runs in the sandbox.
func noLivePID() uint32 { return 0 }

func run(t testing.TB, s *sandbox.Store, spec container.SandboxSpec) container.Sandbox {
	t.Helper()
	sb, err := s.Run(t.Context(), spec, noLivePID)
	if err != nil {
		t.Fatal(err)
	}
	return sb
}

func spec(id string) container.SandboxSpec {
	return container.SandboxSpec{ID: id, Pod: container.Pod{Namespace: "default", Name: id, UID: id}, Hostname: "host-" + id, QOS: "Burstable"}
}

// inSandbox runs f on a thread in the sandbox's namespaces.
func inSandbox(t testing.TB, p sandbox.Paths, f func() error) error {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends
		for path, flag := range map[string]int{p.Net: unix.CLONE_NEWNET, p.UTS: unix.CLONE_NEWUTS} {
			fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
			if err == nil {
				err = unix.Setns(fd, flag)
				unix.Close(fd)
			}
			if err != nil {
				done <- err
				return
			}
		}
		done <- f()
	}()
	return <-done
}

// listen starts serve inside a sandbox.
func listen(t testing.TB, p sandbox.Paths, addr, answer string) {
	t.Helper()
	var l net.Listener
	err := inSandbox(t, p, func() (err error) {
		l, err = net.Listen("tcp", addr)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	serve(t, l, answer)
}

// serve responds to each connection with "ANSWER to CLIENT-IP".
func serve(t testing.TB, l net.Listener, answer string) {
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			fmt.Fprintf(c, "%s to %s", answer, c.RemoteAddr().(*net.TCPAddr).IP)
			c.Close()
		}
	}()
}

func dial(addr string) (string, error) {
	c, err := net.DialTimeout("tcp", addr, 5*time.Second)
	if err != nil {
		return "", err
	}
	defer c.Close()
	raw, err := io.ReadAll(c)
	return string(raw), err
}

func TestPodsReachEachOtherAndTheHost(t *testing.T) {
	s := open(t, config(t))
	a, b := run(t, s, spec("a")), run(t, s, spec("b"))
	pa, pb := s.Paths(spec("a")), s.Paths(spec("b"))
	listen(t, pa, ":80", "a")
	listen(t, pb, ":80", "b")
	host, err := net.Listen("tcp4", "10.77.0.1:90")
	if err != nil {
		t.Fatal(err)
	}
	defer host.Close()
	go func() {
		for {
			c, err := host.Accept()
			if err != nil {
				return
			}
			fmt.Fprintf(c, "machine to %s", c.RemoteAddr().(*net.TCPAddr).IP)
			c.Close()
		}
	}()

	if got, err := dial(a.Addr.String() + ":80"); got != "a to 10.77.0.1" {
		t.Errorf("host → pod: %q, %v", got, err)
	}
	for _, c := range []struct{ who, to, want string }{
		{"pod → pod", b.Addr.String() + ":80", "b to " + a.Addr.String()},
		{"pod → itself", a.Addr.String() + ":80", "a to " + a.Addr.String()},
		{"pod → host", "10.77.0.1:90", "machine to " + a.Addr.String()},
		{"pod's loopback", "127.0.0.1:80", "a to 127.0.0.1"},
	} {
		var got string
		err := inSandbox(t, pa, func() (err error) { got, err = dial(c.to); return err })
		if err != nil || got != c.want {
			t.Errorf("%s: unexpected response %q, %v", c.who, got, err)
		}
	}
	// The kernel rate-limits ICMP errors to a pod: a small burst, then one per second.
	if _, err := dial("10.77.9.9:80"); !errors.Is(err, unix.EHOSTUNREACH) {
		t.Errorf("host → another node's pod without a route: %v, want EHOSTUNREACH", err)
	}
	for _, dead := range []string{"10.96.0.11:80", "10.77.0.200:80"} {
		if err := inSandbox(t, pa, func() error { _, err := dial(dead); return err }); !errors.Is(err, unix.EHOSTUNREACH) {
			t.Errorf("pod → %s: %v, want EHOSTUNREACH", dead, err)
		}
	}
	if _, err := dial("10.77.0.200:80"); !errors.Is(err, unix.EHOSTUNREACH) {
		t.Errorf("host → a pod that is not there: %v, want EHOSTUNREACH", err)
	}
	// The host needs a route to cluster IPs, so that the Service rules can translate them.
	service := net.ParseIP("10.96.0.11")
	if routes, err := netlink.RouteGetWithOptions(service, nil); err != nil || len(routes) != 1 || !routes[0].Src.Equal(net.ParseIP("10.77.0.1")) {
		t.Errorf("host → a service: routes %v, %v", routes, err)
	}
	var name string
	if err := inSandbox(t, pa, func() error {
		var u unix.Utsname
		err := unix.Uname(&u)
		name = unix.ByteSliceToString(u.Nodename[:])
		return err
	}); err != nil || name != "host-a" {
		t.Errorf("host name %q, %v", name, err)
	}
}

func TestFilesOfAPod(t *testing.T) {
	s := open(t, config(t))
	sp := spec("f")
	sp.Domain = "sub.default.svc.cluster.local"
	sp.DNS = container.DNS{Servers: []string{"10.96.0.10"}, Searches: []string{"x", "y"}, Options: []string{"ndots:5"}}
	sp.Hosts = []container.Host{{Addr: netip.MustParseAddr("1.2.3.4"), Names: []string{"foo", "bar"}}}
	sb := run(t, s, sp)
	p := s.Paths(sp)
	for path, want := range map[string]string{
		p.ResolvConf: "search x y\nnameserver 10.96.0.10\noptions ndots:5\n",
		p.Hostname:   "host-f\n",
		p.Hosts: "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n" +
			"fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n" +
			sb.Addr.String() + "\thost-f.sub.default.svc.cluster.local\thost-f\n" +
			"\n# Entries added by HostAliases.\n1.2.3.4\tfoo\tbar\n",
	} {
		if raw, err := os.ReadFile(path); err != nil || string(raw) != want {
			t.Errorf("%s is %q, %v", path, raw, err)
		}
	}
}

func TestRunTwiceAndAfterARestart(t *testing.T) {
	c := config(t)
	s := open(t, c)
	first := run(t, s, spec("a"))
	link, err := netlink.LinkByName(links(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	if again := run(t, s, spec("a")); !reflect.DeepEqual(again, first) {
		t.Errorf("run twice: %+v, then %+v", first, again)
	}
	other := open(t, c)
	if again := run(t, other, spec("a")); !reflect.DeepEqual(again, first) {
		t.Errorf("after a restart %+v, not %+v", again, first)
	}
	if same, err := netlink.LinkByName(links(t)[0]); err != nil || same.Attrs().Index != link.Attrs().Index {
		t.Errorf("the link was re-created: %v, %v", same, err)
	}
	if b := run(t, other, spec("b")); b.Addr == first.Addr {
		t.Errorf("two sandboxes have %v", b.Addr)
	}
}

func TestAnAddressOutsideThePodNetworkIsReplaced(t *testing.T) {
	c := config(t)
	s := open(t, c)
	idle, busy := run(t, s, spec("idle")), run(t, s, spec("busy"))
	later := netip.MustParsePrefix("10.77.9.0/24")
	if err := s.Configure(t.Context(), container.Network{PodCIDR: later, ClusterCIDR: netip.MustParsePrefix("10.77.0.0/16")}); err != nil {
		t.Fatal(err)
	}
	if again, err := s.Run(t.Context(), spec("busy"), func() uint32 { return uint32(os.Getpid()) }); err != nil || again.Addr != busy.Addr {
		t.Errorf("a sandbox with a process: %v, %v; want %v still", again.Addr, err, busy.Addr)
	}
	again := run(t, s, spec("idle"))
	if !later.Contains(again.Addr) || again.Addr == idle.Addr {
		t.Errorf("an idle sandbox: %v, want one of %v", again.Addr, later)
	}
	if all, err := s.List(); err != nil || len(all) != 2 || all[1].Addr != again.Addr || !all[1].Ready {
		t.Errorf("listed %+v, %v", all, err)
	}
	err := inSandbox(t, s.Paths(spec("idle")), func() error {
		link, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		addrs, err := netlink.AddrList(link, netlink.FAMILY_V4)
		if err == nil && (len(addrs) != 1 || addrs[0].IP.String() != again.Addr.String()) {
			err = fmt.Errorf("eth0 has %v", addrs)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// Pods and the host reach the cluster DNS at the same address.
func TestClusterDNSAddressIsReachable(t *testing.T) {
	c := config(t)
	s := open(t, c)
	p, err := net.ListenPacket("udp4", "10.96.0.10:5353")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	go func() {
		b := make([]byte, 100)
		for {
			n, from, err := p.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = p.WriteTo([]byte(string(b[:n])+" from "+from.(*net.UDPAddr).IP.String()), from)
		}
	}()
	query := func() error {
		c, err := net.Dial("udp4", "10.96.0.10:5353") // connected, so it accepts replies only from that address
		if err != nil {
			return err
		}
		defer c.Close()
		b := make([]byte, 100)
		for end := time.Now().Add(time.Minute); ; {
			if err := c.SetDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
				return err
			}
			if _, err := c.Write([]byte("hello")); err != nil {
				return err
			}
			n, err := c.Read(b)
			if errors.Is(err, os.ErrDeadlineExceeded) && time.Now().Before(end) {
				continue // a new link may drop the first packets
			}
			if err == nil && !strings.HasPrefix(string(b[:n]), "hello from 10.") {
				err = fmt.Errorf("answered %q", b[:n])
			}
			return err
		}
	}
	if err := query(); err != nil {
		t.Errorf("from the host: %v", err)
	}
	sb := run(t, s, spec("asks"))
	if err := inSandbox(t, s.Paths(spec("asks")), query); err != nil {
		t.Errorf("from a pod at %v: %v", sb.Addr, err)
	}
	own := func() (found []string) {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			t.Fatal(err)
		}
		addrs, err := netlink.AddrList(lo, netlink.FAMILY_V4)
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range addrs {
			if a.Label == "lo:troupe" {
				found = append(found, a.IP.String())
			}
		}
		return found
	}
	moved := container.Network{PodCIDR: netip.MustParsePrefix("10.77.9.0/24"), DNS: netip.MustParseAddr("10.97.0.10")}
	if err := s.Configure(t.Context(), moved); err != nil {
		t.Fatal(err)
	}
	if got := own(); len(got) != 2 || !slices.Contains(got, "10.77.9.1") || !slices.Contains(got, "10.97.0.10") {
		t.Errorf("lo has %v, want only the new gateway and DNS addresses", got)
	}
	moved.DNS = netip.Addr{}
	if err := s.Configure(t.Context(), moved); err != nil {
		t.Fatal(err)
	}
	if got := own(); len(got) != 1 {
		t.Errorf("without cluster DNS, lo has %v; want one address", got)
	}
	moved.DNS = netip.MustParseAddr("fd00::a")
	if err := s.Configure(t.Context(), moved); !errors.Is(err, container.ErrInvalid) {
		t.Errorf("an IPv6 address: %v", err)
	}
}

// links returns the names of the host's veth links.
func links(t *testing.T) []string {
	t.Helper()
	all, err := netlink.LinkList()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, l := range all {
		if l.Type() == "veth" {
			names = append(names, l.Attrs().Name)
		}
	}
	return names
}

func TestRunRepairsABrokenSandbox(t *testing.T) {
	for _, c := range []struct {
		what   string
		damage func(sandbox.Paths) error
	}{
		{"network pin unmounted", func(p sandbox.Paths) error { return unix.Unmount(p.Net, unix.MNT_DETACH) }},
		{"IPC pin unmounted", func(p sandbox.Paths) error { return unix.Unmount(p.IPC, unix.MNT_DETACH) }},
		{"UTS pin unmounted and removed", func(p sandbox.Paths) error {
			return errors.Join(unix.Unmount(p.UTS, unix.MNT_DETACH), os.Remove(p.UTS))
		}},
		{"shm unmounted", func(p sandbox.Paths) error { return unix.Unmount(p.Shm, unix.MNT_DETACH) }},
		{"link removed", func(p sandbox.Paths) error {
			l, err := netlink.LinkByName(links(t)[0])
			return errors.Join(err, netlink.LinkDel(l))
		}},
		{"link renamed", func(p sandbox.Paths) error {
			l, err := netlink.LinkByName(links(t)[0])
			return errors.Join(err, netlink.LinkSetDown(l), netlink.LinkSetName(l, "stolen"), netlink.LinkSetUp(l))
		}},
		{"cgroup removed", func(p sandbox.Paths) error { return cgroup.Remove(p.Cgroup) }},
		{"hosts file removed", func(p sandbox.Paths) error { return os.Remove(p.Hosts) }},
		{"reboot", func(p sandbox.Paths) error {
			l, err := netlink.LinkByName(links(t)[0])
			return errors.Join(err, netlink.LinkDel(l),
				unix.Unmount(p.Net, 0), unix.Unmount(p.IPC, 0), unix.Unmount(p.UTS, 0), unix.Unmount(p.Shm, 0),
				os.RemoveAll(filepath.Dir(p.Net)))
		}},
	} {
		t.Run(c.what, func(t *testing.T) {
			s := open(t, config(t))
			before := run(t, s, spec("a"))
			p := s.Paths(spec("a"))
			if err := c.damage(p); err != nil {
				t.Fatal(err)
			}
			all, err := s.List()
			if err != nil || len(all) != 1 || all[0].Ready {
				t.Errorf("broken: %+v, %v; want one unready sandbox", all, err)
			}
			if after := run(t, s, spec("a")); !reflect.DeepEqual(after, before) {
				t.Errorf("repaired: %+v, before %+v", after, before)
			}
			if all, err := s.List(); err != nil || len(all) != 1 || !all[0].Ready {
				t.Errorf("repaired: %+v, %v", all, err)
			}
			listen(t, p, ":80", "a")
			if got, err := dial(before.Addr.String() + ":80"); got != "a to 10.77.0.1" {
				t.Errorf("host → repaired pod: %q, %v", got, err)
			}
		})
	}
}

// Network managers remove routes and addresses that they did not create. List restores them. 116 is Troupe's routing
// table and route protocol.
func TestFlushedHostRoutesAreRestored(t *testing.T) {
	s := open(t, config(t))
	before := run(t, s, spec("a"))
	listen(t, s.Paths(spec("a")), ":80", "a")
	for _, damage := range []string{
		"route flush table main", "route flush proto 116", "route flush table 116", "addr flush dev lo label lo:troupe",
	} {
		if out, err := exec.Command("ip", strings.Fields(damage)...).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v: %s", damage, err, out)
		}
		all, err := s.List()
		if err != nil || len(all) != 1 || !reflect.DeepEqual(all[0], before) {
			t.Errorf("after ip %s: %+v, %v; before %+v", damage, all, err, before)
		}
		if got, err := dial(before.Addr.String() + ":80"); got != "a to 10.77.0.1" {
			t.Errorf("after ip %s: host → pod: %q, %v", damage, got, err)
		}
		if out, err := exec.Command("ip", "route", "show", "type", "unreachable").Output(); err != nil || len(out) == 0 {
			t.Errorf("after ip %s: the unreachable routes for unused addresses are missing: %q, %v", damage, out, err)
		}
	}
}

func TestALostPinIsRestoredFromARunningProcess(t *testing.T) {
	s := open(t, config(t))
	run(t, s, spec("a"))
	p := s.Paths(spec("a"))
	cmd := exec.Command("nsenter", "--net="+p.Net, "--ipc="+p.IPC, "--uts="+p.UTS, "sleep", "1000")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }()
	inode := func(path string) uint64 {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err != nil {
			t.Fatal(err)
		}
		return st.Ino
	}
	before := inode(p.Net)
	joined := func(ns, pin string) bool {
		return inode(fmt.Sprintf("/proc/%d/ns/%s", cmd.Process.Pid, ns)) == inode(pin)
	}
	for deadline := time.Now().Add(time.Minute); !joined("net", p.Net) || !joined("ipc", p.IPC) || !joined("uts", p.UTS); {
		if time.Now().After(deadline) {
			t.Fatal("nsenter never joined")
		}
	}
	for _, path := range []string{p.Net, p.IPC, p.UTS} {
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.Run(t.Context(), spec("a"), func() uint32 { return uint32(cmd.Process.Pid) }); err != nil {
		t.Fatal(err)
	}
	if after := inode(p.Net); after != before {
		t.Errorf("network namespace %d, was %d", after, before)
	}
}

func TestRemovalLeavesNothing(t *testing.T) {
	c := config(t)
	s := open(t, c)
	sp := spec("a")
	sp.HostPorts = []container.HostPort{{Protocol: "TCP", HostPort: 8080, ContainerPort: 80}}
	run(t, s, sp)
	for range 2 {
		if err := s.Remove(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
	}
	if left := links(t); len(left) > 0 {
		t.Errorf("links left: %v", left)
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(mounts), c.RunDir) {
		t.Errorf("mounts left under %s:\n%s", c.RunDir, mounts)
	}
	for _, dir := range []string{c.RunDir + "/netns", c.DataDir + "/pods"} {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("left in %s: %v, %v", dir, left, err)
		}
	}
	if pods, err := cgroup.Pods(c.CgroupParent); err != nil || len(pods) > 0 {
		t.Errorf("cgroups left: %v, %v", pods, err)
	}
	if out, err := exec.Command("nft", "list", "tables").Output(); err != nil || len(out) > 0 {
		t.Errorf("tables left: %s, %v", out, err)
	}
	if all, err := s.List(); err != nil || len(all) > 0 {
		t.Errorf("listed: %v, %v", all, err)
	}
}

// A crash has left only a directory for pins (x1), a cgroup (x2) or an address (x3). Volumes alone are not a sandbox.
func TestPartialSandboxesAreListedAndRemoved(t *testing.T) {
	c := config(t)
	open(t, c)
	if err := os.MkdirAll(c.RunDir+"/netns/x1", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := cgroup.Make(cgroup.Path(c.CgroupParent, "Guaranteed", "x2"), container.Resources{}); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("x3", c.DataDir+"/addresses/10.77.0.50"); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(c.DataDir+"/pods/volumes-only/volumes", 0o755); err != nil {
		t.Fatal(err)
	}
	s := open(t, c)
	all, err := s.List()
	if err != nil || len(all) != 3 {
		t.Fatalf("got %+v, %v; want 3 sandboxes", all, err)
	}
	for i, sb := range all {
		if sb.ID != fmt.Sprintf("x%d", i+1) || sb.Ready {
			t.Errorf("got %+v, want x1 to x3 in order and not ready", sb)
		}
		if err := s.Remove(t.Context(), sb.ID); err != nil {
			t.Error(err)
		}
	}
	if all, err := s.List(); err != nil || len(all) > 0 {
		t.Errorf("got %+v, %v; want no sandboxes", all, err)
	}
}

func TestHostPorts(t *testing.T) {
	s := open(t, config(t))
	for i, id := range []string{"a", "b"} {
		sp := spec(id)
		sp.HostPorts = []container.HostPort{{Protocol: "TCP", HostPort: uint16(8080 + i), ContainerPort: 80}}
		run(t, s, sp)
		listen(t, s.Paths(sp), ":80", id)
	}
	check := func(when string, want map[string]string) {
		t.Helper()
		for to, want := range want {
			if got, err := dial(to); got != want {
				t.Errorf("%s: %s: unexpected response %q, %v", when, to, got, err)
			}
		}
	}
	both := map[string]string{
		"127.0.0.1:8080": "a to 10.77.0.1", "10.77.0.1:8080": "a to 10.77.0.1", "10.77.0.1:8081": "b to 10.77.0.1",
	}
	check("both", both)
	var got string
	if err := inSandbox(t, s.Paths(spec("a")), func() (err error) { got, err = dial("10.77.0.1:8080"); return err }); err != nil || !strings.HasPrefix(got, "a to ") {
		t.Errorf("pod → its own host port: %q, %v", got, err)
	}
	if err := inSandbox(t, s.Paths(spec("a")), func() (err error) { got, err = dial("10.77.0.1:8081"); return err }); err != nil || got != "b to 10.77.0.2" {
		t.Errorf("pod → other's host port: %q, %v", got, err)
	}
	dns, err := net.Listen("tcp4", "10.96.0.10:8080") // host ports do not apply to the cluster DNS address
	if err != nil {
		t.Fatal(err)
	}
	serve(t, dns, "dns")
	both["10.96.0.10:8080"] = "dns to 10.96.0.10"
	check("beside the DNS", both)
	if err := inSandbox(t, s.Paths(spec("b")), func() (err error) { got, err = dial("10.96.0.10:8080"); return err }); err != nil || got != "dns to 10.77.0.3" {
		t.Errorf("pod → the DNS: %q, %v", got, err)
	}
	for _, broken := range []string{
		"flush chain ip troupe-hostports ports",
		"flush chain ip troupe-hostports output; add rule ip troupe-hostports output fib daddr type local jump ports", // the rule of an earlier version
	} {
		if out, err := exec.Command("nft", broken).CombinedOutput(); err != nil {
			t.Fatalf("run nft: %v: %s", err, out)
		}
		for i, id := range []string{"a", "b"} {
			sp := spec(id)
			sp.HostPorts = []container.HostPort{{Protocol: "TCP", HostPort: uint16(8080 + i), ContainerPort: 80}}
			run(t, s, sp)
		}
		check("repaired after "+broken, both)
	}
	if err := s.Remove(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	if _, err := dial("10.77.0.1:8080"); err == nil {
		t.Error("the port of a removed pod answers")
	}
	check("one left", map[string]string{"10.77.0.1:8081": "b to 10.77.0.1"})
}

// A /29 has five addresses for pods, without the network, host and broadcast addresses.
func TestAddressExhaustionIsReported(t *testing.T) {
	c := config(t)
	s, err := sandbox.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		all, err := s.List()
		for _, sb := range all {
			err = errors.Join(err, s.Remove(context.Background(), sb.ID))
		}
		s.StopRepairs()
		if err := errors.Join(err, purge(c)); err != nil {
			t.Error(err)
		}
		s.Close()
	})
	if err := s.Configure(t.Context(), container.Network{PodCIDR: netip.MustParsePrefix("10.77.1.0/29")}); err != nil {
		t.Fatal(err)
	}
	first := run(t, s, spec("p0")).Addr
	got := map[netip.Addr]bool{first: true}
	for i := 1; i < 5; i++ {
		got[run(t, s, spec(fmt.Sprint("p", i))).Addr] = true
	}
	if len(got) != 5 {
		t.Errorf("addresses %v; want five distinct ones", got)
	}
	if _, err := s.Run(t.Context(), spec("p5"), noLivePID); !errors.Is(err, container.ErrBusy) || !strings.Contains(err.Error(), "10.77.1.0/29") {
		t.Errorf("a sixth pod: got %v, want ErrBusy that names the pod CIDR", err)
	}
	for _, id := range []string{"p0", "p1"} {
		if err := s.Remove(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	if again := run(t, s, spec("p5")); again.Addr != first {
		t.Errorf("a pod got %v, not %v, which was free for longest", again.Addr, first)
	}
}

func TestSysctlsOfThePodOnly(t *testing.T) {
	s := open(t, config(t))
	sp := spec("a")
	sp.Sysctls = map[string]string{"net.core.somaxconn": "77", "kernel.shm_rmid_forced": "1"}
	run(t, s, sp)
	var got []byte
	if err := inSandbox(t, s.Paths(sp), func() (err error) { got, err = os.ReadFile("/proc/sys/net/core/somaxconn"); return err }); err != nil || string(got) != "77\n" {
		t.Errorf("somaxconn of the pod %q, %v", got, err)
	}
	if own, err := os.ReadFile("/proc/sys/net/core/somaxconn"); err != nil || string(own) == "77\n" {
		t.Errorf("somaxconn of the host %q, %v", own, err)
	}
	for _, key := range []string{"vm.swappiness", "net.../../vm.swappiness", "kernel.hostname"} {
		sp := spec("b")
		sp.Sysctls = map[string]string{key: "1"}
		if _, err := s.Run(t.Context(), sp, noLivePID); !errors.Is(err, container.ErrInvalid) {
			t.Errorf("%s: got %v, want ErrInvalid", key, err)
		}
	}
}

func TestHostNetwork(t *testing.T) {
	s := open(t, config(t))
	sp := spec("h")
	sp.HostNetwork = true
	if sb := run(t, s, sp); sb.Addr.IsValid() || !sb.Ready {
		t.Errorf("got %+v, want a ready sandbox without an IP", sb)
	}
	if left := links(t); len(left) > 0 {
		t.Errorf("links %v; want none", left)
	}
}

func TestConcurrentSandboxesGetDistinctAddresses(t *testing.T) {
	s := open(t, config(t))
	var wg sync.WaitGroup
	addrs := make([]netip.Addr, 50)
	for i := range addrs {
		wg.Go(func() {
			sb, err := s.Run(t.Context(), spec(fmt.Sprint("m", i)), noLivePID)
			if err != nil {
				t.Error(err)
			}
			addrs[i] = sb.Addr
		})
	}
	wg.Wait()
	seen := map[netip.Addr]bool{}
	for _, a := range addrs {
		seen[a] = true
	}
	if len(seen) != len(addrs) {
		t.Errorf("%d addresses for %d sandboxes", len(seen), len(addrs))
	}
	all, err := s.List()
	if err != nil || len(all) != len(addrs) {
		t.Errorf("%d listed, %v", len(all), err)
	}
	for _, sb := range all {
		if !sb.Ready {
			t.Errorf("%s is not ready", sb.ID)
		}
	}
}

func BenchmarkSandbox(b *testing.B)          { benchmarkSandbox(b, ipv4Network) }
func BenchmarkDualStackSandbox(b *testing.B) { benchmarkSandbox(b, dualNetwork) }

func benchmarkSandbox(b *testing.B, n container.Network) {
	s := open(b, config(b))
	must.Succeed(b, s.Configure(b.Context(), n))
	var i int
	var run, remove time.Duration
	for b.Loop() {
		sp := spec(fmt.Sprint("bench", i))
		i++
		t0 := time.Now()
		if _, err := s.Run(b.Context(), sp, noLivePID); err != nil {
			b.Fatal(err)
		}
		t1 := time.Now()
		if err := s.Remove(b.Context(), sp.ID); err != nil {
			b.Fatal(err)
		}
		run, remove = run+t1.Sub(t0), remove+time.Since(t1)
	}
	b.ReportMetric(float64(run.Microseconds())/1000/float64(i), "ms/run")
	b.ReportMetric(float64(remove.Microseconds())/1000/float64(i), "ms/remove")
}

// Neither name is a valid sandbox ID.
func TestAnUnexpectedEntryIsLoggedOnce(t *testing.T) {
	c := config(t)
	var log bytes.Buffer
	c.Log = slog.New(slog.NewTextHandler(&log, nil))
	s := open(t, c)
	for _, dir := range []string{filepath.Join(c.RunDir, "netns", ".stray"), filepath.Join(c.DataDir, "pods", "a--b")} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for range 3 {
		if all, err := s.List(); err != nil || len(all) > 0 {
			t.Errorf("listed %+v, %v", all, err)
		}
	}
	if got := log.String(); strings.Count(got, "name=.stray") != 1 || strings.Count(got, "name=a--b") != 1 {
		t.Errorf("want each entry logged once, got:\n%s", got)
	}
}
