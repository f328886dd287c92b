package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

// checks lists all checks, prerequisites first.
var checks = []check{
	{"rights", privileges},
	{userNamespaceCheck, userNamespace},
	{"kernel", kernel},
	{"cgroups", cgroups},
	{"overlay", overlay},
	{"namespaces", namespaces},
	{"links", vethPairs},
	{"nftables", natRules},
	{queueCheck, packetQueue},
	{"firewall", firewalls},
	{rulesCheck, foreignRules},
	{"programs", programs},
	{"containerd", containerdVersion},
	{"runc", runc},
	{"disk", disk},
	{volumesCheck, volumeReservations},
	{"memory", memory},
	{"limits", limits},
	{"clock", clock},
	{"name", nodeName},
	{"resolver", resolver},
	{AddressesCheck, addresses},
	{"ipv6", ipv6},
	{"cni", cniPlugins},
	{"registries", registrySettings},
	{"names", clusterDNS},
	{"socket", socket},
	{"data", dataIntact},
	{discoveryCheck, nodeDiscovery},
	{"agent", agentReady},
}

// requiredCapabilities are those that the agent needs to create pods.
var requiredCapabilities = map[string]int{
	"CAP_CHOWN": unix.CAP_CHOWN, "CAP_DAC_OVERRIDE": unix.CAP_DAC_OVERRIDE, "CAP_KILL": unix.CAP_KILL, "CAP_MKNOD": unix.CAP_MKNOD,
	"CAP_NET_ADMIN": unix.CAP_NET_ADMIN, "CAP_SETGID": unix.CAP_SETGID, "CAP_SETUID": unix.CAP_SETUID,
	"CAP_SYS_ADMIN": unix.CAP_SYS_ADMIN, "CAP_SYS_CHROOT": unix.CAP_SYS_CHROOT, "CAP_SYS_PTRACE": unix.CAP_SYS_PTRACE,
}

func privileges(_ context.Context, e *examination) Finding {
	if !e.Root() {
		return warn("not running as root: the agent requires root, and so do some checks", `run "troupe doctor" as root`)
	}
	status, err := e.ReadFile("/proc/self/status")
	if err != nil {
		return unknown(err)
	}
	mask, err := strconv.ParseUint(field(status, "CapEff:"), 16, 64)
	if err != nil {
		return unknown(fmt.Errorf("/proc/self/status: CapEff: %w", err))
	}
	var missing []string
	for name, bit := range requiredCapabilities {
		if mask&(1<<bit) == 0 {
			missing = append(missing, name)
		}
	}
	slices.Sort(missing)
	switch {
	case len(missing) > 0:
		return fail("root without "+strings.Join(missing, ", "), "run the agent with these capabilities: a container or a systemd unit might be dropping them")
	case mask&(1<<unix.CAP_SYS_RESOURCE) == 0:
		return warn("root without CAP_SYS_RESOURCE: containers cannot get a lower OOM score or higher resource limits than the agent",
			"run the agent with this capability")
	}
	return ok("root, with all required capabilities")
}

// field returns the value of key in text, which has one key and value per line.
func field(text, key string) string {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == key {
			return f[1]
		}
	}
	return ""
}

// oldestKernel is the oldest kernel of a distribution that ships a supported containerd.
var oldestKernel = version.MustParseGeneric("5.10")

func kernel(_ context.Context, e *examination) Finding {
	release, err := e.ReadFile("/proc/sys/kernel/osrelease")
	if err != nil {
		return unknown(err)
	}
	release = strings.TrimSpace(release)
	v, err := version.ParseGeneric(release)
	switch {
	case err != nil:
		return unknown(fmt.Errorf("kernel version %q: %w", release, err))
	case v.LessThan(oldestKernel):
		return fail("Linux "+release+": older than "+oldestKernel.String(), "install a newer kernel")
	}
	return ok("Linux " + release)
}

