//go:build integration

package ctrd_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// These tests run real containers. newTestNode (ctrd_test.go) connects to a private containerd with a busybox image,
// whose user "app" has the UID 1000 and the groups 1001 and 2002. The image runs "echo command of the image" in /home,
// sets the variables FROM and BOTH to "image", and has the stop signal SIGQUIT. m.logs collects the containers' output,
// and m.restart simulates an agent restart.

// waitTimeout limits every wait in these tests.
const waitTimeout = 3 * time.Minute

func sandboxSpec(id string) container.SandboxSpec {
	return container.SandboxSpec{
		ID: id, Pod: container.Pod{Namespace: "default", Name: "pod-" + id, UID: id}, Hostname: "host-" + id, QOS: "Burstable",
	}
}

func (m *testNode) sandbox(t testing.TB, spec container.SandboxSpec) container.Sandbox {
	t.Helper()
	sb, err := m.RunSandbox(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	return sb
}

// spec returns a container that runs a shell script in a sandbox.
func (m *testNode) spec(sandbox, id string, script string) container.Spec {
	return container.Spec{
		ID: id, Sandbox: sandbox, Pod: sandboxSpec(sandbox).Pod, Name: "main", Image: image,
		Command: []string{"/bin/sh", "-c", script},
		LogPath: filepath.Join(m.config.DataDir, "logs", id+".log"),
	}
}

func (m *testNode) start(t testing.TB, s container.Spec) {
	t.Helper()
	if err := m.Create(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	if err := m.Start(t.Context(), s.ID); err != nil {
		t.Fatal(err)
	}
}

// waitExit waits until a container has exited.
func (m *testNode) waitExit(t testing.TB, id string) container.Container {
	t.Helper()
	var c container.Container
	must.Eventually(t, waitTimeout, "the exit of "+id, func() bool {
		var err error
		if c, err = m.Container(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		return c.State == container.Exited
	})
	return c
}

// output runs a container until it exits, and returns what it printed.
func (m *testNode) output(t testing.TB, s container.Spec) string {
	t.Helper()
	m.start(t, s)
	if c := m.waitExit(t, s.ID); c.ExitCode != 0 {
		t.Errorf("%s exited with code %d: %s", s.ID, c.ExitCode, m.logs.outputOf(s.ID))
	}
	// The shim copies all output before the task counts as exited, but our reader may lag.
	if err := m.Remove(t.Context(), s.ID); err != nil {
		t.Fatal(err)
	}
	return m.logs.outputOf(s.ID)
}

func TestSpecFieldsTakeEffectInTheContainer(t *testing.T) {
	m := newTestNode(t)
	sb := m.sandbox(t, sandboxSpec("p1"))
	host := t.TempDir()
	if err := os.WriteFile(host+"/file", []byte("from the machine\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	profiles := filepath.Join(m.config.DataDir, "seccomp", "team")
	if err := os.MkdirAll(profiles, 0o755); err != nil {
		t.Fatal(err)
	}
	profile := `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["chmod", "fchmod", "fchmodat", "fchmodat2"], "action": "SCMP_ACT_ERRNO"}]}`
	if err := os.WriteFile(filepath.Join(profiles, "nochmod.json"), []byte(profile), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name   string
		script string
		change func(*container.Spec)
		want   string
	}{
		{"the image's command", "", func(s *container.Spec) { s.Command = nil }, "command of the image\n"},
		{"arguments for the image's entry point", "", func(s *container.Spec) { s.Command, s.Args = nil, []string{"-c", "echo args"} }, "args\n"},
		{"environment", "echo $FROM $BOTH $MINE $HOSTNAME", func(s *container.Spec) { s.Env = []string{"BOTH=container", "MINE=1"} }, "image container 1 host-p1\n"},
		{"working directory of the image", "pwd", nil, "/home\n"},
		{"working directory", "pwd", func(s *container.Spec) { s.WorkingDir = "/tmp" }, "/tmp\n"},
		{"root by default", "id -u; id -g; id -G", nil, "0\n0\n0\n"},
		{"a user by name", "id -u; id -g; id -G; echo $HOME", func(s *container.Spec) { s.Security.User = "app" }, "1000\n1001\n1001 2002\n/home/app\n"},
		{"a user by number", "id -u; id -g", func(s *container.Spec) { s.Security.User = "1000" }, "1000\n1001\n"},
		{"a user that the image lacks", "id -u; id -g", func(s *container.Spec) { s.Security.User = "7:8" }, "7\n8\n"},
		{"groups", "id -u; id -g; id -G", func(s *container.Spec) {
			g := int64(50)
			s.Security.RunAsGroup, s.Security.Groups = &g, []int64{60}
		}, "0\n50\n50 60\n"},
		// a80425fb is the mask of containerd's default capabilities, and 400 is NET_BIND_SERVICE alone.
		{"default capabilities", "grep CapEff /proc/self/status", nil, "CapEff:\t00000000a80425fb\n"},
		{"fewer capabilities", "grep CapEff /proc/self/status", func(s *container.Spec) {
			s.Security.DropCaps, s.Security.AddCaps = []string{"ALL"}, []string{"NET_BIND_SERVICE"}
		}, "CapEff:\t0000000000000400\n"},
		{"unknown capabilities", "grep CapEff /proc/self/status", func(s *container.Spec) {
			s.Security.DropCaps, s.Security.AddCaps = []string{"SYS_MKNOD"}, []string{"FLY"}
		}, "CapEff:\t00000000a80425fb\n"},
		{"no new privileges", "grep NoNewPrivs /proc/self/status", func(s *container.Spec) { s.Security.NoNewPrivs = true }, "NoNewPrivs:\t1\n"},
		// In /proc, the seccomp mode 2 means that a filter is active.
		{"seccomp by default", "grep ^Seccomp: /proc/self/status", nil, "Seccomp:\t2\n"},
		{"no seccomp", "grep ^Seccomp: /proc/self/status", func(s *container.Spec) { s.Security.Seccomp = "Unconfined" }, "Seccomp:\t0\n"},
		{"seccomp by a profile of the machine", "grep ^Seccomp: /proc/self/status; chmod 600 /tmp 2>/dev/null || echo no", func(s *container.Spec) {
			s.Security.Seccomp = "localhost/team/nochmod.json"
		}, "Seccomp:\t2\nno\n"},
		{"masked paths", "touch /proc/sys/x 2>/dev/null || echo no", func(s *container.Spec) { s.Security.MaskedPaths = true }, "no\n"},
		{"a root that cannot be written", "touch /x 2>/dev/null || echo no", func(s *container.Spec) { s.Security.ReadOnlyRoot = true }, "no\n"},
		{"masked interrupts", "wc -c </proc/interrupts", func(s *container.Spec) { s.Security.MaskedPaths = true }, "0\n"},
		{"hosts with a read-only root", "touch /etc/hosts && echo yes", func(s *container.Spec) { s.Security.ReadOnlyRoot = true }, "yes\n"},
		{"a relative message path", "ls /message", func(s *container.Spec) { s.TerminationMessagePath = "message" }, "/message\n"},
		{"its own process IDs", "echo $$", nil, "1\n"},
		{"files of the pod", "cat /etc/hostname; hostname; grep -c host-p1 /etc/hosts; test -f /etc/resolv.conf && echo yes", nil, "host-p1\nhost-p1\n1\nyes\n"},
		{"address of the pod", "ip -4 -o addr show eth0 | awk '{print $4}'", nil, sb.Addr.String() + "/32\n"},
		{"a mount", "cat /mnt/file; echo x >/mnt/new; touch /ro/x 2>/dev/null || echo no", func(s *container.Spec) {
			s.Mounts = []container.Mount{{HostPath: host, ContainerPath: "/mnt"}, {HostPath: host, ContainerPath: "/ro", ReadOnly: true}}
		}, "from the machine\nno\n"},
		// The case above has created the file "new".
		{"mounts inside each other in any order", "ls /a /a/b", func(s *container.Spec) {
			s.Mounts = []container.Mount{{HostPath: host, ContainerPath: "/a/b"}, {HostPath: host, ContainerPath: "/a", ReadOnly: false}}
			if err := os.MkdirAll(host+"/b", 0o755); err != nil {
				t.Fatal(err)
			}
		}, "/a:\nb\nfile\nnew\n\n/a/b:\nb\nfile\nnew\n"},
		{"a mount instead of the pod's hosts", "cat /etc/hosts", func(s *container.Spec) {
			s.Mounts = []container.Mount{{HostPath: host + "/file", ContainerPath: "/etc/hosts"}}
		}, "from the machine\n"},
		{"a terminal", "tty; echo err >&2", func(s *container.Spec) { s.TTY = true }, "/dev/pts/0\r\nerr\r\n"},
		{"both streams", "echo out; echo err >&2", nil, "out\nerr\n"},
		{"a device", "test -c /dev/fuse && echo yes; test -c /dev/null && echo yes", func(s *container.Spec) { s.Devices = []container.Device{{HostPath: "/dev/fuse"}} }, "yes\nyes\n"},
		{
			"privileges", "grep ^Seccomp: /proc/self/status; grep ' /sys' /proc/mounts | grep -c ' ro,'; mkdir /tmp/m; mount -t tmpfs none /tmp/m && echo mounted; test -c /dev/fuse && echo devices",
			func(s *container.Spec) { s.Security.Privileged = true }, "Seccomp:\t0\n0\nmounted\ndevices\n",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := m.spec("p1", strings.ReplaceAll(strings.ReplaceAll(c.name, " ", "-"), "'", ""), c.script)
			if c.change != nil {
				c.change(&s)
			}
			if got := m.output(t, s); got != c.want && !(c.name == "both streams" && got == "err\nout\n") {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
	for _, c := range []struct {
		name    string
		change  func(*container.Spec)
		wantErr string
	}{
		{"unknown-user", func(s *container.Spec) { s.Security.User = "nobody-knows" }, "nobody-knows"},
		{"root-refused", func(s *container.Spec) { s.Security.RunAsNonRoot = true }, "runAsNonRoot"},
		{"unknown-profile", func(s *container.Spec) { s.Security.Seccomp = "x" }, `"x"`},
		{"no-such-profile", func(s *container.Spec) { s.Security.Seccomp = "localhost/none.json" }, m.config.DataDir + "/seccomp/none.json"},
		{"profile-elsewhere", func(s *container.Spec) { s.Security.Seccomp = "localhost/../x.json" }, `"../x.json"`},
		{"absolute-profile", func(s *container.Spec) { s.Security.Seccomp = "localhost//etc/x.json" }, `"/etc/x.json"`},
		{"relative-mount", func(s *container.Spec) {
			s.Mounts = []container.Mount{{HostPath: "rel", ContainerPath: "/x"}}
		}, "rel"},
		{"no/id", func(s *container.Spec) { s.ID = "a/../b" }, "a/../b"},
	} {
		s := m.spec("p1", c.name, "true")
		c.change(&s)
		if err := m.Create(t.Context(), s); !errors.Is(err, container.ErrInvalid) || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: got %v, want ErrInvalid that names the cause", c.name, err)
		}
	}
}

func TestContainersOfAPodShareEverything(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	first := m.spec("p1", "c1", "echo shared >/dev/shm/x; nc -l -p 80 -e echo hello; sleep 1000")
	m.start(t, first)
	var wg sync.WaitGroup
	for _, id := range []string{"c2", "c3"} {
		wg.Go(func() { m.start(t, m.spec("p1", id, "sleep 1000")) })
	}
	wg.Wait()
	shims, err := exec.Command("pgrep", "-f", container.Shim+" -namespace "+m.config.Namespace+" ").Output()
	if err != nil || bytes.Count(shims, []byte("\n")) != 1 {
		t.Errorf("shims of one pod: %q, %v; want exactly one", shims, err)
	}
	var out bytes.Buffer
	must.Eventually(t, waitTimeout, "c1's file and port seen in c2", func() bool {
		out.Reset()
		code, err := m.Exec(t.Context(), "c2", container.ExecSpec{
			Command: []string{"sh", "-c", "cat /dev/shm/x && nc 127.0.0.1 80"}, Stdout: &out,
		})
		if err != nil {
			t.Fatal(err)
		}
		return code == 0
	})
	if out.String() != "shared\nhello\n" {
		t.Errorf("c2 does not see what the pod shares: it printed %q", &out)
	}
	ns := func(id, kind string) string {
		c, err := m.Container(t.Context(), id)
		if err != nil {
			t.Fatal(err)
		}
		link, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", c.PID, kind))
		if err != nil {
			t.Fatal(err)
		}
		return link
	}
	for _, kind := range []string{"net", "ipc", "uts"} {
		if ns("c1", kind) != ns("c2", kind) {
			t.Errorf("the containers have different %s namespaces", kind)
		}
	}
	if ns("c1", "pid") == ns("c2", "pid") {
		t.Error("the containers share a PID namespace")
	}
}

func TestMemoryLimit(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "x=a; while :; do x=$x$x; done")
	s.Resources.Memory = 20 << 20
	m.start(t, s)
	if c := m.waitExit(t, "c1"); !c.OOMKilled || c.ExitCode != 137 {
		t.Errorf("got %+v, want an OOM kill with code 137", c)
	}
}

func TestProcessLimitOfThePod(t *testing.T) {
	m := newTestNode(t)
	spec := sandboxSpec("p1")
	spec.Resources.PIDs = 20
	m.sandbox(t, spec)
	m.start(t, m.spec("p1", "c1", "for i in $(seq 50); do sleep 1000 & done; wait"))
	must.Eventually(t, waitTimeout, "the limit is hit", func() bool { return strings.Contains(m.logs.outputOf("c1"), "can't fork") })
}

// A killed container exits without a CPU limit. Its pod's limit is restored afterwards.
func TestCPULimitIsLiftedDuringAKill(t *testing.T) {
	m := newTestNode(t)
	spec := sandboxSpec("p1")
	spec.Resources.CPUQuota = 50_000
	m.sandbox(t, spec)
	limit := func(below string) string {
		for _, file := range []string{"/sys/fs/cgroup/cpu%s/cpu.cfs_quota_us", "/sys/fs/cgroup%s/cpu.max"} {
			found, _ := filepath.Glob(fmt.Sprintf(file, cgroup.Path(m.config.CgroupParent, spec.QOS, "p1")+below))
			if len(found) != 1 {
				continue
			}
			if raw, err := os.ReadFile(found[0]); err == nil {
				return strings.Fields(string(raw))[0]
			}
		}
		return "unknown"
	}
	c := m.spec("p1", "c1", "sleep 1000")
	c.Resources.CPUQuota = 20_000
	m.start(t, c)
	if own, pod := limit("/*"), limit(""); own != "20000" || pod != "50000" {
		t.Errorf("the container's quota is %s and the pod's %s, want 20000 and 50000", own, pod)
	}
	if err := m.Signal(t.Context(), "c1", syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	m.waitExit(t, "c1")
	if own, pod := limit("/*"), limit(""); own != "-1" && own != "max" || pod != "50000" {
		t.Errorf("after the kill, the container's quota is %s and the pod's %s, want none and 50000", own, pod)
	}
	if err := m.Signal(t.Context(), "c1", syscall.SIGKILL); err != nil { // it has already exited
		t.Fatal(err)
	}
	if pod := limit(""); pod != "50000" {
		t.Errorf("after another signal, the pod's quota is %s, want 50000", pod)
	}
}

// containerd reports no status for a container whose shim does not respond.
func TestStatusAndSignalsWorkWithAStalledShim(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	c, err := m.Container(t.Context(), "c1")
	if err != nil {
		t.Fatal(err)
	}
	shim, _ := m.shimOf(t, "c1")
	if err := syscall.Kill(shim, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Kill(shim, syscall.SIGCONT) }()
	if c, err := m.Container(t.Context(), "c1"); err != nil || c.State != container.Running {
		t.Errorf("got %+v, %v; want a running container", c, err)
	}
	// A signal needs no shim. Process 1 cannot ignore this one.
	if err := m.Signal(t.Context(), "c1", syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, waitTimeout, "the container's process is stopped", func() bool {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.PID))
		return strings.Contains(string(status), "(stopped)")
	})
}

func TestTerminationMessage(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "echo goodbye >/dev/termination-log; exit 1")
	s.TerminationMessagePath = "/dev/termination-log"
	s.Security.User = "app"
	m.start(t, s)
	c := m.waitExit(t, "c1")
	raw, err := os.ReadFile(c.TerminationMessagePath)
	if err != nil || string(raw) != "goodbye\n" {
		t.Errorf("message %q, %v; want goodbye", raw, err)
	}
	if c.StopSignal != syscall.SIGQUIT {
		t.Errorf("stop signal %v, not the image's", c.StopSignal)
	}
}

func TestStdin(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "cat; echo end")
	s.Stdin = true
	m.start(t, s)
	for _, text := range []string{"one\n", "two\n"} {
		in, err := m.Stdin(t.Context(), "c1")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(in, text); err != nil {
			t.Fatal(err)
		}
		in.Close()
		must.Eventually(t, waitTimeout, text, func() bool { return strings.HasSuffix(m.logs.outputOf("c1"), text) })
	}
	if err := m.CloseStdin(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	m.waitExit(t, "c1")
	must.Eventually(t, waitTimeout, "its last line", func() bool { return m.logs.outputOf("c1") == "one\ntwo\nend\n" })
}

func TestDial(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "exec httpd -f -p 127.0.0.1:80 -h /etc"))
	var conn net.Conn
	must.Eventually(t, waitTimeout, "httpd listens on the pod's loopback address", func() (ok bool) {
		var err error
		conn, err = m.Dial(t.Context(), "p1", 80)
		return err == nil
	})
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /group HTTP/1.0\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if page, err := io.ReadAll(conn); err != nil || !strings.Contains(string(page), "extra:x:2002:app") {
		t.Errorf("response %q, %v; want the container's /etc/group", page, err)
	}
}

func TestTerminalIsResized(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "while :; do stty size; sleep 0.05; done")
	s.TTY = true
	m.start(t, s)
	if err := m.Resize(t.Context(), "c1", container.Size{Width: 81, Height: 26}); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, waitTimeout, "the container sees its size", func() bool { return strings.Contains(m.logs.outputOf("c1"), "26 81\r\n") })

	sizes := make(chan container.Size, 1)
	sizes <- container.Size{Width: 100, Height: 33}
	var out bytes.Buffer
	code, err := m.Exec(t.Context(), "c1", container.ExecSpec{
		Command: []string{"sh", "-c", "until test \"$(stty size 2>/dev/null)\" = '33 100'; do sleep 0.01; done; echo seen"},
		TTY:     true, Stdout: &out, Resize: sizes,
	})
	if err != nil || code != 0 || out.String() != "seen\r\n" {
		t.Errorf("exec with a terminal: %d, %q, %v", code, &out, err)
	}
}

