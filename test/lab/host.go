package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/thread"
)

const (
	commandTimeout = 4 * time.Minute // for commands that hang
	waitTimeout    = 3 * time.Minute // for expected conditions, even on a heavily loaded machine
)

// SlowFailureDetection is [Options.Settings] for tests that are not about node failure:
// with it, a node that is only busy stays Ready and keeps its pods.
const SlowFailureDetection = "failure: {silence: 2m}"

// SlowElections is [SlowFailureDetection] with which a leader that is only busy also stays the leader.
const SlowElections = "failure: {silence: 2m, election: 2s}"

// Options configures a host.
type Options struct {
	Name       string      // the node name; generated if empty
	Containerd *Containerd // shared; nil: the agent runs its own
	Flags      []string    // extra flags for "troupe up"
	Settings   string      // further lines of the agent's configuration file
	Programs   string      // the directory with troupe and the agent's programs; empty: bin
	Restart    bool        // the keeper restarts a killed agent; otherwise the test calls Up
	DataDir    string      // overrides the default data directory
	RunTmpfs   bool        // the run directory is on a small tmpfs, for [Host.FillRunDir]
	Switch     *Switch     // the switch to connect to; nil: loopback only
	Hostname   bool        // use Name as the hostname, which pods see too if the agent runs its own containerd
	Env        []string    // further environment variables of its commands and its agent
	Umask      int         // of its commands and its agent; 0: the test's
	Unnamed    bool        // Up omits --name
	Resolvers  []string    // nameservers for its resolv.conf; the agent must run its own containerd
}

// Host is an isolated environment for one agent.
type Host struct {
	t         TB
	Options   Options
	Name      string
	Namespace string // the default namespace of CLI commands
	Dir       string // the parent of all the host's files
	Data      string
	Run       string
	Socket    string
	Addr      netip.Addr // on its switch
	Addr6     netip.Addr // invalid unless its switch has IPv6
	Cgroup    string     // the parent cgroup of its pods
	ID        string     // its containerd namespace
	ns        string     // its network namespace, pinned
	slots     *reservation
	overrides map[string]string // path on the real machine → the file mounted over it for this host

	mountNamespace string // of an earlier agent, in which the overrides are already mounted
	kubeletDir     string // as the host's commands see it; empty: a directory in Dir
}

// NewHost creates a host without starting an agent. The host is removed when the test ends, and any leak fails the
// test.
func NewHost(t TB, o Options) *Host {
	t.Helper()
	checkPrerequisites(t)
	id := envtest.UniqueName()
	h := &Host{t: t, Options: o, Name: o.Name, Namespace: metav1.NamespaceDefault, Dir: shortDir(t), ID: id, Cgroup: id, overrides: map[string]string{}}
	h.slots = admit(t, 1)
	if h.Name == "" {
		h.Name = id
	}
	h.Data, h.Run, h.ns = filepath.Join(h.Dir, "data"), filepath.Join(h.Dir, "run"), filepath.Join(h.Dir, "netns")
	if o.DataDir != "" {
		h.Data = o.DataDir
	}
	if o.RunTmpfs {
		h.Run = filepath.Join(h.tmpfs(), "run")
	}
	h.Socket = filepath.Join(h.Run, "troupe.sock")
	t.Cleanup(h.remove)
	if o.RunTmpfs {
		h.mountTmpfs()
	}
	if len(o.Resolvers) > 0 {
		h.SetResolvers(o.Resolvers...)
	}
	if err := makeNetwork(h.ns); err != nil {
		t.Fatalf("network namespace of %s: %v", h.Name, err)
	}
	if o.Switch != nil {
		h.Addr = o.Switch.Next()
		h.Addr6 = o.Switch.IPv6Of(h.Addr)
		if err := o.Switch.plug(h); err != nil {
			t.Fatalf("connect %s to the switch: %v", h.Name, err)
		}
	}
	return h
}

// bootID is the file with the kernel's boot ID.
const bootID = "/proc/sys/kernel/random/boot_id"