func cgroups(_ context.Context, e *examination) Finding {
	text, err := e.ReadFile("/sys/fs/cgroup/cgroup.controllers")
	if err == nil {
		return checkControllers("version 2", strings.Fields(text), []string{"cpu", "memory", "pids"}, []string{"cpuset", "hugetlb", "io"})
	}
	if !errors.Is(err, ErrNotFound) {
		return unknown(err)
	}
	mounts, err := e.ReadFile("/proc/self/mounts")
	if err != nil {
		return unknown(err)
	}
	var have []string
	hybrid := ""
	for line := range strings.Lines(mounts) {
		f := strings.Fields(line) // device, mount point, type, options
		if len(f) < 4 || !strings.HasPrefix(f[1], "/sys/fs/cgroup") {
			continue
		}
		switch f[2] {
		case "cgroup":
			have = append(have, strings.Split(f[3], ",")...)
		case "cgroup2":
			hybrid = ", with version 2 also mounted"
		}
	}
	if len(have) == 0 {
		return fail("no cgroups are mounted under /sys/fs/cgroup", "mount cgroup2 there: mount -t cgroup2 none /sys/fs/cgroup")
	}
	return checkControllers("version 1"+hybrid, have, []string{"cpu", "cpuacct", "devices", "memory", "pids"}, []string{"blkio", "cpuset", "freezer", "hugetlb"})
}

func checkControllers(what string, have, needed, optional []string) Finding {
	without := func(wanted []string) (missing []string) {
		for _, c := range wanted {
			if !slices.Contains(have, c) {
				missing = append(missing, c)
			}
		}
		return missing
	}
	if missing := without(needed); len(missing) > 0 {
		remedy := "enable these controllers in the kernel's configuration or on its command line"
		if slices.Contains(missing, "memory") {
			remedy = "add cgroup_enable=memory to the kernel's command line (/boot/firmware/cmdline.txt on Raspberry Pi OS) and reboot"
		}
		return fail("cgroups "+what+" without "+strings.Join(missing, ", "), remedy)
	}
	if missing := without(optional); len(missing) > 0 {
		return ok(what + "; missing optional controllers, needed only by pods that use them: " + strings.Join(missing, ", "))
	}
	return ok(what + " with all controllers")
}

func overlay(_ context.Context, e *examination) Finding {
	known, err := e.ReadFile("/proc/filesystems")
	if err != nil {
		return unknown(err)
	}
	for line := range strings.Lines(known) {
		if f := strings.Fields(line); len(f) > 0 && f[len(f)-1] == "overlay" {
			return ok("the kernel supports overlay file systems")
		}
	}
	release, err := e.ReadFile("/proc/sys/kernel/osrelease")
	if err != nil {
		return unknown(err)
	}
	modules, err := e.ReadFile("/lib/modules/" + strings.TrimSpace(release) + "/modules.dep")
	if err == nil && strings.Contains(modules, "/overlay.ko") {
		return ok("overlay file systems are supported by a module that is loaded on demand")
	}
	return fail("the kernel does not support overlay file systems, which containers need for their root file system", "modprobe overlay, or use a kernel with CONFIG_OVERLAY_FS")
}

func namespaces(_ context.Context, e *examination) Finding {
	return probeFinding(e.Namespaces(), "network, IPC and UTS namespaces can be created",
		"use a kernel with CONFIG_NET_NS, CONFIG_IPC_NS and CONFIG_UTS_NS; in a container, run it with --privileged")
}

func vethPairs(_ context.Context, e *examination) Finding {
	return probeFinding(e.Links(), "veth pairs can be created", "modprobe veth, or use a kernel with CONFIG_VETH")
}

func natRules(_ context.Context, e *examination) Finding {
	return probeFinding(e.Nftables(), "nftables accepts NAT rules",
		"modprobe -a nf_tables nft_chain_nat nft_masq nft_nat nft_ct nft_numgen nft_fib_ipv4 nft_reject_ipv4, or use a kernel with CONFIG_NF_TABLES, CONFIG_NFT_NAT, CONFIG_NFT_MASQ, CONFIG_NFT_CT, CONFIG_NFT_NUMGEN, CONFIG_NFT_FIB_IPV4 and CONFIG_NFT_REJECT")
}