// processes returns the output of ps in a container.
func (m *testNode) processes(t testing.TB, id string) string {
	t.Helper()
	var out bytes.Buffer
	if _, err := m.Exec(t.Context(), id, container.ExecSpec{Command: []string{"ps"}, Stdout: &out}); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestExecIsKilledWithItsContext(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		_, err := m.Exec(ctx, "c1", container.ExecSpec{Command: []string{"sh", "-c", "trap '' TERM; while :; do sleep 777; done"}})
		done <- err
	}()
	runs := func() bool { return strings.Contains(m.processes(t, "c1"), "trap ''") }
	must.Eventually(t, waitTimeout, "the process runs", runs)
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("exec: %v; want context.Canceled", err)
	}
	must.Eventually(t, waitTimeout, "the process is gone", func() bool { return !runs() })
	// Only the container's own stdout and stderr must remain.
	if left, err := os.ReadDir(filepath.Join(m.config.RunDir, "io/c1")); err != nil || len(left) != 2 {
		t.Errorf("FIFOs left: %v, %v", left, err)
	}
}

// The increasing timeouts expire at each step of an exec's start.
func TestExecTimeoutLeaksNoProcess(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	for i := range 60 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+1)*time.Millisecond)
		if _, err := m.Exec(ctx, "c1", container.ExecSpec{Command: []string{"sleep", "777"}}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("exec for %d ms: %v", i+1, err)
		}
		cancel()
	}
	if left := m.processes(t, "c1"); strings.Contains(left, "sleep 777") {
		t.Errorf("an exec's process is still running:\n%s", left)
	}
}

