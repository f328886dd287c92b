package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/gcpolicy"
	"github.com/troupe-sh/troupe/internal/hang"
)

// PrivateConfig holds the directories of the private containerd, which the agent runs for its own use.
type PrivateConfig struct {
	RunDir  string // holds the socket, state and PID file, under containerd/
	DataDir string // holds images and snapshots, under containerd/
	Log     *slog.Logger
	Monitor *hang.Monitor // kills a daemon that hangs before it serves; optional
}

// Daemon is a private containerd. It outlives the agent, and the next agent adopts it.
type Daemon struct {
	Address string
	PID     int
	pidfd   int
}

// socketLimit is the maximum length of a unix socket's path.
const socketLimit = 107

// privateConfig disables unused plugins, so that containerd starts faster and leaves the host's NRI socket
// alone. Every containerd since 1.6 reads config version 2 and ignores unknown plugin names.
//
// Without a pause threshold, the garbage collector looks for work once per second. By default, its interval is
// proportional to the duration of a collection, so an idle containerd on a fast disk wakes many times per second.
const privateConfig = `# Written by Troupe at every start.
version = 2
root = %q
state = %q
disabled_plugins = [
  "io.containerd.grpc.v1.cri",
  "io.containerd.cri.v1.images",
  "io.containerd.cri.v1.runtime",
  "io.containerd.podsandbox.controller.v1.podsandbox",
  "io.containerd.nri.v1.nri",
  "io.containerd.grpc.v1.transfer",
  "io.containerd.transfer.v1.local",
  "io.containerd.image-verifier.v1.bindir",
  "io.containerd.internal.v1.opt",
  "io.containerd.internal.v1.restart",
  "io.containerd.monitor.container.v1.restart",
  "io.containerd.internal.v1.tracing",
  "io.containerd.tracing.processor.v1.otlp",
  "io.containerd.ttrpc.v1.otelttrpc",
  "io.containerd.snapshotter.v1.aufs",
  "io.containerd.snapshotter.v1.blockfile",
  "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.devmapper",
  "io.containerd.snapshotter.v1.erofs",
  "io.containerd.snapshotter.v1.zfs",
  "io.containerd.differ.v1.erofs",
%s]

[grpc]
  address = %q

[plugins."io.containerd.gc.v1.scheduler"]
  pause_threshold = 0.0
`

// Private adopts or starts the private containerd and waits until it serves.
func Private(ctx context.Context, c PrivateConfig) (*Daemon, error) {
	if c.Monitor == nil {
		c.Monitor = hang.NewMonitor("", c.Log)
	}
	d, err := private(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("private containerd under %s: %w", c.RunDir, err)
	}
	return d, nil
}

func private(ctx context.Context, c PrivateConfig) (*Daemon, error) {
	run, data := filepath.Join(c.RunDir, "containerd"), filepath.Join(c.DataDir, "containerd")
	for _, dir := range []string{run, data} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return nil, err
		}
	}
	address := filepath.Join(run, "containerd.sock")
	if len(address) > socketLimit {
		return nil, fmt.Errorf("the socket path %q is too long: choose a shorter run directory", address)
	}
	config := filepath.Join(run, "config.toml")
	if d := adopt(run, config, address); d != nil {
		if err := d.waitServing(ctx, c.Monitor); err == nil {
			c.Log.Info("adopted the running private containerd", "pid", d.PID)
			return d, nil
		}
		if ctx.Err() != nil { // the daemon may only be slow
			return nil, errors.Join(ctx.Err(), unix.Close(d.pidfd))
		}
		c.Log.Warn("private containerd is not responding; restarting it", "pid", d.PID)
		if err := d.signalAndWait(syscall.SIGKILL); err != nil {
			return nil, err
		}
	}
	var alsoDisabled string
	if isOverlay(data) { // containerd would load the snapshotter, and then fail every mount
		c.Log.Warn("the data directory is on an overlay file system, so each container gets a full copy of its image; mount a volume there", "directory", c.DataDir)
		alsoDisabled = "  \"io.containerd.snapshotter.v1.overlayfs\",\n"
	}
	text := fmt.Sprintf(privateConfig, data, filepath.Join(run, "state"), alsoDisabled, address)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return nil, err
	}
	binary, err := exec.LookPath("containerd")
	if err != nil {
		return nil, fmt.Errorf("%w: install containerd and runc", err)
	}
	output, err := os.OpenFile(filepath.Join(run, "containerd.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	defer output.Close()
	cmd := exec.Command(binary, "--config", config)
	cmd.Env = gcpolicy.DaemonEnvironment()
	cmd.Stdout, cmd.Stderr = output, output
	// In its own session, it survives the agent and its terminal.
	d := &Daemon{Address: address}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, PidFD: &d.pidfd}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() { _ = cmd.Wait() }() // only reaps it; Daemon.Wait uses the pidfd
	if err := os.WriteFile(pidFile(run), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600); err != nil {
		return nil, errors.Join(err, cmd.Process.Kill())
	}
	d.PID = cmd.Process.Pid
	if err := unix.SetNonblock(d.pidfd, true); err != nil {
		return nil, errors.Join(err, cmd.Process.Kill())
	}
	if err := d.waitServing(ctx, c.Monitor); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: see %s", err, output.Name()), d.signalAndWait(syscall.SIGKILL))
	}
	c.Log.Info("private containerd started", "pid", d.PID)
	return d, nil
}

