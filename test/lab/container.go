package lab

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/runtime/cgroup"
)

const nodeImage = "localhost/troupe:0"

// Engine runs the container image of a node with containerd, and adds what Docker would: a bridge
// network, volumes and published ports. The network namespace of its switch is the engine's host.
type Engine struct {
	*Switch
	containerd *Containerd
	dir        string
	namespace  string // in containerd, and the parent cgroup of the containers
}

// StartEngine starts containerd, and imports the image of "make node-image".
func StartEngine(t TB) *Engine {
	t.Helper()
	e := &Engine{Switch: NewSwitch(t), dir: shortDir(t), namespace: envtest.UniqueName()}
	t.Cleanup(func() { removeDir(t, e.dir) })
	e.containerd, e.routed = StartContainerd(t), true
	e.mustCtr("images", "import", built(t, "node-image", "node-image.tar"))
	t.Cleanup(func() {
		e.mustCtr("images", "remove", "--sync", nodeImage)
		Eventually(t, waitTimeout, "the engine's namespace is empty", func() error {
			_, err := e.containerd.ctr("namespaces", "remove", e.namespace)
			return errors.Join(err, cgroup.Remove(e.namespace))
		})
	})
	return e
}

func (e *Engine) ctr(args ...string) *exec.Cmd {
	return exec.Command("ctr", append([]string{"--address", e.containerd.Address, "--namespace", e.namespace}, args...)...)
}

func (e *Engine) mustCtr(args ...string) {
	e.t.Helper()
	if _, err := output(e.ctr(args...)); err != nil {
		e.t.Fatalf("%v", err)
	}
}

// Troupe is the CLI on the engine's host.
func (e *Engine) Troupe(args ...string) *exec.Cmd {
	return e.Command(program(e.t, "troupe"), args...)
}

// ContainerOptions are the counterparts of the flags of "docker run".
type ContainerOptions struct {
	Hostname     string
	Unprivileged bool
	HostCgroups  bool              // the host's cgroup namespace, which is Docker's default on cgroup v1
	Memory       int64             // limit in bytes
	Volume       string            // name of the volume for the data directory; empty for none
	Files        map[string]string // path in the container → file of the host, mounted read-only
	Resolver     string            // the nameserver in /etc/resolv.conf
	Args         []string          // for the entry point
}

// Container is a container of the node's image.
type Container struct {
	Addr netip.Addr

	engine  *Engine
	id, dir string
	task    *exec.Cmd     // the ctr that is attached to the running container
	exited  chan struct{} // closed when task has exited
	removed bool
}

// Create creates a container, which is removed when the test ends.
func (e *Engine) Create(o ContainerOptions) *Container {
	e.t.Helper()
	c := &Container{engine: e, id: envtest.UniqueName()}
	c.dir = filepath.Join(e.dir, c.id)
	volume, resolvConf, uts := filepath.Join(e.dir, "volumes", o.Volume), filepath.Join(c.dir, "resolv.conf"), filepath.Join(c.dir, "uts")
	if err := errors.Join(os.Mkdir(c.dir, 0o755), os.MkdirAll(volume, 0o755), os.WriteFile(uts, nil, 0o644),
		os.WriteFile(resolvConf, []byte("nameserver "+o.Resolver+"\n"), 0o644)); err != nil {
		e.t.Fatalf("%v", err)
	}
	if _, err := output(exec.Command("unshare", "--uts="+uts, "hostname", o.Hostname)); err != nil {
		e.t.Fatalf("%v", err)
	}
	args := []string{
		"containers", "create", "--allow-new-privs", "--memory-limit", strconv.FormatInt(o.Memory, 10),
		"--with-ns", "network:" + c.netns(), "--with-ns", "uts:" + uts,
		"--mount", "type=cgroup,src=cgroup,dst=/sys/fs/cgroup,options=nosuid:nodev:noexec",
	}
	bind := func(from, to, mode string) {
		args = append(args, "--mount", fmt.Sprintf("type=bind,src=%s,dst=%s,options=rbind:%s", from, to, mode))
	}
	if !o.Unprivileged {
		args = append(args, "--privileged")
	}
	if !o.HostCgroups {
		args = append(args, "--with-ns", "cgroup:")
	}
	if o.Volume != "" {
		bind(volume, "/var/lib/troupe", "rw")
	}
	if o.Resolver != "" {
		bind(resolvConf, "/etc/resolv.conf", "ro")
	}
	for to, from := range o.Files {
		bind(from, to, "ro")
	}
	args = append(args, nodeImage, c.id)
	if len(o.Args) > 0 { // ctr replaces the entry point too
		args = append(append(args, "/usr/local/lib/troupe/entrypoint"), o.Args...)
	}
	e.mustCtr(args...)
	e.t.Cleanup(c.Remove)
	return c
}