func TestRebootShowsAsExitedUnknown(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "ran", "sleep 1000"))
	m.start(t, m.spec("p1", "done", "exit 4"))
	if err := m.Create(t.Context(), m.spec("p1", "fresh", "true")); err != nil {
		t.Fatal(err)
	}
	m.waitExit(t, "done")
	// What a reboot does: no process, no task, nothing under the run directory.
	for _, id := range []string{"ran", "done"} {
		for _, args := range [][]string{{"tasks", "kill", "-s", "SIGKILL", id}, {"tasks", "delete", "-f", id}} {
			_ = exec.Command("ctr", append([]string{"-a", m.config.Address, "-n", m.config.Namespace}, args...)...).Run()
		}
	}
	must.Eventually(t, waitTimeout, "the task is gone", func() bool {
		out, err := exec.Command("ctr", "-a", m.config.Address, "-n", m.config.Namespace, "tasks", "ls", "-q").Output()
		return err == nil && len(out) == 0
	})
	if err := m.Runtime.Close(); err != nil {
		t.Fatal(err)
	}
	// The exit that ctr caused was recorded, which would not happen in a reboot.
	if err := os.Remove(filepath.Join(m.config.DataDir, "pods/p1/containers/ran/exit.json")); err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	for _, pin := range []string{"net", "ipc", "uts", "shm"} {
		if err := unix.Unmount(filepath.Join(m.config.RunDir, "netns/p1", pin), unix.MNT_DETACH); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(m.config.RunDir); err != nil {
		t.Fatal(err)
	}
	m.Runtime = m.connect(t)
	if err := m.Configure(t.Context(), suite.Network); err != nil {
		t.Fatal(err)
	}
	all, err := m.Containers(t.Context())
	if err != nil || len(all) != 3 {
		t.Fatalf("got %+v, %v; want 3 containers", all, err)
	}
	for i, want := range []container.Container{
		{ID: "done", State: container.Exited, ExitKnown: true, ExitCode: 4},
		{ID: "fresh", State: container.Created},
		{ID: "ran", State: container.Exited},
	} {
		if c := all[i]; c.ID != want.ID || c.State != want.State || c.ExitKnown != want.ExitKnown || c.ExitCode != want.ExitCode {
			t.Errorf("%+v, want %+v", c, want)
		}
	}
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "next", "sleep 1000"))
	if err := m.Start(t.Context(), "ran"); !errors.Is(err, container.ErrNotReady) {
		t.Errorf("start a container that ran before the reboot: got %v, want ErrNotReady", err)
	}
	if err := m.Start(t.Context(), "fresh"); err != nil {
		t.Errorf("start a container that was only created: %v", err)
	}
}