// firewalls looks for host firewalls that block pod traffic. The agent adds allow rules where it can.
func firewalls(ctx context.Context, e *examination) Finding {
	found, err := e.Firewalls(ctx, netproxy.Passage{Pods: e.PodCIDR, Pods6: e.Network.Pods6, DNS: api.ServiceRange{Prefix: e.Services}.DNS()})
	if err != nil {
		return unknown(err)
	}
	// found.Left are the firewalls that the agent cannot change, and found.Made those to which it can add allow
	// rules.
	if len(found.Left) > 0 {
		var why, remedies []string
		for _, b := range found.Left {
			why = append(why, b.Firewall+": "+b.Why)
			remedies = append(remedies, b.Remedy)
		}
		return warn("pod traffic is blocked by "+strings.Join(why, "; "), strings.Join(remedies, "; "))
	}
	switch {
	case len(found.Made) == 0:
		return ok("no firewall denies pod traffic by default")
	case e.agent.PID != 0:
		return warn("allow rules for pods are missing in "+strings.Join(found.Made, ", "), "the agent adds them within seconds: check its log if this warning persists")
	}
	return ok("the agent will add allow rules for pods to " + strings.Join(found.Made, ", "))
}

func probeFinding(err error, success, remedy string) Finding {
	switch {
	case err == nil:
		return ok(success)
	case errors.Is(err, ErrNotRoot):
		return unknown(err)
	}
	return fail(err.Error(), remedy)
}

func programs(_ context.Context, e *examination) Finding {
	for _, p := range []string{"trouped", "troupe-keeper"} {
		if _, err := e.Program(p); err != nil {
			return fail(fmt.Sprintf("%s: %v", p, err), "install trouped and troupe-keeper in the same directory as troupe, or on the PATH")
		}
	}
	agent, _ := e.Program("trouped")
	if shim, _ := e.Program(container.Shim); shim != filepath.Join(filepath.Dir(agent), container.Shim) {
		return warn(container.Shim+" is not in the same directory as "+agent+": containers use containerd's default shim and start more slowly", "install it in that directory")
	}
	return ok("trouped and troupe-keeper")
}

// hostContainerd is the default socket of the host's containerd.
const hostContainerd = "/run/containerd/containerd.sock"

var oldestContainerd = version.MustParseGeneric("1.6")

func containerdVersion(ctx context.Context, e *examination) Finding {
	configured := e.Subject.Containerd
	address := cmp.Or(configured, hostContainerd)
	reported, err := e.Probe.Containerd(ctx, address)
	if err == nil {
		v, err := version.ParseGeneric(strings.TrimPrefix(reported, "v"))
		switch {
		case err != nil:
			return unknown(fmt.Errorf("version %q of containerd at %s: %w", reported, address, err))
		case v.LessThan(oldestContainerd):
			return fail(fmt.Sprintf("containerd %s at %s: older than %s", reported, address, oldestContainerd), "install a newer containerd")
		}
		return ok(fmt.Sprintf("containerd %s at %s", reported, address))
	}
	if errors.Is(err, ErrNotRoot) {
		return unknown(err)
	}
	if configured != "" && e.Private && e.agent.PID != 0 {
		return fail(fmt.Sprintf("%s, the agent's own containerd: %v", configured, err), "the agent restarts it; if it stays down, check its log: "+filepath.Join(e.Dirs.Containerd(), "containerd.log"))
	}
	if configured != "" && !e.Private {
		return fail(fmt.Sprintf("%s: %v", configured, err), "start that containerd, or omit --containerd so that the agent runs its own")
	}
	// No containerd responds, so the agent needs the binary to run its own.
	path, lookupErr := e.Program("containerd")
	switch {
	case lookupErr == nil && e.Private:
		return ok(path + ": the agent runs its own instance")
	case lookupErr != nil && errors.Is(err, ErrNotFound):
		return fail("containerd is neither running nor installed", "install it: "+e.packages().containerd)
	case lookupErr != nil:
		return fail(fmt.Sprintf("%s: %v", address, err), "check containerd: systemctl status containerd")
	case !errors.Is(err, ErrNotFound):
		return warn(fmt.Sprintf("%s: %v; the agent runs its own instance", address, err), "check containerd: systemctl status containerd")
	}
	return ok(path + ": the host's containerd is not running, so the agent runs its own instance")
}

var oldestRunc = version.MustParseGeneric("1.1")

