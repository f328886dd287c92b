package upgrade

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// process wraps a pidfd, which cannot come to refer to another process with the same ID.
type process struct {
	pid int
	fd  int // negative if the process had already exited
}

func openProcess(pid int) process {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		fd = -1
	}
	return process{pid, fd}
}

// withPID returns a handle of the process pid: p if it has that ID, and otherwise a new one.
func (p process) withPID(pid int) process {
	if p.pid == pid {
		return p
	}
	return openProcess(pid)
}

func (p process) exited() bool { return p.exitsWithin(0) }

func (p process) exitsWithin(d time.Duration) bool {
	if p.fd < 0 {
		return true
	}
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLIN}}, int(d.Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}

// kill returns when the process has released its files, unless it is stuck in the kernel.
func (p process) kill() {
	if !p.exited() && unix.PidfdSendSignal(p.fd, unix.SIGKILL, nil, 0) == nil {
		p.exitsWithin(10 * time.Second)
	}
}
