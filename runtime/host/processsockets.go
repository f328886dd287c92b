package host

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
)

// ListenersOf lists the listening TCP sockets and the unconnected UDP sockets in the network
// namespace of a process.
func ListenersOf(pid uint32) (tcp, udp []netip.AddrPort, err error) {
	if tcp, err = socketsOf(fmt.Sprint(pid), "tcp", tcpListen); err != nil {
		return nil, nil, err
	}
	udp, err = socketsOf(fmt.Sprint(pid), "udp", unconnected)
	return tcp, udp, err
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
