package ctrd

import (
	"os"
	"strconv"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// maxOpenFiles is a container's RLIMIT_NOFILE. The limit that it would inherit ranges from 1,024,
// too few for a database, to a billion, which breaks programs that size a table by it.
const maxOpenFiles = 1 << 20

// openFilesLimit returns maxOpenFiles, capped by the hard limit that runc inherits from the
// containerd at address. It is not cached, because containerd can restart with another limit.
func openFilesLimit(address string) uint64 {
	limit := uint64(maxOpenFiles)
	var inherited unix.Rlimit
	err := unix.Prlimit(listenerPID(address), unix.RLIMIT_NOFILE, nil, &inherited)
	if err != nil { // assume that containerd has the agent's limit
		err = unix.Getrlimit(unix.RLIMIT_NOFILE, &inherited)
	}
	if err == nil {
		limit = min(limit, inherited.Max)
	}
	// The kernel rejects a limit above fs.nr_open, even one that the process already has.
	text, _ := os.ReadFile("/proc/sys/fs/nr_open")
	if ceiling, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil {
		limit = min(limit, ceiling)
	}
	return limit
}

// listenerPID returns the process that listens on a unix socket. If that is unknown or outside
// this PID namespace, the result is 0, which means the calling process to prlimit(2).
func listenerPID(socket string) int {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return 0
	}
	defer unix.Close(fd)
	if unix.Connect(fd, &unix.SockaddrUnix{Name: socket}) != nil {
		return 0
	}
	peer, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0
	}
	return int(peer.Pid)
}

// rlimits returns the resource limits of a new container. Its exec processes get the same.
func (r *Runtime) rlimits() []specs.POSIXRlimit {
	files := openFilesLimit(r.config.Address)
	return []specs.POSIXRlimit{{Type: "RLIMIT_NOFILE", Soft: files, Hard: files}}
}
