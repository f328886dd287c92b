package host

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/thread"
)

// ListenersOf lists the listening TCP sockets and the unconnected UDP sockets in the network
// namespace of a process.
func ListenersOf(pid uint32) (tcp, udp []netip.AddrPort, err error) {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil, nil, err
	}
	defer namespace.Close()
	// sock_diag, which is many times cheaper than /proc/PID/net/tcp, reports the caller's namespace.
	err = thread.Apart(func() (err error) { // on a separate OS thread
		if !isOwnNamespace(namespace) {
			if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
				return fmt.Errorf("join the network namespace of process %d: %w", pid, err)
			}
		}
		if tcp, err = tcpListeners(); err != nil {
			return err
		}
		udp, err = sockets("udp", udpUnconnected)
		return err
	})
	return tcp, udp, err
}

// isOwnNamespace reports whether the calling thread is in a network namespace already.
func isOwnNamespace(namespace *os.File) bool {
	other, err := namespace.Stat()
	if err != nil {
		return false
	}
	own, err := os.Stat("/proc/thread-self/ns/net")
	return err == nil && os.SameFile(own, other)
}

// socketsOf is [sockets] for the network namespace of /proc/PROCESS.
func socketsOf(process, protocol, state string) (all []netip.AddrPort, err error) {
	for _, table := range []string{protocol, protocol + "6"} {
		f, err := os.Open(fmt.Sprintf("/proc/%s/net/%s", process, table))
		if errors.Is(err, fs.ErrNotExist) && table != protocol { // a kernel without IPv6
			continue
		}
		if err != nil {
			return nil, err
		}
		found, err := parseSockets(f, state)
		if err = errors.Join(err, f.Close()); err != nil {
			return nil, fmt.Errorf("read %s: %w", f.Name(), err)
		}
		all = append(all, found...)
	}
	return all, nil
}