func (c *Container) netns() string { return filepath.Join(c.dir, "netns") }

func (c *Container) logFile() string { return filepath.Join(c.dir, "log") }

// CgroupDir is the host's directory for the container's memory cgroup.
func (c *Container) CgroupDir() string {
	if cgroup.Unified() {
		return filepath.Join("/sys/fs/cgroup", c.engine.namespace, c.id)
	}
	return filepath.Join("/sys/fs/cgroup/memory", c.engine.namespace, c.id)
}

// Start starts the container in a new network namespace and with a new address, and does not wait for it.
func (c *Container) Start() {
	e := c.engine
	e.t.Helper()
	_ = unix.Unmount(c.netns(), unix.MNT_DETACH) // there is none at the first start
	c.Addr = e.Next()
	err := makeNetwork(c.netns())
	if err == nil {
		err = e.plug(&Host{ID: c.id, ns: c.netns(), Addr: c.Addr})
	}
	if err != nil {
		e.t.Fatalf("network of the container: %v", err)
	}
	log, err := os.Create(c.logFile())
	if err != nil {
		e.t.Fatalf("%v", err)
	}
	defer log.Close()
	task, exited := e.ctr("tasks", "start", "--fifo-dir", c.dir, c.id), make(chan struct{})
	task.Stdout, task.Stderr = log, log
	if err := task.Start(); err != nil {
		e.t.Fatalf("%v", err)
	}
	c.task, c.exited = task, exited
	go func() {
		_ = task.Wait() // [Container.Wait] returns the exit code
		close(exited)
	}()
}

// Publish forwards a port of 127.0.0.1 on the engine's host to the container, in place of all other published ports.
func (c *Container) Publish(hostPort, port int) {
	e := c.engine
	e.t.Helper()
	if err := inNetwork(e.ns, func() error { return os.WriteFile("/proc/sys/net/ipv4/conf/all/route_localnet", []byte("1"), 0o644) }); err != nil {
		e.t.Fatalf("%v", err)
	}
	e.nft(fmt.Sprintf(`add table ip published; flush table ip published
add chain ip published output { type nat hook output priority -100; }
add chain ip published postrouting { type nat hook postrouting priority 100; }
add rule ip published output ip daddr 127.0.0.1 tcp dport %d dnat to %s:%d
add rule ip published postrouting ct status dnat masquerade`, hostPort, c.Addr, port))
}

// In runs f in the container's network namespace.
func (c *Container) In(f func() error) error { return inNetwork(c.netns(), f) }

// Try runs a shell script in the container, as "docker exec" does, and returns its output.
func (c *Container) Try(script string) (string, error) {
	out, err := output(c.engine.ctr("tasks", "exec", "--fifo-dir", c.dir, "--exec-id", envtest.UniqueName(), c.id, "sh", "-ec", script))
	return strings.TrimSpace(out), err
}

// Exec is [Container.Try] for a script that must succeed.
func (c *Container) Exec(script string) string {
	c.engine.t.Helper()
	out, err := c.Try(script)
	if err != nil {
		c.engine.t.Fatalf("%v", err)
	}
	return out
}

// Log returns the container's output since its last start.
func (c *Container) Log() string {
	text, _ := os.ReadFile(c.logFile()) // missing before the first start
	return string(text)
}

// Stop sends a signal to the container's process 1, and returns its exit code.
func (c *Container) Stop(signal unix.Signal) int {
	c.engine.t.Helper()
	c.engine.mustCtr("tasks", "kill", "--signal", unix.SignalName(signal), c.id)
	return c.Wait()
}

// Wait returns the container's exit code.
func (c *Container) Wait() int {
	c.engine.t.Helper()
	Eventually(c.engine.t, waitTimeout, "the container exits", func() error {
		if c.running() {
			return errors.New("it is running")
		}
		return nil
	})
	return c.task.ProcessState.ExitCode()
}

func (c *Container) running() bool {
	select {
	case <-c.exited:
		return false
	default:
		return c.task != nil
	}
}

// Remove kills and removes the container. Its volume stays.
func (c *Container) Remove() {
	t := c.engine.t
	t.Helper()
	if c.removed {
		return
	}
	c.removed = true
	if t.Failed() {
		t.Logf("output of the container:\n%s", c.Log())
	}
	if c.running() {
		c.Stop(unix.SIGKILL)
	}
	c.engine.mustCtr("containers", "delete", c.id)
}
