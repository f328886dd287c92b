package lab

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Consul is a single Consul server on a switch.
type Consul struct {
	t       TB
	s       *Switch
	dir     string
	addr    netip.Addr
	process *exec.Cmd
	ended   chan struct{}
	args    []string // further arguments of "consul agent"
	client  *http.Client
	token   string // the management token, if ACLs are enabled

	Address string // of its HTTP API
	URL     string // Address with its scheme
}

const consulPort = 8500

// StartConsul runs a Consul server until the test ends.
func (s *Switch) StartConsul() *Consul {
	s.t.Helper()
	c := s.newConsul()
	c.Start()
	return c
}

func (s *Switch) newConsul() *Consul {
	s.t.Helper()
	c := &Consul{t: s.t, s: s, dir: shortDir(s.t), addr: s.Addr(), Address: netip.AddrPortFrom(s.Addr(), consulPort).String()}
	c.client, c.URL = s.http(), "http://"+c.Address
	s.t.Cleanup(func() {
		if c.process != nil {
			c.Kill()
		}
		removeDir(c.t, c.dir)
	})
	return c
}

// ConsulProgram returns the consul on the PATH, or else the one that "make consul" built.
func ConsulProgram(t TB) string {
	t.Helper()
	if p, err := exec.LookPath("consul"); err == nil {
		return p
	}
	root, err := Root()
	if err != nil {
		t.Fatalf("%v", err)
	}
	p := filepath.Join(root, "bin", "consul")
	if _, err := os.Stat(p); err != nil {
		t.Fatalf("%s is not built: call \"make consul\"", p)
	}
	return p
}

// Start starts or restarts Consul, and waits until it has a leader.
func (c *Consul) Start() {
	c.t.Helper()
	log, err := os.OpenFile(filepath.Join(c.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	defer log.Close()
	c.process = c.s.Command(ConsulProgram(c.t), "agent", "-server", "-bootstrap-expect=1", "-node=consul", "-data-dir="+filepath.Join(c.dir, "data"),
		"-bind="+c.addr.String(), "-client="+c.addr.String(), "-log-level=warn", "-hcl=disable_update_check = true")
	c.process.Args = append(c.process.Args, c.args...)
	c.process.Stdout, c.process.Stderr = log, log
	c.process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // shield it from Ctrl-C
	if err := c.process.Start(); err != nil {
		c.t.Fatalf("consul: %v", err)
	}
	ended := make(chan struct{})
	c.ended = ended
	go func() {
		_ = c.process.Wait()
		close(ended)
	}()
	Eventually(c.t, waitTimeout, "consul has a leader", func() error {
		select {
		case <-ended:
			b, _ := os.ReadFile(log.Name())
			return fmt.Errorf("it ended: %s", b)
		default:
		}
		r, err := c.client.Get(c.URL + "/v1/status/leader")
		if err != nil {
			return err
		}
		defer r.Body.Close()
		if leader, err := io.ReadAll(r.Body); err != nil || len(leader) <= len(`""`) {
			return fmt.Errorf("none: %s %v", leader, err)
		}
		return nil
	})
}

// Kill stops Consul with SIGKILL.
func (c *Consul) Kill() {
	c.t.Helper()
	_ = c.process.Process.Signal(unix.SIGCONT)
	if err := c.process.Process.Kill(); err != nil {
		c.t.Fatalf("kill consul: %v", err)
	}
	<-c.ended
	c.process = nil
}

// Wipe deletes Consul's data. Consul must not be running.
func (c *Consul) Wipe() {
	c.t.Helper()
	if err := os.RemoveAll(filepath.Join(c.dir, "data")); err != nil {
		c.t.Fatalf("%v", err)
	}
}

// Freeze pauses Consul with SIGSTOP.
func (c *Consul) Freeze() { c.signal(unix.SIGSTOP) }

// Thaw resumes Consul after Freeze.
func (c *Consul) Thaw() { c.signal(unix.SIGCONT) }

func (c *Consul) signal(s unix.Signal) {
	c.t.Helper()
	if err := c.process.Process.Signal(s); err != nil {
		c.t.Fatalf("consul: %v", err)
	}
}
