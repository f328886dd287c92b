package servicemanager

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/backoff"
)

// Systemd is the systemd instance that runs the agent as a service.
type Systemd struct {
	notifySocket  string  // NOTIFY_SOCKET
	storedSockets sockets // from its file descriptor store
}

// listenFDsStart is the first descriptor that systemd hands over.
const listenFDsStart = 3

// UnderSystemd returns nil unless systemd has started this process. It removes systemd's variables
// from the environment, so that child processes cannot send notifications.
func UnderSystemd() *Systemd {
	notifySocket := os.Getenv("NOTIFY_SOCKET")
	pid := os.Getenv("LISTEN_PID")
	names := os.Getenv("LISTEN_FDNAMES")
	for _, v := range []string{"NOTIFY_SOCKET", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"} {
		os.Unsetenv(v)
	}
	if notifySocket == "" {
		return nil
	}
	held := sockets{}
	if pid == strconv.Itoa(os.Getpid()) {
		for i, name := range strings.Split(names, ":") {
			unix.CloseOnExec(listenFDsStart + i)
			held[name] = os.NewFile(uintptr(listenFDsStart+i), name)
		}
	}
	return &Systemd{notifySocket, held}
}

// notify implements sd_notify(3); rights are SCM_RIGHTS data. It does nothing if s is nil.
func (s *Systemd) notify(rights []byte, assignments ...string) error {
	if s == nil {
		return nil
	}
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.Sendmsg(fd, []byte(strings.Join(assignments, "\n")), rights, &unix.SockaddrUnix{Name: s.notifySocket}, 0)
}

// Hold replaces the named socket in the file descriptor store. A nil socket only removes it.
func (s *Systemd) Hold(_ context.Context, name string, socket syscall.Conn) error {
	err := s.notify(nil, "FDSTOREREMOVE=1", "FDNAME="+name)
	if socket == nil || err != nil {
		return err
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	var notifyErr error
	err = raw.Control(func(fd uintptr) {
		notifyErr = s.notify(unix.UnixRights(int(fd)), "FDSTORE=1", "FDPOLL=0", "FDNAME="+name)
	})
	return errors.Join(err, notifyErr)
}

const (
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

// BackOff delays the exit of an agent in a crash loop, because the unit restarts it after a fixed
// second. The delay doubles with each agent that failed within maxBackoff, and ends with ctx.
func (s *Systemd) BackOff(ctx context.Context, d agentdirs.Dirs, uptime time.Duration, exitErr error) {
	if s == nil {
		return
	}
	file := d.Failures() // holds the number of consecutive failures
	if exitErr == nil || ctx.Err() != nil {
		os.Remove(file) // a manual start must report its error immediately
		return
	}
	failures := 1
	if b, err := os.ReadFile(file); err == nil && uptime < maxBackoff {
		before, _ := strconv.Atoi(strings.TrimSpace(string(b)))
		failures += max(before, 0)
	}
	// Without the file there is no backoff.
	_ = os.WriteFile(file, []byte(strconv.Itoa(failures)+"\n"), 0o644)
	if failures == 1 {
		return
	}
	for _, name := range []string{clientSocket, dnsUDP, dnsTCP} {
		_ = s.Hold(ctx, name, nil) // clients fail instead of waiting
	}
	wait := backoff.Delay(failures-1, minBackoff, maxBackoff)
	_ = s.notify(nil, fmt.Sprintf("STATUS=Retrying in %s: %s", wait, strings.ReplaceAll(exitErr.Error(), "\n", "; ")))
	select {
	case <-ctx.Done():
		os.Remove(file)
	case <-time.After(wait):
	}
}
