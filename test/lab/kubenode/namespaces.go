package kubenode

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// initScript is process 1 of the node. It starts in the node's directory, with the hostname as its argument. It prints
// its outer PID once the mounts are ready, and reaps orphans until its standard input closes. The kernel then kills
// all the node's processes, even if the test has crashed.
const initScript = `
read -r pid _ </proc/self/stat
mount -n -t proc proc /proc
hostname "$1"
mount -n -t tmpfs -o mode=755 tmpfs /run
[ -d "$PWD" ] || mount -n --no-canonicalize -o rbind,X-mount.mkdir . "$PWD" # test/isolate puts it below /run
cd "$PWD"
for dir in var/lib var/log; do
	mkdir -p $dir
	mount -n --bind $dir /$dir
done
for file in $(find proc/sys -type f); do mount -n --bind $file /$file; done
mount -n --make-rshared /
echo 1 >/proc/sys/net/ipv4/ip_forward
[ -d /proc/sys/net/bridge ] || modprobe br_netfilter
echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
echo "$pid"
cat
exit
`

// kubeletSysctls are the values that kubelet requires. They would apply to the whole machine, so the node sees plain
// files in their place.
var kubeletSysctls = map[string]string{
	"kernel/keys/root_maxbytes": "25000000",
	"kernel/keys/root_maxkeys":  "1000000",
	"kernel/panic":              "10",
	"kernel/panic_on_oops":      "1",
	"vm/overcommit_memory":      "1",
	"vm/panic_on_oom":           "0",
}

// createNamespaces adds PID, mount and UTS namespaces and a cgroup to the host's network namespace.
func (n *Node) createNamespaces() {
	h := n.Host
	h.Exec("ip", "route", "add", "default", "via", h.Options.Switch.Addr().String())
	for name, value := range kubeletSysctls {
		n.writeFile("proc/sys/"+name, value+"\n")
	}
	must.Succeed(n.t, cgroup.Make("/"+h.Cgroup, container.Resources{}))
	n.t.Cleanup(n.removeLeftovers)

	c := h.Command(context.Background(), "unshare", "--pid", "--kill-child", "--mount", "--propagation=private", "--uts", "bash", "-ec", initScript, "init", h.Name)
	c.Dir = h.Dir
	c.Stderr = os.Stderr
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // shields it from Ctrl-C
	stdin, err := c.StdinPipe()
	must.Succeed(n.t, err)
	stdout, err := c.StdoutPipe()
	must.Succeed(n.t, err)
	must.Succeed(n.t, c.Start())
	n.t.Cleanup(func() {
		stdin.Close()
		must.Succeed(n.t, c.Wait())
	})
	if _, err := fmt.Fscan(stdout, &n.initPID); err != nil {
		n.t.Fatalf("create the namespaces of the Kubernetes node: %v; see the output above", err)
	}
}

// removeLeftovers removes what outlives the node's processes, because the host would report it as a leak.
func (n *Node) removeLeftovers() {
	h := n.Host
	n.await("the node's cgroup is removed", func(context.Context) error { return cgroup.Remove("/" + h.Cgroup) })
	h.Exec("nft", "flush", "ruleset")
	n.await("the kernel has deleted the pods' links", func(context.Context) error {
		if links := h.Exec("ip", "-oneline", "link"); strings.Contains(links, "master "+bridge) {
			return fmt.Errorf("some remain: %s", links)
		}
		return nil
	})
	h.Exec("ip", "route", "flush", podCIDR)
}

// Command returns a command that runs in the node's namespaces, with Kubernetes' programs on the PATH and no other
// environment.
func (n *Node) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	enter := []string{"--target", strconv.Itoa(n.initPID), "--pid", "--mount", "--uts", "--net", "--", name}
	c := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
	c.Env = []string{"PATH=" + n.programs + ":" + os.Getenv("PATH")}
	return c
}

// Processes returns the PIDs of the node's processes with that program name, except those in containers.
// [lab.Host.Processes] finds those.
func (n *Node) Processes(name string) (pids []int) {
	n.t.Helper()
	nodeNamespace, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", n.initPID))
	must.Succeed(n.t, err)
	entries, err := os.ReadDir("/proc")
	must.Succeed(n.t, err)
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		// Both are empty if the process has exited.
		namespace, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", pid))
		argv, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		program, _, _ := strings.Cut(string(argv), "\x00")
		if namespace == nodeNamespace && filepath.Base(program) == name {
			pids = append(pids, pid)
		}
	}
	return pids
}