// overrideFile makes the host's later commands see text as the content of file.
func (h *Host) overrideFile(file, text string) {
	h.t.Helper()
	own := filepath.Join(h.Dir, filepath.Base(file))
	if err := os.WriteFile(own, []byte(text), 0o444); err != nil {
		h.t.Fatalf("%v", err)
	}
	h.overrides[file] = own
}

// SetResolvers changes the nameservers of a host created with [Options.Resolvers].
func (h *Host) SetResolvers(servers ...string) {
	h.t.Helper()
	h.overrideFile("/etc/resolv.conf", "nameserver "+strings.Join(servers, "\nnameserver ")+"\n")
}

// Start creates a host and starts its agent.
func Start(t TB, o Options) *Host {
	t.Helper()
	h := NewHost(t, o)
	h.Up()
	return h
}

// For returns a copy of h that reports to the subtest t.
func (h *Host) For(t TB) *Host {
	part := *h
	part.t = t
	return &part
}

// makeNetwork makes a network namespace with lo up and pins it at path.
func makeNetwork(path string) error {
	if err := os.WriteFile(path, nil, 0o444); err != nil {
		return err
	}
	return thread.Apart(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		if err := netlink.LinkSetUp(lo); err != nil {
			return err
		}
		return unix.Mount(fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid()), path, "", unix.MS_BIND, "")
	})
}

// In runs f in the host's network namespace.
func (h *Host) In(f func() error) error { return inNetwork(h.ns, f) }

// InPod is In for the network namespace of one of the host's pods.
func (h *Host) InPod(uid types.UID) func(func() error) error {
	path := filepath.Join(h.Run, "netns", string(uid), "net")
	if len(h.overrides) > 0 { // the agent has a mount namespace of its own
		path = fmt.Sprintf("/proc/%d/root%s", h.PID(), path)
	}
	return func(f func() error) error { return inNetwork(path, f) }
}

// Dial connects from the host.
func (h *Host) Dial(ctx context.Context, network, address string) (c net.Conn, err error) {
	err = h.In(func() (err error) {
		var d net.Dialer
		c, err = d.DialContext(ctx, network, address)
		return err
	})
	return c, err
}

// Freeze stops the agent with SIGSTOP. It waits for every thread, because the signal is asynchronous.
func (h *Host) Freeze() {
	h.t.Helper()
	h.signal(unix.SIGSTOP)
	pid := h.PID()
	Promptly(h.t, waitTimeout, "the agent of "+h.Name+" has stopped", func() error {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
		for _, thread := range threads {
			// A thread that waits for the disk stops before it returns from the kernel.
			if status, _ := os.ReadFile(thread); strings.Contains(string(status), "State:\tR") || strings.Contains(string(status), "State:\tS") {
				return fmt.Errorf("%s is not stopped", filepath.Dir(thread))
			}
		}
		return err
	})
}

// Thaw resumes the agent after Freeze.
func (h *Host) Thaw() { h.signal(unix.SIGCONT) }

func (h *Host) signal(s unix.Signal) {
	h.t.Helper()
	if err := unix.Kill(h.PID(), s); err != nil {
		h.t.Fatalf("agent of %s: %v", h.Name, err)
	}
}

// HTTP returns a client that connects from the host.
func (h *Host) HTTP() *http.Client {
	return &http.Client{
		Timeout:   10 * time.Second,
		Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true},
	}
}

// Command returns a command that runs in the host's namespaces.
func (h *Host) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	line := []string{"--net=" + h.ns, "--"}
	if h.Options.Hostname {
		line = append(line, "unshare", "--uts", "--", "sh", "-ec", `hostname "$0"; exec "$@"`, h.Name)
	}
	if h.mountNamespace != "" {
		line = append(line, "nsenter", "--mount="+h.mountNamespace, "--")
	} else if len(h.overrides) > 0 { // visible only to this command and its children
		script := `exec "$@"`
		for file, own := range h.overrides {
			script = fmt.Sprintf("mount --bind %s %s; %s", own, file, script)
		}
		line = append(line, "unshare", "--mount", "--", "sh", "-ec", script, "sh")
	}
	if len(h.Options.Env) > 0 {
		line = append(append(line, "env"), h.Options.Env...)
	}
	if h.Options.Umask != 0 {
		line = append(line, "sh", "-c", fmt.Sprintf(`umask %o; exec "$@"`, h.Options.Umask), "sh")
	}
	return exec.CommandContext(ctx, "nsenter", append(append(line, name), args...)...)
}

