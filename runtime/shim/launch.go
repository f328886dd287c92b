package shim

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	task "github.com/containerd/containerd/api/runtime/task/v2"
	"github.com/containerd/ttrpc"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

const (
	socketDir = "/run/containerd/s" // shared with containerd's own shims
	// groupAnnotation makes containers with the same value share a shim.
	groupAnnotation = "io.containerd.runc.v2.group"
)

// start finds or spawns the shim of the container's group, and writes its address to out.
func (c invocation) start(out io.Writer) error {
	b := bundle(c.bundle)
	socket, err := c.socket()
	if err != nil {
		return err
	}
	listener := -1 // stays so if the group's shim is already running
	if err := ifNoListener(socket, func() (err error) {
		listener, err = listen(socket)
		return err
	}); err != nil {
		return fmt.Errorf("socket %s: %w", socket, err)
	}
	// A restarted containerd finds the shim through this file.
	if err := atomicfile.Write(b.file("address"), []byte("unix://"+socket), 0o600); err != nil {
		return err
	}
	if listener >= 0 {
		if err := c.spawn(listener); err != nil {
			return errors.Join(err, os.Remove(socket))
		}
	}
	return c.announce(out, "unix://"+socket)
}

// socket returns the socket path of the container's group. It differs from that of containerd's own shim, so
// that a pod started with that shim can continue with this one.
func (c invocation) socket() (string, error) {
	config, err := bundle(c.bundle).config()
	name := filepath.Join("troupe", c.address, c.namespace, cmp.Or(config.Annotations[groupAnnotation], c.id))
	return fmt.Sprintf("%s/%x", socketDir, sha256.Sum256([]byte(name))), err
}

// ifNoListener removes socket and calls f, unless a process listens there. A lock excludes concurrent calls by other
// shims.
func ifNoListener(socket string, f func() error) error {
	if err := os.MkdirAll(socketDir, 0o700); err != nil {
		return err
	}
	dir, err := os.Open(socketDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return err
	}
	switch conn, err := new(net.Dialer).Dial("unix", socket); {
	case err == nil:
		return conn.Close()
	case errors.Is(err, unix.ECONNREFUSED):
		_ = os.Remove(socket) // a failure shows in the next listen
	case !errors.Is(err, unix.ENOENT):
		return err
	}
	return f()
}

func listen(socket string) (int, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	return fd, errors.Join(unix.Bind(fd, &unix.SockaddrUnix{Name: socket}), unix.Listen(fd, unix.SOMAXCONN))
}

// spawn re-executes this program as the shim's server. Its stderr goes to containerd's log.
func (c invocation) spawn(listener int) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	null, err := unix.Open(os.DevNull, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	log, err := unix.Open(bundle(c.bundle).file("log"), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		log = null
	}
	env := slices.DeleteFunc(environment(), func(e string) bool { return strings.HasPrefix(e, ttrpcAddressEnv+"=") })
	env = append(env, ttrpcAddressEnv+"="+c.ttrpcAddress)
	return withoutHugePages(env, func(env []string) error {
		_, err := syscall.ForkExec(self, []string{self, "-namespace", c.namespace, "-id", c.id, "-address", c.address}, &syscall.ProcAttr{
			Dir: "/", Env: env, Files: []uintptr{uintptr(null), uintptr(null), uintptr(log), uintptr(listener)},
			Sys: &syscall.SysProcAttr{Setpgid: true},
		})
		return err
	})
}

// serve serves the Task API until containerd shuts the shim down.
func (c invocation) serve() error {
	limitMemory()
	if err := restoreHugePages(); err != nil {
		return err
	}
	inherited := os.NewFile(3, "listener") // passed by spawn, after the three standard streams
	listener, err := net.FileListener(inherited)
	if err := errors.Join(err, inherited.Close()); err != nil {
		return err
	}
	server, err := ttrpc.NewServer(ttrpc.WithServerHandshaker(ttrpc.UnixSocketRequireSameUser()))
	if err != nil {
		return err
	}
	children, err := startReaper()
	if err != nil {
		return err
	}
	signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE) // survive it: the log FIFO closes when its container is deleted
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()
	eventsAddress := cmp.Or(c.ttrpcAddress, c.address+".ttrpc")
	s := newService(c.namespace, children, newPublisher(eventsAddress, c.namespace), listener.Addr().String())
	task.RegisterTTRPCTaskService(server, s)
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(context.Background(), listener) }()
	select {
	case err = <-failed:
	case <-ctx.Done():
	case <-s.done:
	}
	s.close()
	s.events.flush()
	s.awaitDiscards()
	return err
}

// delete cleans up a container after its shim has died. containerd calls it for every container, so usually
// nothing is left.
func (c invocation) delete(out io.Writer) error {
	if b := bundle(c.bundle); !b.removed() {
		children, err := startReaper()
		if err != nil {
			return err
		}
		if err := b.remove(runc{children: children, namespace: c.namespace, bundle: b, id: c.id}, false); err != nil {
			fmt.Fprintln(os.Stderr, err) // containerd proceeds regardless
		}
		if socket, err := c.socket(); err == nil {
			// Remove a stale socket. If that fails, the group's next shim removes it.
			_ = ifNoListener(socket, func() error { return nil })
		}
	}
	return writeResponse(out, &task.DeleteResponse{ExitStatus: signalExitCode(unix.SIGKILL), ExitedAt: timestamppb.Now()})
}