func runc(ctx context.Context, e *examination) Finding {
	path, err := e.Program("runc")
	if err != nil {
		return fail("runc: "+err.Error(), "install it: "+e.packages().runc)
	}
	output, err := e.Output(ctx, path, "--version")
	if err != nil {
		return fail(fmt.Sprintf("%s --version: %v", path, err), "reinstall it: "+e.packages().reinstallRunc)
	}
	first, _, _ := strings.Cut(output, "\n")
	f := strings.Fields(first)
	if len(f) == 0 {
		return unknown(fmt.Errorf("%s --version printed nothing", path))
	}
	v, err := version.ParseGeneric(f[len(f)-1]) // as in "runc version 1.1.12"
	switch {
	case err != nil:
		return unknown(fmt.Errorf("%s --version: %q: %w", path, first, err))
	case v.LessThan(oldestRunc):
		return warn(first+": older than "+oldestRunc.String()+", the oldest tested version", "install a newer runc")
	}
	return ok(first)
}

const (
	mib = 1 << 20
	// The journal rejects new data below the smaller of these two (see cluster/journal/raftlog).
	minDisk, minDiskPercent = 1024 * mib, 5
	lowDisk, lowDiskPercent = 2048 * mib, 15
	minRunDisk              = 16 * mib
	lowInodesPercent        = 5
)

func disk(_ context.Context, e *examination) Finding {
	data, err := e.Room(e.Dirs.Data)
	if err != nil {
		return unknown(err)
	}
	run, err := e.Room(e.Dirs.Run)
	if err != nil {
		return unknown(err)
	}
	found := fmt.Sprintf("%d MiB of %d free for %s", data.Free/mib, data.Total/mib, e.Dirs.Data)
	const remedy = "free some disk space, or choose another directory with --data-dir"
	minimum := min(minDisk, data.Total/100*minDiskPercent)
	for _, at := range []struct {
		flag, dir string
		room      Room
	}{{"--data-dir", e.Dirs.Data, data}, {"--run-dir", e.Dirs.Run, run}} {
		if at.room.ReadOnly {
			return fail(at.dir+" is on a file system that is mounted read-only",
				"check the kernel log (dmesg) for disk errors, then remount it with \"mount -o remount,rw\"; or choose another directory with "+at.flag)
		}
	}
	switch {
	case data.Free < minimum:
		return fail(fmt.Sprintf("%s: below %d MiB the datastore rejects new data", found, minimum/mib), remedy)
	case run.Free < minRunDisk:
		return fail(fmt.Sprintf("%d MiB free for %s", run.Free/mib, e.Dirs.Run), "free some disk space, or choose another directory with --run-dir")
	case int64(data.Free) < host.StorageLeast(int64(data.Total)):
		return fail(fmt.Sprintf("%s: below %d MiB the node accepts no new pods and evicts running ones", found, host.StorageLeast(int64(data.Total))/mib), remedy)
	case data.Free < min(lowDisk, data.Total/100*lowDiskPercent):
		return warn(found+", which images can fill quickly", remedy)
	case data.TotalFiles > 0 && data.FreeFiles < data.TotalFiles/100*lowInodesPercent:
		return warn(fmt.Sprintf("%d of %d inodes free for %s", data.FreeFiles, data.TotalFiles, e.Dirs.Data), "delete unneeded files, or choose another directory with --data-dir")
	}
	return ok(found)
}

const lowMemory = 256 * mib

func memory(_ context.Context, e *examination) Finding {
	text, err := e.ReadFile("/proc/meminfo")
	if err != nil {
		return unknown(err)
	}
	kib, err := strconv.ParseUint(field(text, "MemAvailable:"), 10, 64)
	if err != nil {
		return unknown(fmt.Errorf("/proc/meminfo: MemAvailable: %w", err))
	}
	found := fmt.Sprintf("%d MiB available", kib/1024)
	available := kib * 1024
	if available < host.MemoryReserved {
		return fail(fmt.Sprintf("%s: below %d MiB the node accepts only pods that request memory or CPU", found, host.MemoryReserved/mib), "stop other processes, or add memory to the host")
	}
	if available < lowMemory {
		return warn(found+": the agent itself needs up to 80 MiB", "stop other processes, or add memory to the host")
	}
	return ok(found)
}

const (
	minOpenFiles, lowOpenFiles = 1024, 65536
	lowInotify                 = 128
	lowPIDs                    = 32768
)