// InAgentMounts returns a copy of h whose commands run in the mount namespace of its running agent. After a reboot or
// another override, each command otherwise gets a new one, and containerd would not see a restarted agent's mounts.
func (h *Host) InAgentMounts() *Host {
	h.t.Helper()
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", h.PID()))
	if err != nil {
		h.t.Fatalf("%v", err)
	}
	h.t.Cleanup(func() { namespace.Close() })
	inside := h.For(h.t)
	inside.mountNamespace = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace.Fd())
	return inside
}

// Exec runs a command on the host and returns what it printed.
func (h *Host) Exec(name string, args ...string) string {
	h.t.Helper()
	ctx, cancel := withTimeout(commandTimeout)
	defer cancel()
	out, err := output(h.Command(ctx, name, args...))
	if err != nil {
		h.t.Fatalf("on %s: %v", h.Name, err)
	}
	return out
}

// KubeletDir is where CSI drivers register on the host.
func (h *Host) KubeletDir() string { return cmp.Or(h.kubeletDir, filepath.Join(h.Dir, "kubelet")) }

// DirFlags returns the flags that select the host's data and run directories.
func (h *Host) DirFlags() []string {
	return []string{"--data-dir", h.Data, "--run-dir", h.Run}
}

// TroupeCommand returns an unstarted troupe command for the host.
func (h *Host) TroupeCommand(ctx context.Context, args ...string) *exec.Cmd {
	h.t.Helper()
	troupe := program(h.t, "troupe")
	if h.Options.Programs != "" {
		troupe = filepath.Join(h.Options.Programs, "troupe")
	}
	c := h.Command(ctx, troupe, args...)
	c.Env = append(os.Environ(), "TROUPE_CREDENTIAL=", "TROUPE_SOCKET="+h.Socket, "TROUPE_NAMESPACE="+h.Namespace)
	c.Env = append(c.Env, "TROUPE_HOST_LOG_DIR="+h.LogDir()) // not a flag, which earlier releases would reject
	return c
}

// Shell returns a script that opens a shell on the host, with bin first on the PATH, and with troupe and kubectl
// configured for the host's agent.
func (h *Host) Shell(bin string) string {
	h.t.Helper()
	file := filepath.Join(h.Dir, "kubeconfig")
	h.Troupe("credential", "create", "--user", "root", "--group", "system:masters", file)
	return fmt.Sprintf(`#!/bin/sh
unset TROUPE_CREDENTIAL
export TROUPE_HOST_LOG_DIR=%s TROUPE_SOCKET=%s KUBECONFIG=%s PATH=%s:$PATH
exec nsenter --net=%s -- "${SHELL:-sh}" "$@"
`, h.LogDir(), h.Socket, file, bin, h.ns)
}

// TryTroupe runs the CLI on the host, and returns its standard output, standard error and exit code.
func (h *Host) TryTroupe(stdin string, args ...string) (out, stderr string, code int) {
	h.t.Helper()
	ctx, cancel := withTimeout(commandTimeout)
	defer cancel()
	c := h.TroupeCommand(ctx, args...)
	var o, e strings.Builder
	c.Stdin, c.Stdout, c.Stderr = strings.NewReader(stdin), &o, &e
	err := c.Run()
	return o.String(), e.String(), exitCode(err)
}

// Troupe runs the CLI on the host and returns its output. An error fails the test.
func (h *Host) Troupe(args ...string) string {
	h.t.Helper()
	return h.TroupeIn("", args...)
}

