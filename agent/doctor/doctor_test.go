package doctor

import (
	"context"
	"errors"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/dns/custom"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/conflict"
	"github.com/troupe-sh/troupe/runtime/host"
)

// fakeHost is a [Probe] that returns its fields.
type fakeHost struct {
	files         map[string]string
	programs      map[string]string
	output        string
	conflicts     []conflict.Conflict
	outputErr     error
	rooms         map[string]Room
	openFiles     uint64
	root          bool
	namespaces    error
	links         error
	nftables      error
	queue         error
	reserveErr    error
	firewalls     netproxy.Admission
	networks      []host.Network
	networks6     []host.Network
	dnsPortErr    error
	dnsErr        error
	now           time.Time
	clockSynced   bool
	socketErr     error
	containerd    string
	containerdErr error
	data          agentdirs.DataCheck
	dataErr       error
	agent         Agent
	agentErr      error
}

// healthyHost returns a host with a running agent that passes every check.
func healthyHost() *fakeHost {
	return &fakeHost{
		files: map[string]string{
			"/proc/self/status":                       "Name:\ttroupe\nCapEff:\t000001ffffffffff\n",
			"/proc/sys/kernel/osrelease":              "6.1.0-18-amd64\n",
			"/sys/fs/cgroup/cgroup.controllers":       "cpuset cpu io memory hugetlb pids rdma misc\n",
			"/proc/filesystems":                       "nodev\tproc\n\text4\nnodev\toverlay\n",
			"/proc/meminfo":                           "MemTotal:        4000000 kB\nMemAvailable:    3000000 kB\n",
			"/proc/sys/fs/inotify/max_user_instances": "8192\n",
			"/proc/sys/kernel/pid_max":                "4194304\n",
			"/proc/sys/kernel/hostname":               "Machine1\n",
			"/etc/resolv.conf":                        "search example.org\nnameserver 192.0.2.53\nnameserver 127.0.0.1\n",
		},
		programs: map[string]string{
			"trouped": "/bin/trouped", "troupe-keeper": "/bin/troupe-keeper", "containerd": "/bin/containerd", "runc": "/bin/runc",
			"containerd-shim-troupe-v2": "/bin/containerd-shim-troupe-v2",
		},
		output: "runc version 1.1.5+ds1\ncommit: 1\n",
		rooms: map[string]Room{
			"/data": {Free: 50 << 30, Total: 100 << 30, FreeFiles: 900, TotalFiles: 1000}, "/run/t": {Free: 1 << 30, Total: 1 << 30},
		},
		openFiles: 1 << 20, root: true,
		networks: []host.Network{{Prefix: netip.MustParsePrefix("192.0.2.1/24"), Interface: "eth0"}},
		now:      time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC), clockSynced: true,
		dnsPortErr: ErrTaken, // by the agent
		containerd: "1.6.20~ds1",
		dataErr:    agentdirs.ErrTaken,
		agent:      Agent{PID: 7, Version: "v1", Node: "n1", Ready: true},
	}
}

func (f *fakeHost) ReadFile(path string) (string, error) {
	text, ok := f.files[path]
	if !ok {
		return "", ErrNotFound
	}
	return text, nil
}

func (f *fakeHost) ReadDir(dir string) (names []string, err error) {
	for path := range f.files {
		if filepath.Dir(path) == dir {
			names = append(names, filepath.Base(path))
		}
	}
	return names, nil
}

func (f *fakeHost) CNI(s Subject) (CNIConfiguration, error) { return Machine{}.CNI(s) }

func (f *fakeHost) Networks6() ([]host.Network, error) { return f.networks6, nil }

func (f *fakeHost) addAddress(prefix string) {
	f.networks = append(f.networks, host.Network{Prefix: netip.MustParsePrefix(prefix), Interface: "eth1"})
}

func (f *fakeHost) addRoute(prefix string) {
	f.networks = append(f.networks, host.Network{Prefix: netip.MustParsePrefix(prefix), Interface: "wg0", Routed: true})
}

func (f *fakeHost) Program(name string) (string, error) {
	path, ok := f.programs[name]
	if !ok {
		return "", ErrNotFound
	}
	return path, nil
}