// Containers keep running without containerd. When it is back, a Gap event tells subscribers that they may have missed
// events, and an exit in the meantime has its code.
func TestContainerdKilledAndStarted(t *testing.T) {
	// Use a separate containerd, so that other tests are unaffected.
	dir := filepath.Join(base, "own")
	private := ctrd.PrivateConfig{RunDir: filepath.Join(dir, "run"), DataDir: filepath.Join(dir, "data"), Log: newTestNode(t).config.Log}
	d, err := ctrd.Private(t.Context(), private)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := ctrd.Private(t.Context(), private); err != nil || again.PID != d.PID {
		t.Fatalf("the running containerd was not adopted: %+v, %v", again, err)
	}
	m := &testNode{logs: newFakeKeeper(t)}
	m.config = ctrd.Config{
		Address: d.Address, RunDir: private.RunDir, DataDir: private.DataDir, CgroupParent: suite.CgroupParent(), Logs: m.logs, Log: private.Log,
		ShimPath: ourShim(t),
	}
	m.Runtime = m.connect(t)
	defer func() {
		m.wipe(t)
		if err := d.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	archive, err := busybox()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Import(t.Context(), bytes.NewReader(archive)); err != nil {
		t.Fatal(err)
	}
	if err := m.Configure(t.Context(), suite.Network); err != nil {
		t.Fatal(err)
	}
	events := make(chan container.Event, 100)
	defer m.Subscribe(func(e container.Event) { events <- e })()
	await := func(kind container.EventKind, id string) {
		t.Helper()
		for late := time.After(waitTimeout); ; {
			select {
			case e := <-events:
				if e.Kind == kind && e.ContainerID == id {
					return
				}
			case <-late:
				t.Fatalf("no event %d of %q", kind, id)
			}
		}
	}
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "i=0; while :; do echo $i; i=$((i+1)); sleep 0.01; done"))
	m.start(t, m.spec("p1", "c2", "sleep 1000"))
	before, err := m.Containers(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if err := syscall.Kill(d.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := d.Wait(t.Context()); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, waitTimeout, "calls return ErrGone", func() bool {
		_, err := m.Containers(t.Context())
		return errors.Is(err, container.ErrGone)
	})
	if err := syscall.Kill(int(before[1].PID), syscall.SIGKILL); err != nil { // while containerd is down
		t.Fatal(err)
	}
	lines := len(m.logs.outputOf("c1"))
	must.Eventually(t, waitTimeout, "c1 keeps printing", func() bool { return len(m.logs.outputOf("c1")) > lines })
	if d, err = ctrd.Private(t.Context(), private); err != nil {
		t.Fatal(err)
	}
	await(container.Gap, "")
	after, err := m.Containers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if after[0].PID != before[0].PID || after[0].State != container.Running || !after[0].StartedAt.Equal(before[0].StartedAt) {
		t.Errorf("c1 was %+v, is %+v", before[0], after[0])
	}
	if c := m.waitExit(t, "c2"); c.ExitCode != 137 {
		t.Errorf("c2, killed meanwhile: %+v; want exit code 137", c)
	}
	if err := m.Signal(t.Context(), "c1", syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	await(container.ContainerExited, "c1")
	m.start(t, m.spec("p1", "c3", "true"))
	await(container.ContainerExited, "c3")
}

func TestExternalRemovalIsDetected(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	removed := make(chan string, 10)
	defer m.Subscribe(func(e container.Event) {
		if e.Kind == container.Removed {
			removed <- e.ContainerID
		}
	})()
	ctr := func(args ...string) {
		t.Helper()
		if out, err := exec.Command("ctr", append([]string{"-a", m.config.Address, "-n", m.config.Namespace}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("ctr %v: %v: %s", args, err, out)
		}
	}
	ctr("tasks", "rm", "-f", "c1")
	must.Eventually(t, waitTimeout, "the exit code is recorded", func() bool {
		c, err := m.Container(t.Context(), "c1")
		return err == nil && c.State == container.Exited && c.ExitKnown && c.ExitCode == 137
	})
	ctr("containers", "rm", "c1")
	select {
	case id := <-removed:
		if id != "c1" {
			t.Errorf("removed: %s; want c1", id)
		}
	case <-time.After(waitTimeout):
		t.Fatal("no Removed event arrived")
	}
	if _, err := m.Container(t.Context(), "c1"); !errors.Is(err, container.ErrNotFound) {
		t.Errorf("container: %v; want ErrNotFound", err)
	}
	if err := m.Create(t.Context(), m.spec("p1", "c1", "exit 9")); err != nil {
		t.Fatal(err)
	}
	if err := m.Start(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	if c := m.waitExit(t, "c1"); c.ExitCode != 9 {
		t.Errorf("the re-created container is %+v, want exit code 9", c)
	}
	// Foreign containers in the namespace are listed, so that they can be removed.
	ctr("run", "-d", "docker.io/library/busybox:latest", "stranger", "sleep", "1000")
	all, err := m.Containers(t.Context())
	if err != nil || len(all) != 2 || all[1].ID != "stranger" {
		t.Fatalf("got %+v, %v; want c1 and the foreign container", all, err)
	}
	if err := m.Remove(t.Context(), "stranger"); err != nil {
		t.Fatal(err)
	}
}

// Target is an ephemeral container's targetContainerName. A pin is a bind mount that keeps a namespace open.
func TestContainerJoinsItsTargetsPIDNamespace(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "exec sleep 777"))
	debugger := m.spec("p1", "look", "tr '\\0' ' ' </proc/1/cmdline")
	debugger.Name, debugger.Target = "look", "main"
	pin := filepath.Join(m.config.RunDir, "netns", "p1", "pid-look")
	if err := m.Create(t.Context(), debugger); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(pin); err != nil {
		t.Error(err)
	}
	if out := m.output(t, debugger); out != "sleep 777 " {
		t.Errorf("process 1 is %q; want the target's sleep", out)
	}
	if _, err := os.Stat(pin); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("its pin is left: %v", err)
	}
	// With a shared or host PID namespace, Target is ignored.
	host := sandboxSpec("p2")
	host.HostPID = true
	m.sandbox(t, host)
	debugger = m.spec("p2", "host", "test $$ != 1 && echo others")
	debugger.Target = "nobody"
	if out := m.output(t, debugger); out != "others\n" {
		t.Errorf("with hostPID: got %q, want others", out)
	}
}