// TroupeIn is Troupe with standard input.
func (h *Host) TroupeIn(stdin string, args ...string) string {
	h.t.Helper()
	out, stderr, code := h.TryTroupe(stdin, args...)
	if code != 0 {
		h.t.Fatalf("troupe %s on %s: exit code %d: %s%s", strings.Join(args, " "), h.Name, code, out, stderr)
	}
	return out
}

// Up starts or restarts the agent, and waits until the node is Ready.
func (h *Host) Up() {
	h.t.Helper()
	if out, stderr, code := h.TryUp(); code != 0 {
		h.t.Fatalf("troupe up on %s: exit code %d: %s%s", h.Name, code, out, stderr)
	}
}

// TryUp is like Up, but takes extra flags and returns the result instead of failing the test.
func (h *Host) TryUp(flags ...string) (out, stderr string, code int) {
	h.t.Helper()
	return h.TryTroupe("", slices.Concat([]string{"up", "--detach"}, h.UpFlags(), flags)...)
}

// UpFlags returns the flags of "troupe up" that keep the agent in the host's own directories.
func (h *Host) UpFlags() []string {
	h.t.Helper()
	h.slots.setRunning(h.ID, true)
	// Disable image GC, so that test images survive on a nearly full disk. A test of image GC passes its own
	// --config, and the last one wins.
	settings := filepath.Join(h.Dir, "lab.yaml")
	if err := os.WriteFile(settings, []byte("imageGC: {highPercent: 100}\n"+h.Options.Settings), 0o600); err != nil {
		h.t.Fatalf("%v", err)
	}
	args := append([]string{
		"--wait=3m", "--name", h.Name, "--config", settings,
		"--kubelet-dir", h.KubeletDir(), "--containerd-namespace", h.ID, "--cgroup-parent", h.Cgroup, fmt.Sprintf("--restart=%t", h.Options.Restart),
	}, h.DirFlags()...)
	if at := slices.Index(args, "--name"); h.Options.Unnamed {
		args = slices.Delete(args, at, at+2)
	}
	if h.Options.Containerd != nil {
		args = append(args, "--containerd", h.Options.Containerd.Address)
	}
	return append(args, h.Options.Flags...)
}

// Down stops the agent and its pods.
func (h *Host) Down(flags ...string) {
	h.t.Helper()
	h.Troupe(append(append([]string{"down"}, h.DirFlags()...), flags...)...)
}

// PID returns the agent's process ID.
func (h *Host) PID() int {
	h.t.Helper()
	b, err := os.ReadFile(filepath.Join(h.Run, "troupe.pid"))
	if err != nil {
		h.t.Fatalf("agent of %s: %v", h.Name, err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		h.t.Fatalf("agent of %s: %v", h.Name, err)
	}
	return pid
}

// Kill sends SIGKILL to the agent and waits for it to exit.
func (h *Host) Kill() {
	h.t.Helper()
	kill(h.t, h.PID())
}

// End sends SIGTERM to the agent, as a service manager does, and waits for it to exit. Containers keep running.
func (h *Host) End() {
	h.t.Helper()
	signalAndWait(h.t, h.PID(), unix.SIGTERM)
}

func kill(t TB, pid int) {
	t.Helper()
	signalAndWait(t, pid, unix.SIGKILL)
}

func signalAndWait(t TB, pid int, by unix.Signal) {
	t.Helper()
	if err := unix.Kill(pid, by); err != nil {
		t.Fatalf("%s for process %d: %v", unix.SignalName(by), pid, err)
	}
	Eventually(t, waitTimeout, fmt.Sprintf("process %d is gone", pid), func() error {
		if b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); err == nil && len(b) > 0 {
			return fmt.Errorf("it is there: %s", strings.ReplaceAll(string(b), "\x00", " "))
		}
		return nil
	})
}

// LoadImages imports the named test images.
func (h *Host) LoadImages(names ...string) {
	h.t.Helper()
	args := []string{"image", "load"}
	for _, n := range names {
		args = append(args, Image(h.t, n))
	}
	h.Troupe(args...)
}