func (f *fakeHost) Output(context.Context, string, ...string) (string, error) {
	return f.output, f.outputErr
}

func (f *fakeHost) Room(dir string) (Room, error)                      { return f.rooms[dir], nil }
func (f *fakeHost) reserveSpace(string) error                          { return f.reserveErr }
func (f *fakeHost) OpenFiles() (uint64, error)                         { return f.openFiles, nil }
func (f *fakeHost) Root() bool                                         { return f.root }
func (f *fakeHost) Namespaces() error                                  { return f.namespaces }
func (f *fakeHost) Links() error                                       { return f.links }
func (f *fakeHost) Nftables() error                                    { return f.nftables }
func (f *fakeHost) PacketQueue() error                                 { return f.queue }
func (f *fakeHost) RuleConflicts(Subject) ([]conflict.Conflict, error) { return f.conflicts, nil }

func (f *fakeHost) Firewalls(context.Context, netproxy.Passage) (netproxy.Admission, error) {
	return f.firewalls, nil
}
func (f *fakeHost) Networks() ([]host.Network, error)     { return f.networks, nil }
func (f *fakeHost) Now() (time.Time, bool, error)         { return f.now, f.clockSynced, nil }
func (f *fakeHost) Listens(context.Context, string) error { return f.socketErr }
func (f *fakeHost) Containerd(context.Context, string) (string, error) {
	return f.containerd, f.containerdErr
}

func (f *fakeHost) CheckData(context.Context, agentdirs.Dirs) (agentdirs.DataCheck, error) {
	return f.data, f.dataErr
}

func (f *fakeHost) Free(context.Context, netip.AddrPort) error { return f.dnsPortErr }

func (f *fakeHost) Names(_ context.Context, at netip.AddrPort, domain string) error {
	if at.String() != "10.96.0.10:53" || domain != "cluster.local" {
		return ErrNotFound
	}
	return f.dnsErr
}

func (f *fakeHost) Agent(context.Context, Subject) (Agent, error) { return f.agent, f.agentErr }

// subject has the settings of the agent that the checks examine.
var subject = Subject{
	Dirs: agentdirs.Dirs{Data: "/data", Run: "/run/t"}, Socket: "/run/t/troupe.sock", PodCIDR: netip.MustParsePrefix("10.244.0.0/16"), Services: netip.MustParsePrefix("10.96.0.0/16"), Domain: "cluster.local", Version: "v1",
}

func TestAHealthyHostPasses(t *testing.T) {
	found := Examine(t.Context(), healthyHost(), subject)
	if len(found) != len(checks) || !Fit(found) {
		t.Errorf("got %d findings and Fit = %v, want one per check and true", len(found), Fit(found))
	}
	for i, f := range found {
		if f.Status != OK || f.Check != checks[i].name || f.Found == "" || f.Remedy != "" {
			t.Errorf("want an OK finding without a remedy: %+v", f)
		}
	}
}