func TestStartRacesWithShimExit(t *testing.T) {
	// The last container of a pod is removed while the next one starts, again and again.
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c0", "sleep 1000"))
	for i := range 20 {
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := m.Remove(t.Context(), fmt.Sprint("c", i)); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() {
			s := m.spec("p1", fmt.Sprint("c", i+1), "sleep 1000")
			err := m.Create(t.Context(), s)
			if err == nil {
				err = m.Start(t.Context(), s.ID)
			}
			if err != nil {
				t.Error(err)
			}
		})
		wg.Wait()
	}
}

// With shareProcessNamespace, troupe-keeper is the pod's PID 1, like Kubernetes' pause container.
func TestSharedProcessIDs(t *testing.T) {
	keeper, err := build("troupe-keeper")
	if err != nil {
		t.Fatal(err)
	}
	m := newTestNode(t)
	m.restart(t, func(c *ctrd.Config) { c.KeeperPath = keeper })
	spec := sandboxSpec("p1")
	spec.SharePID = true
	for range 2 {
		m.sandbox(t, spec)
	}
	m.start(t, m.spec("p1", "c1", "exec sleep 777"))
	out := m.output(t, m.spec("p1", "c2", "cat /proc/1/cmdline | tr '\\0' ' '; ps | grep -c '[s]leep 777'"))
	if out != "/troupe-keeper init 1\n" {
		t.Errorf("c2 does not see what the pod shares: it printed %q", out)
	}
	guaranteed := m.spec("p1", "guaranteed", "test $(cat /proc/1/oom_score_adj) -le $(cat /proc/self/oom_score_adj) && echo yes")
	guaranteed.Resources.OOMScoreAdj = -997
	if m.output(t, guaranteed) != "yes\n" {
		t.Error("the OOM killer prefers the init process to a container")
	}
	all, err := m.Containers(t.Context())
	if err != nil || len(all) != 1 {
		t.Errorf("containers %+v, %v; want only c1, without the init process", all, err)
	}
	removed := make(chan container.Event, 10)
	defer m.Subscribe(func(e container.Event) { removed <- e })()
	if out, err := exec.Command("ctr", "-a", m.config.Address, "-n", m.config.Namespace, "tasks", "kill", "-s", "SIGKILL", "p1-init").CombinedOutput(); err != nil {
		t.Fatalf("kill the init process: %v: %s", err, out)
	}
	m.waitExit(t, "c1")
	must.Eventually(t, waitTimeout, "the sandbox is not ready", func() bool {
		sandboxes, err := m.Sandboxes(t.Context())
		return err == nil && len(sandboxes) == 1 && !sandboxes[0].Ready
	})
	m.sandbox(t, spec)
	m.start(t, m.spec("p1", "c3", "sleep 1000"))
}
