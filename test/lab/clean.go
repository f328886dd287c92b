package lab

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// shimCleanupTimeout bounds the wait for processes that clean up after a shim.
const shimCleanupTimeout = 10 * time.Second

// remove purges the host with "troupe down". Anything left behind fails the test, and is then removed by force.
func (h *Host) remove() {
	h.t.Helper()
	if h.t.Failed() {
		h.Dump()
	}
	ctx, cancel := withTimeout(commandTimeout)
	defer cancel()
	if _, err := os.Stat(h.ns); err == nil {
		c := h.TroupeCommand(ctx, append([]string{"down", "--purge", "--delete-volumes", "--grace", "1s"}, h.DirFlags()...)...)
		if _, err := output(c); err != nil {
			h.t.Errorf("on %s: %v", h.Name, err)
		}
	}
	if left := h.Left(); len(left) > 0 {
		h.t.Errorf("purge left behind on %s:\n  %s", h.Name, strings.Join(left, "\n  "))
	}
	h.forceRemove()
	h.slots.setRunning(h.ID, false)
}

// Left lists the agent's remaining processes, mounts, cgroups, directories and network state. It omits what the
// lab itself created.
func (h *Host) Left() []string {
	var left []string
	processes := h.processes()
	for end := time.Now().Add(shimCleanupTimeout); slices.ContainsFunc(processes, process.isShimCleanup) && time.Now().Before(end); processes = h.processes() {
		time.Sleep(50 * time.Millisecond)
	}
	for _, p := range processes {
		left = append(left, "process "+p.String())
	}
	for _, m := range mounts(h.Dir) {
		if !h.isOwnMount(m) {
			left = append(left, "mount "+m)
		}
	}
	for _, c := range cgroups(h.Cgroup) {
		left = append(left, "cgroup "+c)
	}
	for _, dir := range []string{h.Data, h.Run} {
		if _, err := os.Stat(dir); err == nil && dir != h.Options.DataDir {
			left = append(left, "directory "+dir)
		}
	}
	ctx, cancel := withTimeout(commandTimeout)
	defer cancel()
	for what, args := range map[string][]string{
		"table":   {"nft", "list", "tables"},
		"link":    {"ip", "-o", "link", "show", "type", "veth"},
		"address": {"ip", "-o", "-4", "addr", "show", "dev", "lo", "label", "lo:*"},
		"route":   {"ip", "route", "show"},
	} {
		out, err := output(h.Command(ctx, args[0], args[1:]...))
		if err != nil {
			left = append(left, err.Error())
		}
		for line := range strings.Lines(out) {
			if strings.Contains(line, "eth0") { // the lab's link to the switch
				continue
			}
			left = append(left, what+" "+strings.TrimSpace(line))
		}
	}
	left = append(left, h.leftOfIPv6(ctx)...)
	if c := h.Options.Containerd; c != nil {
		out, err := c.ctr("namespace", "ls", "-q")
		if err != nil {
			left = append(left, err.Error())
		}
		if slices.Contains(strings.Fields(out), h.ID) {
			left = append(left, "containerd namespace "+h.ID)
		}
	}
	slices.Sort(left)
	return left
}

// isOwnMount reports whether the lab, and not the agent, has mounted a path.
func (h *Host) isOwnMount(path string) bool {
	return path == h.ns || path == h.Options.DataDir || path == h.tmpfs()
}

// process is a process that belongs to a host.
type process struct {
	pid  int
	argv string
}

func (p process) String() string { return fmt.Sprintf("%d %s", p.pid, p.argv) }

// isShimCleanup reports whether containerd started p to clean up after a shim. Such a process exits by itself, and
// the purge does not wait for it.
func (p process) isShimCleanup() bool {
	return strings.HasSuffix(p.argv, " delete") || strings.Contains(p.argv, " delete --force ")
}

// processes returns the processes that are in the host's cgroup, or whose arguments name its directory or
// containerd namespace.
func (h *Host) processes() []process {
	inCgroup := map[int]bool{}
	for _, dir := range cgroups(h.Cgroup) {
		for _, pid := range pids(dir) {
			inCgroup[pid] = true
		}
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	var out []process
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		b, err := os.ReadFile(filepath.Join("/proc", e.Name(), "cmdline"))
		if err != nil || len(b) == 0 {
			continue
		}
		argv := string(bytes.ReplaceAll(bytes.TrimRight(b, "\x00"), []byte{0}, []byte{' '}))
		if inCgroup[pid] || strings.Contains(argv+" ", h.Dir+"/") || strings.Contains(argv+" ", h.ID+" ") {
			out = append(out, process{pid, argv})
		}
	}
	return out
}