// Each case changes one thing on a healthy host. The named check must report it, and no other check may fail. Every
// check needs a case in which it warns or fails. The disk check fails below 10% free (at most 10 GiB), and warns below
// 15% (at most 2 GiB). Memory fails below 100 MiB and warns below 256 MiB, and open files below 1024 and 65536. The
// oldest supported kernel is 5.10. The capability masks lack bit 21 (CAP_SYS_ADMIN) or 24 (CAP_SYS_RESOURCE).
//
// The datastore rejects new data below 5% free (at most 1 GiB). The run directory needs 16 MiB, and containerd must be
// 1.6 or newer. Warnings begin below runc 1.1, 5% free inodes, 32768 processes and 128 inotify instances; a sysctl
// remedy suggests four times the threshold. A route that is wider than a cluster range is only a warning. The suggested
// range is the first free candidate of package defaults.
func TestEachCheckFindsWhatIsWrong(t *testing.T) {
	v1 := "cgroup /sys/fs/cgroup/memory cgroup rw,memory 0 0\ncgroup /sys/fs/cgroup/cpu cgroup rw,cpu,cpuacct 0 0\ncgroup /sys/fs/cgroup/pids cgroup rw,pids 0 0\n"
	failed := map[string]bool{}
	for name, c := range map[string]struct {
		check  string
		status Status
		found  string // expected substring
		remedy string // expected substring
		broken func(*fakeHost, *Subject)
	}{
		"not root":                  {"rights", Warn, "not running as root", "as root", func(f *fakeHost, _ *Subject) { f.root = false }},
		"a capability is missing":   {"rights", Fail, "CAP_SYS_ADMIN", "container", func(f *fakeHost, _ *Subject) { f.files["/proc/self/status"] = "CapEff:\t000001ffffdfffff\n" }},
		"CAP_SYS_RESOURCE missing":  {"rights", Warn, "CAP_SYS_RESOURCE", "capability", func(f *fakeHost, _ *Subject) { f.files["/proc/self/status"] = "CapEff:\t000001fffeffffff\n" }},
		"unreadable capabilities":   {"rights", Warn, "cannot be checked", "manually", func(f *fakeHost, _ *Subject) { f.files["/proc/self/status"] = "nothing" }},
		"a user namespace":          {"userns", Warn, "sizes are not enforced", "virtual machine", func(f *fakeHost, _ *Subject) { f.files["/proc/self/uid_map"] = " 0 100000 65536\n" }},
		"the initial namespace":     {"userns", OK, "not in a user namespace", "", func(f *fakeHost, _ *Subject) { f.files["/proc/self/uid_map"] = " 0  0 4294967295\n" }},
		"an ancient kernel":         {"kernel", Fail, "4.19.0", "newer kernel", func(f *fakeHost, _ *Subject) { f.files["/proc/sys/kernel/osrelease"] = "4.19.0-26-amd64\n" }},
		"an old kernel":             {"kernel", Fail, "5.4.0", "newer kernel", func(f *fakeHost, _ *Subject) { f.files["/proc/sys/kernel/osrelease"] = "5.4.0\n" }},
		"a kernel without a number": {"kernel", Warn, "cannot be checked", "manually", func(f *fakeHost, _ *Subject) { f.files["/proc/sys/kernel/osrelease"] = "mine\n" }},
		"cgroups v2 without memory": {"cgroups", Fail, "version 2 without memory", "cgroup_enable=memory", func(f *fakeHost, _ *Subject) { f.files["/sys/fs/cgroup/cgroup.controllers"] = "cpu pids io cpuset" }},
		"cgroups v2 without cpu":    {"cgroups", Fail, "version 2 without cpu", "enable these controllers", func(f *fakeHost, _ *Subject) { f.files["/sys/fs/cgroup/cgroup.controllers"] = "memory pids" }},
		"cgroups v2 without hugetlb": {"cgroups", OK, "hugetlb", "", func(f *fakeHost, _ *Subject) {
			f.files["/sys/fs/cgroup/cgroup.controllers"] = "memory pids cpu cpuset io"
		}},
		"no cgroups": {"cgroups", Fail, "no cgroups are mounted", "mount", func(f *fakeHost, _ *Subject) {
			delete(f.files, "/sys/fs/cgroup/cgroup.controllers")
			f.files["/proc/self/mounts"] = "proc /proc proc rw 0 0\n"
		}},
		"cgroups v1 without devices": {"cgroups", Fail, "version 1 without devices", "enable these controllers", func(f *fakeHost, _ *Subject) {
			delete(f.files, "/sys/fs/cgroup/cgroup.controllers")
			f.files["/proc/self/mounts"] = v1
		}},
		"cgroups v1, hybrid": {"cgroups", OK, "version 1, with version 2 also mounted", "", func(f *fakeHost, _ *Subject) {
			delete(f.files, "/sys/fs/cgroup/cgroup.controllers")
			f.files["/proc/self/mounts"] = v1 + "cgroup /sys/fs/cgroup/devices cgroup rw,devices 0 0\ncgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n"
		}},
		"no overlay": {"overlay", Fail, "does not support overlay", "modprobe", func(f *fakeHost, _ *Subject) { f.files["/proc/filesystems"] = "\text4\n" }},
		"overlay as a module": {"overlay", OK, "module", "", func(f *fakeHost, _ *Subject) {
			f.files["/proc/filesystems"] = "\text4\n"
			f.files["/lib/modules/6.1.0-18-amd64/modules.dep"] = "kernel/fs/overlayfs/overlay.ko:\n"
		}},
		"no namespaces":                  {"namespaces", Fail, "create namespaces", "CONFIG_NET_NS", func(f *fakeHost, _ *Subject) { f.namespaces = errors.New("create namespaces: invalid argument") }},
		"a dual-stack node without IPv6": {"ipv6", Fail, "the kernel has no IPv6", "ipv6.disable", func(_ *fakeHost, s *Subject) { s.SetRanges("10.244.0.0/16,fd77:1::/56", "10.96.0.0/16,fd77:2::/112") }},
		"no veth":                        {"links", Fail, "not supported", "modprobe veth", func(f *fakeHost, _ *Subject) { f.links = errors.New("not supported") }},
		"links need root":                {"links", Warn, "requires root", "as root", func(f *fakeHost, _ *Subject) { f.links = ErrNotRoot }},
		"no NFQUEUE":                     {"nfqueue", Warn, "scale to zero", "xt_NFQUEUE", func(f *fakeHost, _ *Subject) { f.queue = errors.New("no such file") }},
		"no nftables":                    {"nftables", Fail, "no such file", "nf_tables", func(f *fakeHost, _ *Subject) { f.nftables = errors.New("create NAT rules: no such file") }},
		"a firewall that cannot be changed": {"firewall", Warn, "chain forward", "accept", func(f *fakeHost, _ *Subject) {
			f.firewalls.Left = []netproxy.Barrier{{Firewall: "chain forward", Why: "owned", Remedy: "accept pods"}}
		}},
		"another program's rule": {"rules", Warn, "routing rule 5 makes pods unreachable", "exclude", func(f *fakeHost, _ *Subject) {
			f.conflicts = []conflict.Conflict{{Rule: "routing rule 5", Effect: "makes pods unreachable", Remedy: "exclude them"}}
		}},
		"a firewall without an agent": {"firewall", OK, "will add allow rules for pods to chain FORWARD", "", func(f *fakeHost, _ *Subject) {
			f.firewalls.Made, f.agent, f.socketErr, f.dnsPortErr = []string{"chain FORWARD"}, Agent{}, ErrNotFound, nil
		}},
		"a firewall beside an agent":  {"firewall", Warn, "allow rules for pods are missing in chain FORWARD", "log", func(f *fakeHost, _ *Subject) { f.firewalls.Made = []string{"chain FORWARD"} }},
		"no shim":                     {"programs", Warn, "is not in the same directory as /bin/trouped", "install it in that directory", func(f *fakeHost, _ *Subject) { delete(f.programs, "containerd-shim-troupe-v2") }},
		"no keeper":                   {"programs", Fail, "troupe-keeper: not found", "PATH", func(f *fakeHost, _ *Subject) { delete(f.programs, "troupe-keeper") }},
		"an old containerd":           {"containerd", Fail, "1.5.9", "newer containerd", func(f *fakeHost, _ *Subject) { f.containerd = "v1.5.9" }},
		"unknown containerd version":  {"containerd", Warn, "unknown", "manually", func(f *fakeHost, _ *Subject) { f.containerd = "unknown" }},
		"no containerd at all":        {"containerd", Fail, "neither running nor installed", "apt-get install containerd", func(f *fakeHost, _ *Subject) { f.containerdErr = ErrNotFound; delete(f.programs, "containerd") }},
		"containerd does not run":     {"containerd", OK, "runs its own instance", "", func(f *fakeHost, _ *Subject) { f.containerdErr = ErrNotFound }},
		"containerd does not respond": {"containerd", Warn, "timeout", "systemctl", func(f *fakeHost, _ *Subject) { f.containerdErr = errors.New("timeout") }},
		"private containerd of a stopped agent": {"containerd", OK, "containerd: the agent runs its own instance", "", func(f *fakeHost, s *Subject) {
			f.agent, f.socketErr, f.dnsPortErr = Agent{}, ErrNotFound, nil
			f.containerdErr, s.Containerd, s.Private = ErrNotFound, "/run/t/containerd/containerd.sock", true
		}},
		"private containerd is down": {"containerd", Fail, "the agent's own containerd: not found", "its log", func(f *fakeHost, s *Subject) {
			f.containerdErr, s.Containerd, s.Private = ErrNotFound, "/run/t/containerd/containerd.sock", true
		}},
		"configured containerd is down": {"containerd", Fail, "/c.sock: not found", "--containerd", func(f *fakeHost, s *Subject) { f.containerdErr, s.Containerd = ErrNotFound, "/c.sock" }},
		"containerd needs root":         {"containerd", Warn, "requires root", "as root", func(f *fakeHost, _ *Subject) { f.containerdErr = ErrNotRoot }},
		"no runc":                       {"runc", Fail, "runc: not found", "apt-get install runc", func(f *fakeHost, _ *Subject) { delete(f.programs, "runc") }},
		"a broken runc":                 {"runc", Fail, "exec format", "--reinstall", func(f *fakeHost, _ *Subject) { f.outputErr = errors.New("exec format error") }},
		"an old runc":                   {"runc", Warn, "1.0.2", "newer runc", func(f *fakeHost, _ *Subject) { f.output = "runc version 1.0.2\n" }},
		"runc prints no version":        {"runc", Warn, "printed nothing", "manually", func(f *fakeHost, _ *Subject) { f.output = "\n" }},
		"a full disk":                   {"disk", Fail, "rejects new data", "--data-dir", func(f *fakeHost, _ *Subject) { f.rooms["/data"] = Room{Free: 1<<30 - 1, Total: 100 << 30} }},
		"a read-only disk": {"disk", Fail, "/data is on a file system that is mounted read-only", "remount,rw", func(f *fakeHost, _ *Subject) {
			f.rooms["/data"] = Room{Free: 50 << 30, Total: 100 << 30, ReadOnly: true}
		}},
		"a read-only run directory": {"disk", Fail, "/run/t is on", "--run-dir", func(f *fakeHost, _ *Subject) { f.rooms["/run/t"] = Room{Free: 1 << 30, Total: 1 << 30, ReadOnly: true} }},
		"a nearly full disk":        {"disk", Warn, "fill quickly", "--data-dir", func(f *fakeHost, _ *Subject) { f.rooms["/data"] = Room{Free: 1 << 30, Total: 10 << 30} }},
		"few free inodes": {"disk", Warn, "3 of 1000 inodes", "unneeded files", func(f *fakeHost, _ *Subject) {
			f.rooms["/data"] = Room{Free: 50 << 30, Total: 100 << 30, FreeFiles: 3, TotalFiles: 1000}
		}},
		"no reservations":          {"volumes", Warn, "/data/volumes cannot reserve", "zvol", func(f *fakeHost, _ *Subject) { f.reserveErr = errors.ErrUnsupported }},
		"a full run directory":     {"disk", Fail, "/run/t", "--run-dir", func(f *fakeHost, _ *Subject) { f.rooms["/run/t"] = Room{Free: 1 << 20} }},
		"a disk too full for pods": {"disk", Fail, "no new pods", "--data-dir", func(f *fakeHost, _ *Subject) { f.rooms["/data"] = Room{Free: 7 << 30, Total: 100 << 30} }},
		"little memory":            {"memory", Warn, "195 MiB", "memory", func(f *fakeHost, _ *Subject) { f.files["/proc/meminfo"] = "MemAvailable: 200000 kB\n" }},
		"too little memory":        {"memory", Fail, "only pods that request", "memory", func(f *fakeHost, _ *Subject) { f.files["/proc/meminfo"] = "MemAvailable: 100000 kB\n" }},
		"hardly any open files":    {"limits", Fail, "512", "LimitNOFILE", func(f *fakeHost, _ *Subject) { f.openFiles = 512 }},
		"few open files":           {"limits", Warn, "4096 open files", "ulimit", func(f *fakeHost, _ *Subject) { f.openFiles = 4096 }},
		"few inotify instances":    {"limits", Warn, "8 inotify", "sysctl -w fs.inotify.max_user_instances=512", func(f *fakeHost, _ *Subject) { f.files["/proc/sys/fs/inotify/max_user_instances"] = "8\n" }},
		"few processes":            {"limits", Warn, "4096 processes", "kernel.pid_max", func(f *fakeHost, _ *Subject) { f.files["/proc/sys/kernel/pid_max"] = "4096\n" }},
		"an unset clock":           {"clock", Fail, "1970", "set the clock", func(f *fakeHost, _ *Subject) { f.now = time.Unix(0, 0) }},
		"an unsynchronised clock":  {"clock", Warn, "not synchronised", "chrony", func(f *fakeHost, _ *Subject) { f.clockSynced = false }},
		"clock skew":               {"clock", Warn, "w1 has a clock", "chrony", func(f *fakeHost, _ *Subject) { f.agent.Skew = "node w1 has a clock that is 3h behind" }},
		"an invalid hostname":      {"name", Fail, "my_machine", "--name", func(f *fakeHost, _ *Subject) { f.files["/proc/sys/kernel/hostname"] = "my_machine\n" }},
		"an invalid --name":        {"name", Fail, "A", "--name", func(_ *fakeHost, s *Subject) { s.Name = "A" }},
		"a resolver on loopback":   {"resolver", OK, "through the cluster DNS", "", func(f *fakeHost, _ *Subject) { f.files["/etc/resolv.conf"] = "nameserver 127.0.0.53\n" }},
		"a wildcard for the search domain": {"resolver", Warn, "search domain example.org", "--resolv-conf", func(_ *fakeHost, s *Subject) {
			s.DNSRecords = custom.Records{"*.example.org.": {}}
		}},
		"an empty --resolv-conf file": {"resolver", Warn, "/dev/null lists no nameserver", "add", func(_ *fakeHost, s *Subject) {
			s.ResolvConf = "/dev/null"
		}},
		"systemd's resolver": {"resolver", OK, "192.0.2.9", "", func(f *fakeHost, _ *Subject) {
			f.files["/etc/resolv.conf"], f.files["/run/systemd/resolve/resolv.conf"] = "nameserver 127.0.0.53\n", "nameserver 192.0.2.9\n"
		}},
		"a free DNS port":             {"names", OK, "10.96.0.10:53 is free", "", func(f *fakeHost, _ *Subject) { f.agent, f.socketErr, f.dnsPortErr = Agent{}, ErrNotFound, nil }},
		"another DNS server":          {"names", Fail, "another DNS server", "ss -lntup", func(f *fakeHost, _ *Subject) { f.agent, f.socketErr, f.dnsErr = Agent{}, ErrNotFound, ErrNotFound }},
		"another agent's DNS server":  {"names", Fail, "served by an agent", "--run-dir", func(f *fakeHost, _ *Subject) { f.agent, f.socketErr = Agent{}, ErrNotFound }},
		"DNS for another domain":      {"names", Fail, "does not serve cluster.local", "--cluster-domain", func(f *fakeHost, _ *Subject) { f.dnsErr = ErrNotFound }},
		"DNS times out":               {"names", Warn, "i/o timeout", "/data/trouped.log", func(f *fakeHost, _ *Subject) { f.dnsErr = errors.New("i/o timeout") }},
		"an agent without DNS":        {"names", Fail, "nothing listens", "/data/trouped.log", func(f *fakeHost, _ *Subject) { f.dnsPortErr = nil }},
		"the DNS port needs root":     {"names", Warn, "requires root", "as root", func(f *fakeHost, _ *Subject) { f.dnsPortErr = ErrNotRoot }},
		"no resolver":                 {"resolver", Warn, "lists no nameserver", "add", func(f *fakeHost, _ *Subject) { f.files["/etc/resolv.conf"] = "# none\n" }},
		"no resolv.conf":              {"resolver", Warn, "no /etc/resolv.conf", "create it", func(f *fakeHost, _ *Subject) { delete(f.files, "/etc/resolv.conf") }},
		"an address in the pod range": {"addresses", Fail, "10.244.7.1/24", "--pod-cidr", func(f *fakeHost, _ *Subject) { f.addAddress("10.244.7.1/24") }},
		"services within a link":      {"addresses", Fail, "10.96.5.1/20", "--service-cidr", func(f *fakeHost, _ *Subject) { f.addAddress("10.96.5.1/20") }},
		"pods within a link":          {"addresses", Fail, "10.0.0.1/8", "--pod-cidr", func(f *fakeHost, _ *Subject) { f.addAddress("10.0.0.1/8") }},
		"a VPN route":                 {"addresses", Fail, "route to 10.96.7.0/24 on wg0", "--service-cidr 10.97.0.0/16", func(f *fakeHost, _ *Subject) { f.addRoute("10.96.7.0/24") }},
		"a wide route":                {"addresses", Warn, "route to 10.0.0.0/8", "--pod-cidr 172.28.0.0/16", func(f *fakeHost, _ *Subject) { f.addRoute("10.0.0.0/8") }},
		"a single node's pods":        {"addresses", Fail, "pod range", `"troupe down" and`, func(f *fakeHost, s *Subject) { f.addAddress("10.244.0.5/24"); s.Role = SingleNode }},
		"a single node's Services":    {"addresses", Fail, "Service range", "--purge", func(f *fakeHost, s *Subject) { f.addRoute("10.96.7.0/24"); s.Role = SingleNode }},
		"a member's pods":             {"addresses", Fail, "pod range", "renumber", func(f *fakeHost, s *Subject) { f.addAddress("10.244.0.5/24"); s.Role = Member }},
		"an invalid registryAuth file": {"registries", Warn, "/auth.json", "check it", func(f *fakeHost, s *Subject) {
			s.CertsDir, s.RegistryAuth = "/certs", "/auth.json"
			for _, path := range []string{"/certs/a.test", "/certs/a.test/hosts.toml", "/auth.json"} {
				f.files[path] = ""
			}
		}},
		"a CNI plugin": {"cni", Warn, "10-flannel.conflist", "uninstall", func(f *fakeHost, _ *Subject) {
			f.files["/etc/cni/net.d/10-flannel.conflist"] = `{"plugins": [{"type": "flannel"}, {"type": "portmap"}]}`
		}},
		"a CNI add-on with reference plugins": {"cni", Warn, "10-kuberouter.conf", "uninstall", func(f *fakeHost, _ *Subject) { f.files["/etc/cni/net.d/10-kuberouter.conf"] = `{"type": "bridge"}` }},
		"Podman's network": {"cni", OK, "no CNI plugin", "", func(f *fakeHost, _ *Subject) {
			f.files["/etc/cni/net.d/87-podman-bridge.conflist"], f.files["/opt/cni/bin/bridge"] = `{"plugins": [{"type": "bridge"}, {"type": "firewall"}]}`, ""
		}},
		"a long socket":                 {"socket", Fail, "longer than 107", "--socket", func(_ *fakeHost, s *Subject) { s.Socket = "/" + strings.Repeat("x", 107) }},
		"a free socket":                 {"socket", OK, "free", "", func(f *fakeHost, _ *Subject) { f.socketErr = ErrNotFound }},
		"another process's socket":      {"socket", Fail, "another process", "--socket", func(f *fakeHost, _ *Subject) { f.agent, f.dnsPortErr = Agent{}, nil }},
		"a file in place of the socket": {"socket", Fail, "refused", "delete", func(f *fakeHost, _ *Subject) { f.socketErr = errors.New("connection refused") }},
		"the socket needs root":         {"socket", Warn, "requires root", "as root", func(f *fakeHost, _ *Subject) { f.socketErr = ErrNotRoot }},
		"a damaged journal": {"data", Fail, "entry 7 is missing", "troupe recover", func(f *fakeHost, _ *Subject) {
			f.data, f.dataErr = agentdirs.DataCheck{Refused: true, Found: "entry 7 is missing", Remedy: "troupe recover"}, nil
		}},
		"damage that is repaired": {"data", Warn, "machine.crt", "start the agent", func(f *fakeHost, _ *Subject) {
			f.data, f.dataErr = agentdirs.DataCheck{Found: "machine.crt is missing", Remedy: "start the agent"}, nil
		}},
		"a working Consul":           {"discovery", OK, "Consul at c:8500", "", func(f *fakeHost, _ *Subject) { f.agent.Discovery.Consul = "c:8500" }},
		"a failing Consul":           {"discovery", Warn, "cannot use Consul", "--consul=", func(f *fakeHost, _ *Subject) { f.agent.Discovery.Failure = "cannot use Consul" }},
		"unknown discovery status":   {"discovery", Warn, "deadline", "manually", func(f *fakeHost, _ *Subject) { f.agent.Discovery.Err = errors.New("deadline") }},
		"no agent":                   {"agent", Warn, "no agent is running", "troupe up", func(f *fakeHost, _ *Subject) { f.agent, f.socketErr, f.dnsPortErr = Agent{}, ErrNotFound, nil }},
		"an agent that is not Ready": {"agent", Fail, "containerd is away", "describe node n1", func(f *fakeHost, _ *Subject) { f.agent.Ready, f.agent.NotReady = false, "containerd is away" }},
		"a disconnected agent":       {"agent", Warn, "n1 is unknown: no leader", "troupe why", func(f *fakeHost, _ *Subject) { f.agent.Disconnected = "no leader" }},
		"an unresponsive agent":      {"agent", Fail, "process 7 does not respond: deadline", "/data/trouped.log", func(f *fakeHost, _ *Subject) { f.agentErr = errors.New("deadline") }},
		"a server without a leader": {"agent", Fail, "is running, but there is no leader: b is missing", "recover", func(f *fakeHost, _ *Subject) {
			f.agent.NoLeader, f.agent.NoLeaderRemedy, f.agentErr = "b is missing", "recover", errors.New("deadline")
		}},
		"a worker without a leader": {"agent", Warn, "there is no leader: b is missing", "recover", func(f *fakeHost, _ *Subject) {
			f.agent.NoLeader, f.agent.NoLeaderRemedy, f.agent.Disconnected = "b is missing", "recover", "no leader"
		}},
		"an expired CA": {"agent", Fail, "CA expired at 1970-01-01T00:00:01Z", "troupe ca renew", func(f *fakeHost, _ *Subject) { f.agent.CAExpired = time.Unix(1, 0) }},
		"an unresponsive service": {"agent", Fail, "does not respond", "journalctl -u troupe", func(f *fakeHost, _ *Subject) {
			f.agentErr, f.files["/proc/7/cgroup"] = errors.New("deadline"), "0::/system.slice/troupe.service\n"
		}},
		"an agent of another version": {"agent", Warn, "the agent is v0 and this command is v1", "leaves pods running: kill 7", func(f *fakeHost, _ *Subject) { f.agent.Version = "v0" }},
		"the agent check needs root":  {"agent", Warn, "requires root", "as root", func(f *fakeHost, _ *Subject) { f.agentErr = ErrNotRoot }},
	} {
		t.Run(name, func(t *testing.T) {
			f, s := healthyHost(), subject
			c.broken(f, &s)
			all := Examine(t.Context(), f, s)
			for _, got := range all {
				if got.Check != c.check {
					if got.Status == Fail {
						t.Errorf("an unrelated check failed: %+v", got)
					}
					continue
				}
				if got.Status != c.status || !strings.Contains(got.Found, c.found) || !strings.Contains(got.Remedy, c.remedy) || (got.Remedy == "") != (c.status == OK) {
					t.Errorf("wrong status, text or remedy: %+v", got)
				}
				if strings.Contains(got.Found+got.Remedy, "\n") {
					t.Errorf("more than one line: %+v", got)
				}
			}
			if Fit(all) != (c.status != Fail) {
				t.Errorf("Fit = %v, want the opposite", Fit(all))
			}
			if c.status != OK {
				failed[c.check] = true
			}
		})
	}
	for _, c := range checks {
		if !failed[c.name] {
			t.Errorf("nothing makes the check %s complain", c.name)
		}
	}
}

// An agent is recognized by its cluster DNS: the port is taken, and the server there serves the cluster domain.
func TestFindsTheAgentOfANetworkNamespace(t *testing.T) {
	services := netip.MustParsePrefix("10.96.0.0/16")
	for name, c := range map[string]struct {
		dnsPortErr, dnsErr error
		want               bool
	}{
		"a free port":        {nil, nil, false},
		"an agent":           {ErrTaken, nil, true},
		"another DNS server": {ErrTaken, ErrNotFound, false},
		"not root":           {ErrNotRoot, nil, false},
	} {
		f := healthyHost()
		f.dnsPortErr, f.dnsErr = c.dnsPortErr, c.dnsErr
		if got := Served(t.Context(), f, services, "cluster.local"); got != c.want {
			t.Errorf("%s: Served = %t, want the opposite", name, got)
		}
	}
}