func limits(_ context.Context, e *examination) Finding {
	files, err := e.OpenFiles()
	if err != nil {
		return unknown(err)
	}
	if files < minOpenFiles {
		return fail(fmt.Sprintf("at most %d open files", files), "raise it: ulimit -Hn 1048576, or LimitNOFILE=1048576 in a systemd unit")
	}
	var low, raise []string
	if files < lowOpenFiles {
		const filesPerPod = 20
		low = append(low, fmt.Sprintf("at most %d open files, enough for about %d pods", files, files/filesPerPod))
		raise = append(raise, "ulimit -Hn 1048576")
	}
	for _, s := range []struct {
		file, key, what string
		recommended     int64
	}{
		{"/proc/sys/fs/inotify/max_user_instances", "fs.inotify.max_user_instances", "inotify instances", lowInotify},
		{"/proc/sys/kernel/pid_max", "kernel.pid_max", "processes", lowPIDs},
	} {
		text, err := e.ReadFile(s.file)
		if err != nil {
			return unknown(err)
		}
		n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
		if err != nil {
			return unknown(fmt.Errorf("%s: %w", s.file, err))
		}
		if n < s.recommended {
			low = append(low, fmt.Sprintf("at most %d %s", n, s.what))
			raise = append(raise, fmt.Sprintf("sysctl -w %s=%d", s.key, 4*s.recommended))
		}
	}
	if len(low) > 0 {
		return warn(strings.Join(low, "; "), strings.Join(raise, "; "))
	}
	return ok(fmt.Sprintf("%d open files", files))
}

func clock(_ context.Context, e *examination) Finding {
	remedy := "set the clock and keep it synchronised: " + e.packages().timeSync
	now, synchronised, err := e.Now()
	timestamp := now.UTC().Format(time.RFC3339)
	switch {
	case now.Before(wallclock.Earliest):
		return fail("the clock is wrong: it reads "+timestamp, remedy)
	case e.agent.Skew != "":
		return warn(timestamp+"; "+e.agent.Skew, "on each node, "+remedy)
	case err != nil:
		return unknown(err)
	case !synchronised:
		return warn(timestamp+", not synchronised with a time server", remedy)
	}
	return ok(timestamp + ", synchronised")
}

func nodeName(_ context.Context, e *examination) Finding {
	node := e.Name
	if node == "" {
		host, err := e.ReadFile("/proc/sys/kernel/hostname")
		if err != nil {
			return unknown(err)
		}
		node = strings.ToLower(strings.TrimSpace(host))
	}
	if errs := validation.IsDNS1123Subdomain(node); len(errs) > 0 {
		return fail(fmt.Sprintf("%q is not a valid node name: %s", node, strings.Join(errs, "; ")), "set one with --name, or change the host name")
	}
	return ok(node)
}

const dnsPort = 53

// Served reports whether an agent on this host already serves domain at the cluster DNS address.
func Served(ctx context.Context, p Probe, services netip.Prefix, domain string) bool {
	at := netip.AddrPortFrom(api.ServiceRange{Prefix: services}.DNS(), dnsPort)
	return errors.Is(p.Free(ctx, dnsListener(at)), ErrTaken) && p.Names(ctx, at, domain) == nil
}

// clusterDNS checks that the cluster DNS address is free, or is served by this agent.
func clusterDNS(ctx context.Context, e *examination) Finding {
	at := netip.AddrPortFrom(api.ServiceRange{Prefix: e.Services}.DNS(), dnsPort)
	log := e.logLocation()
	err := e.Probe.Free(ctx, dnsListener(at))
	switch {
	case err == nil && e.agent.PID == 0:
		return ok(fmt.Sprintf("%s is free for the cluster's DNS", at))
	case err == nil:
		return fail(fmt.Sprintf("nothing listens at %s, the cluster's DNS address: pods cannot resolve names", at), "check the agent's log, "+log)
	case !errors.Is(err, ErrTaken):
		return unknown(err)
	}
	// The address is in use. A query shows whether the listener is a cluster DNS server.
	switch err := e.Names(ctx, at, e.Domain); {
	case err == nil && e.agent.PID == 0:
		return fail(fmt.Sprintf("%s is served by an agent whose run directory is not %s", at, e.Dirs.Run), "run \"troupe doctor\" with that agent's --run-dir")
	case err == nil:
		return ok(fmt.Sprintf("%s: the cluster's DNS, for %s", at, e.Domain))
	case !errors.Is(err, ErrNotFound) && e.agent.PID != 0:
		return warn(fmt.Sprintf("%s: the cluster's DNS does not respond: %v", at, err), "check the agent's log, "+log)
	}
	return fail(fmt.Sprintf("%s is used by another DNS server, which does not serve %s: pods cannot resolve names", dnsListener(at), e.Domain),
		`configure that server to listen only on its own addresses ("ss -lntup" shows the process), or pass the agent's --cluster-domain`)
}