func isOverlay(dir string) bool {
	var stat unix.Statfs_t
	return unix.Statfs(dir, &stat) == nil && stat.Type == unix.OVERLAYFS_SUPER_MAGIC
}

func pidFile(run string) string { return filepath.Join(run, "containerd.pid") }

// adopt returns the daemon in the PID file, or nil unless that process runs with our configuration.
func adopt(run, config, address string) *Daemon {
	raw, err := os.ReadFile(pidFile(run))
	if err != nil {
		return nil
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(raw)))
	if err != nil || pid <= 1 {
		return nil
	}
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil
	}
	// Check after opening the pidfd, to rule out PID reuse.
	cmdline, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || !strings.Contains(string(cmdline), "\x00"+config+"\x00") {
		_ = unix.Close(fd)
		return nil
	}
	return &Daemon{Address: address, PID: pid, pidfd: fd}
}

// waitServing waits until the daemon serves. It fails if the daemon exits, as when monitor kills it.
func (d *Daemon) waitServing(ctx context.Context, monitor *hang.Monitor) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	untilReturn := func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	}
	go monitor.Check(ctx, hang.Process{Name: "containerd", Ping: untilReturn, PID: func() int { return d.PID }})
	go func() {
		if d.Wait(ctx) == nil {
			cancel()
		}
	}()
	for {
		if _, err := os.Stat(d.Address); err == nil {
			break
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("no socket at %s: %w", d.Address, ctx.Err())
		case <-time.After(5 * time.Millisecond):
		}
	}
	c, err := client.New(d.Address, client.WithTimeout(time.Second))
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.IsServing(ctx)
	return err
}

// Wait returns nil when the daemon has exited. Its containers keep running, and Private restarts it.
func (d *Daemon) Wait(ctx context.Context) error {
	fd, err := unix.FcntlInt(uintptr(d.pidfd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("wait for containerd, process %d: %w", d.PID, err)
	}
	f := os.NewFile(uintptr(fd), "pidfd") // not blocking, so the Go runtime waits for it
	defer f.Close()
	stopInterrupt := context.AfterFunc(ctx, func() { _ = f.SetReadDeadline(time.Unix(1, 0)) }) // a past deadline interrupts Read
	defer stopInterrupt()
	conn, err := f.SyscallConn()
	if err != nil {
		return fmt.Errorf("wait for containerd, process %d: %w", d.PID, err)
	}
	// A pidfd becomes readable when its process exits.
	err = conn.Read(func(fd uintptr) bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n > 0 && err == nil
	})
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// Stop stops the daemon. Its containers keep running.
func (d *Daemon) Stop(ctx context.Context) error {
	if err := d.signalAndWait(syscall.SIGTERM); err == nil || ctx.Err() != nil {
		return err
	}
	return d.signalAndWait(syscall.SIGKILL)
}

func (d *Daemon) signalAndWait(sig syscall.Signal) error {
	if err := unix.PidfdSendSignal(d.pidfd, sig, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("stop containerd, process %d: %w", d.PID, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return d.Wait(ctx)
}
