package lab

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// unprivilegedRoot is the outer ID of an unprivileged host's root.
const unprivilegedRoot = 100_000

// unprivilegedInit is process 1 of an unprivileged host. It exits when its standard input closes.
const unprivilegedInit = `mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t tmpfs tmpfs /mnt
case $TMPDIR in /run/*) mkdir -p "/mnt${TMPDIR#/run}"; mount --rbind "$TMPDIR" "/mnt${TMPDIR#/run}" ;; esac
mount -n --move /mnt /run
%s
mount --make-rshared /
ip link set lo up
ip link add eth0 type veth peer name peer0
ip link set peer0 up
ip link set eth0 up
ip address add 192.0.2.2/24 dev eth0
echo ready
cat
exit`

// StartUnprivileged starts an agent and its containerd as in an unprivileged LXC container: in a
// user namespace with 65,536 IDs that owns all other namespaces and a delegated cgroup. Only
// the CLI runs inside, so tests use [Host.Troupe] and its variants. Options.Programs is a directory
// whose subdirectory bin was mounted from outside, with nosuid and nodev.
func StartUnprivileged(t TB, images ...string) *Host {
	t.Helper()
	checkPrerequisites(t)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatalf("unprivileged host: %v", err)
		}
	}
	dir := shortDir(t)
	var group string
	stop := func() {}
	t.Cleanup(func() { // after the host's own cleanup, which runs the CLI
		stop()
		removeDir(t, dir)
		if group != "" {
			must(cgroup.Remove("/" + group))
		}
	})
	h := NewHost(t, Options{Programs: dir, Settings: SlowFailureDetection})
	group = h.Cgroup + "-outer"
	bin := filepath.Join(dir, "bin")
	must(os.Chmod(dir, 0o755), os.Mkdir(bin, 0o755), cgroup.Make("/"+group+"/host", container.Resources{PIDs: 10_000}))
	delegated, mountCgroups, err := delegateCgroups(group + "/host")
	must(err)

	first := exec.Command("sh", "-c", `read -r _; exec unshare --cgroup sh -ec "$0" 2>&1`, fmt.Sprintf(unprivilegedInit, mountCgroups))
	stdin, err := first.StdinPipe()
	must(err)
	stdout, err := first.StdoutPipe()
	must(err)
	must(startInUserNamespace(first, filepath.Dir(program(t, "troupe")), bin))
	stop = func() {
		stdin.Close()
		_ = first.Wait()
	}
	enter := "#!/bin/sh -e\n"
	for _, d := range delegated {
		must(os.WriteFile(filepath.Join(d, "cgroup.procs"), []byte(strconv.Itoa(first.Process.Pid)), 0))
		if cgroup.Unified() {
			d += "/init"
		}
		enter += fmt.Sprintf("echo 0 >%s/cgroup.procs\n", d)
	}
	enter += fmt.Sprintf(`HOME=/run TMPDIR=/run exec nsenter --target %d -U -m -n -p -i -u -C %s/troupe "$@"`, first.Process.Pid, bin)
	fmt.Fprintln(stdin)
	if line, _ := bufio.NewReader(stdout).ReadString('\n'); line != "ready\n" {
		t.Fatalf("unprivileged host: set-up failed: %s", line)
	}
	must(os.WriteFile(filepath.Join(dir, "troupe"), []byte(enter), 0o755))

	settings := filepath.Join(h.Dir, "lab.yaml")
	must(os.WriteFile(settings, nil, 0o600), os.Chown(settings, unprivilegedRoot, unprivilegedRoot), os.Chown(h.Dir, unprivilegedRoot, unprivilegedRoot))
	h.Up()
	for _, name := range images {
		archive, err := os.ReadFile(Image(t, name))
		must(err)
		h.TroupeIn(string(archive), "image", "load", "-")
	}
	return h
}

// delegateCgroups gives group to unprivilegedRoot. It returns the group's directories, and a script
// that mounts them in a cgroup namespace.
func delegateCgroups(group string) (dirs []string, script string, err error) {
	const root = "/sys/fs/cgroup"
	if cgroup.Unified() { // a cgroup that enables controllers for its children can have no processes
		dirs = []string{filepath.Join(root, group)}
		script = fmt.Sprintf("mount -t cgroup2 none %s; mkdir %[1]s/init; echo 0 >%[1]s/init/cgroup.procs", root)
	} else {
		hierarchies, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup"))
		if err != nil {
			return nil, "", err
		}
		script = "mount -t tmpfs tmpfs " + root
		for _, m := range hierarchies {
			dir := filepath.Join(m.Mountpoint, group)
			if _, err := os.Stat(dir); err != nil || filepath.Dir(m.Mountpoint) != root {
				continue
			}
			dirs = append(dirs, dir)
			script += fmt.Sprintf("\nmkdir %s; mount -t cgroup -o %s none %[1]s", m.Mountpoint, m.VFSOptions)
			for alias := range strings.SplitSeq(filepath.Base(m.Mountpoint), ",") {
				script += fmt.Sprintf("\n[ -e %s ] || ln -s %s %[1]s", filepath.Join(root, alias), m.Mountpoint)
			}
		}
	}
	for _, dir := range dirs {
		for _, file := range []string{".", "cgroup.procs", "cgroup.subtree_control", "cgroup.threads", "tasks"} {
			if err := os.Chown(filepath.Join(dir, file), unprivilegedRoot, unprivilegedRoot); err != nil && !errors.Is(err, os.ErrNotExist) {
				return nil, "", err
			}
		}
	}
	return dirs, script, nil
}

// startInUserNamespace starts c without the outer cgroup mounts, and with programs mounted at
// bin, because only the real root may be able to enter the repository.
func startInUserNamespace(c *exec.Cmd, programs, bin string) error {
	ids := []syscall.SysProcIDMap{{HostID: unprivilegedRoot, Size: 1 << 16}}
	c.Dir, c.SysProcAttr = "/", &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true, Credential: &syscall.Credential{},
	}
	return thread.Apart(func() error {
		for _, step := range []func() error{
			func() error { return unix.Unshare(unix.CLONE_NEWNS) },
			func() error { return unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, "") },
			func() error { return unix.Unmount("/sys/fs/cgroup", unix.MNT_DETACH) },
			func() error { return unix.Mount(programs, bin, "", unix.MS_BIND, "") },
			func() error {
				return unix.Mount("", bin, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_NOSUID|unix.MS_NODEV, "")
			},
		} {
			if err := step(); err != nil {
				return err
			}
		}
		return c.Start()
	})
}