// Config returns a client configuration for the agent's unix socket.
func (h *Host) Config() *rest.Config {
	return &rest.Config{
		Host: "http://troupe",
		Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", h.Socket)
		},
		QPS: -1,
	}
}

// Client returns a client-go clientset for the agent.
func (h *Host) Client() *kubernetes.Clientset {
	h.t.Helper()
	c, err := kubernetes.NewForConfig(h.Config())
	if err != nil {
		h.t.Fatalf("%v", err)
	}
	return c
}

// Ctr runs ctr in the agent's containerd namespace.
func (h *Host) Ctr(args ...string) string {
	h.t.Helper()
	out, err := h.TryCtr(args...)
	if err != nil {
		h.t.Fatalf("%v", err)
	}
	return out
}

// TryCtr is like Ctr, but returns an error instead of failing the test.
func (h *Host) TryCtr(args ...string) (string, error) {
	ctx, cancel := withTimeout(commandTimeout)
	defer cancel()
	return output(exec.CommandContext(ctx, "ctr", append([]string{"--address", h.containerd(), "--namespace", h.ID}, args...)...))
}

// containerd is the address of the daemon that the agent uses.
func (h *Host) containerd() string {
	h.t.Helper()
	if h.Options.Containerd != nil {
		return h.Options.Containerd.Address
	}
	b, err := os.ReadFile(filepath.Join(h.Data, "agent.json"))
	if err != nil {
		h.t.Fatalf("settings of %s: %v", h.Name, err)
	}
	var s struct{ Containerd string }
	if err := json.Unmarshal(b, &s); err != nil {
		h.t.Fatalf("settings of %s: %v", h.Name, err)
	}
	return s.Containerd
}

// KillContainerd sends SIGKILL to the agent's own containerd.
func (h *Host) KillContainerd() {
	h.t.Helper()
	for _, pid := range h.Processes("containerd") {
		kill(h.t, pid)
		return
	}
	h.t.Fatalf("%s runs no containerd of its own", h.Name)
}

// Reboot simulates a power cycle: it kills every process, discards volatile state and changes the boot ID. It does
// not start the agent. The host must run its own containerd, so that containerd sees the agent's mounts.
func (h *Host) Reboot() {
	h.t.Helper()
	for all := h.processes(); len(all) > 0; all = h.processes() {
		// All stop first, because the agent and the keeper restart each other.
		for _, signal := range []unix.Signal{unix.SIGSTOP, unix.SIGKILL} {
			for _, p := range all {
				_ = unix.Kill(p.pid, signal)
			}
		}
		// In cgroup v1, frozen processes do not exit. The agent freezes pods, and runc freezes containers.
		for _, c := range cgroups(h.Cgroup) {
			_ = os.WriteFile(filepath.Join(c, "freezer.state"), []byte("THAWED"), 0o644) // only the freezer has this file
		}
	}
	for _, m := range slices.Backward(mounts(h.Dir)) {
		if h.isOwnMount(m) {
			continue
		}
		if err := unix.Unmount(m, unix.MNT_DETACH); err != nil {
			h.t.Fatalf("unmount %s: %v", m, err)
		}
	}
	if len(mounts(h.Run)) > 0 {
		h.t.Fatalf("%s has mounts that do not go", h.Run)
	}
	if err := os.RemoveAll(h.Run); err != nil {
		h.t.Fatalf("%v", err)
	}
	for _, c := range slices.Backward(cgroups(h.Cgroup)) {
		Eventually(h.t, waitTimeout, "cgroup "+c+" goes", func() error { return unix.Rmdir(c) }) // succeeds once the killed processes have exited
	}
	if err := unix.Unmount(h.ns, unix.MNT_DETACH); err != nil {
		h.t.Fatalf("%v", err)
	}
	if err := makeNetwork(h.ns); err != nil {
		h.t.Fatalf("%v", err)
	}
	if sw := h.Options.Switch; sw != nil {
		if err := sw.plug(h); err != nil {
			h.t.Fatalf("connect %s to the switch: %v", h.Name, err)
		}
	}
	h.overrideFile(bootID, uuid.NewString()+"\n")
}