// forceRemove removes what a failed purge has left.
func (h *Host) forceRemove() {
	for _, p := range h.processes() {
		_ = unix.Kill(p.pid, unix.SIGKILL)
	}
	if h.Options.Containerd != nil {
		for _, kind := range []string{"tasks", "containers", "snapshots", "images", "leases"} {
			out, _ := h.TryCtr(kind, "ls", "-q")
			for name := range strings.FieldsSeq(out) {
				args := []string{kind, "rm", name}
				if kind == "tasks" {
					args = []string{kind, "rm", "-f", name}
				}
				_, _ = h.TryCtr(args...)
			}
		}
		_, _ = h.Options.Containerd.ctr("namespace", "rm", h.ID)
	}
	for _, c := range slices.Backward(cgroups(h.Cgroup)) {
		_ = unix.Rmdir(c)
	}
	_ = agentdirs.Dirs{Data: h.Data}.RemoveHostRecord() // an earlier release's purge leaves it too
	removeDir(h.t, h.Dir)
}

// Dump logs the host's objects, events and actors, and the end of the agent's log.
func (h *Host) Dump() {
	h.t.Helper()
	for _, args := range [][]string{
		{"get", "nodes,rc,pods", "-A", "-o", "wide"},
		{"get", "events", "-A"},
		{"actors"},
	} {
		out, stderr, _ := h.TryTroupe("", args...)
		h.t.Logf("%s: troupe %s:\n%s%s", h.Name, strings.Join(args, " "), out, stderr)
	}
	if b, err := os.ReadFile(filepath.Join(h.Data, "trouped.log")); err == nil {
		lines := strings.Split(strings.TrimSpace(string(b)), "\n")
		h.t.Logf("%s: the end of the agent's log:\n%s", h.Name, strings.Join(lines[max(0, len(lines)-60):], "\n"))
	}
}

// mounts are the mount points below dir.
func mounts(dir string) []string {
	found, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return []string{err.Error()}
	}
	var out []string
	for _, m := range found {
		out = append(out, m.Mountpoint)
	}
	return out
}

// cgroups are the directories of the named cgroup in all hierarchies, parents
// first.
func cgroups(name string) []string {
	var out []string
	for _, pattern := range []string{"/sys/fs/cgroup/" + name, "/sys/fs/cgroup/*/" + name} {
		tops, _ := filepath.Glob(pattern)
		for _, top := range tops {
			_ = filepath.WalkDir(top, func(path string, e os.DirEntry, err error) error {
				if err == nil && e.IsDir() {
					out = append(out, path)
				}
				return nil
			})
		}
	}
	return out
}

// pids are the processes of one cgroup.
func pids(dir string) []int {
	b, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	if err != nil {
		return nil
	}
	var out []int
	for f := range strings.FieldsSeq(string(b)) {
		if pid, err := strconv.Atoi(f); err == nil {
			out = append(out, pid)
		}
	}
	return out
}

// removeDir unmounts everything below dir, then removes it.
func removeDir(t TB, dir string) {
	t.Helper()
	for _, m := range slices.Backward(mounts(dir)) {
		if err := unix.Unmount(m, unix.MNT_DETACH); err != nil {
			t.Errorf("unmount %s: %v", m, err)
			return // do not delete files through the mount
		}
	}
	if len(mounts(dir)) > 0 {
		t.Errorf("%s has mounts that do not go", dir)
		return
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Errorf("%v", err)
	}
}

// Processes returns the PIDs of the host's processes with that program name.
func (h *Host) Processes(name string) []int {
	var out []int
	for _, p := range h.processes() {
		if filepath.Base(strings.Fields(p.argv)[0]) == name {
			out = append(out, p.pid)
		}
	}
	return out
}

// KillProcesses sends SIGKILL to the host's processes with that program name, if there are any.
func (h *Host) KillProcesses(name string) {
	for _, pid := range h.Processes(name) {
		_ = unix.Kill(pid, unix.SIGKILL) // it may have exited
	}
}