// maxSocketPath is the kernel's limit on the length of a unix socket's path.
const maxSocketPath = 107

func socket(ctx context.Context, e *examination) Finding {
	if len(e.Socket) > maxSocketPath {
		return fail(fmt.Sprintf("%s: a socket path must not be longer than %d characters", e.Socket, maxSocketPath), "choose a shorter --socket or --run-dir")
	}
	err := e.Listens(ctx, e.Socket)
	switch {
	case errors.Is(err, ErrNotFound):
		return ok(e.Socket + " is free")
	case errors.Is(err, ErrNotRoot):
		return unknown(err)
	case err != nil:
		return fail(fmt.Sprintf("%s: %v", e.Socket, err), "delete that file: the agent needs the path for its socket")
	case e.agent.PID == 0:
		return fail(e.Socket+" is used by another process, not by an agent with the run directory "+e.Dirs.Run, "choose another path with --socket, or pass the --run-dir of the agent that listens there")
	}
	return ok(fmt.Sprintf("%s: the agent, process %d", e.Socket, e.agent.PID))
}

func agentReady(_ context.Context, e *examination) Finding {
	a := e.agent
	log := e.logLocation()
	noLeader := fmt.Sprintf("process %d is running, but there is no leader: %s", a.PID, a.NoLeader)
	switch {
	case errors.Is(e.agentErr, ErrNotRoot), e.agentErr != nil && a.PID == 0:
		return unknown(e.agentErr)
	case !a.CAExpired.IsZero():
		return fail(fmt.Sprintf("process %d is running, but the cluster's CA expired at %s, so TLS connections to it fail", a.PID, a.CAExpired.UTC().Format(time.RFC3339)),
			`if the clock is correct, stop the agent and run "troupe ca renew" on every server`)
	case a.NoLeader != "" && e.agentErr != nil: // a server, which cannot read its Node
		return fail(noLeader, a.NoLeaderRemedy)
	case e.agentErr != nil:
		return fail(fmt.Sprintf("process %d does not respond: %v", a.PID, e.agentErr), "check its log, "+log)
	case a.PID == 0:
		return warn("no agent is running with the run directory "+e.Dirs.Run, `start one: troupe up --detach`)
	case !a.Ready:
		return fail(fmt.Sprintf("process %d is running, but node %s is not Ready: %s", a.PID, a.Node, a.NotReady), fmt.Sprintf("troupe describe node %s; the agent's log is %s", a.Node, log))
	case a.NoLeader != "":
		return warn(noLeader, a.NoLeaderRemedy)
	case a.Disconnected != "": // the cause can be on another host
		return warn(fmt.Sprintf("process %d is running, but the status of node %s is unknown: %s", a.PID, a.Node, a.Disconnected), `run "troupe why --cluster" on a server; the agent's log is `+log)
	case a.Version != e.Version:
		return warn(fmt.Sprintf("node %s is Ready, but the agent is %s and this command is %s", a.Node, a.Version, e.Version), fmt.Sprintf("restart the agent, which leaves pods running: kill %d; troupe up --detach", a.PID))
	}
	return ok(fmt.Sprintf("process %d, node %s is Ready", a.PID, a.Node))
}

// logLocation names the running agent's log. Under systemd the agent writes no log file.
func (e *examination) logLocation() string {
	cgroups, _ := e.ReadFile(fmt.Sprintf("/proc/%d/cgroup", e.agent.PID)) // empty if no agent is running
	if strings.Contains(cgroups, "/troupe.service") {
		return `"journalctl -u troupe"`
	}
	return e.Dirs.Log()
}
