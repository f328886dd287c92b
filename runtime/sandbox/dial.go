package sandbox

import (
	"context"
	"fmt"
	"net"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/thread"
)

// Dial connects to a port on a sandbox's loopback interface. It tries IPv4, then IPv6.
func (s *Store) Dial(ctx context.Context, id string, port uint16) (conn net.Conn, err error) {
	spec, _, err := s.Spec(id)
	if err != nil {
		return nil, err
	}
	dial := func() (err error) {
		for _, address := range []string{"127.0.0.1", "::1"} {
			// A literal address avoids the resolver, whose goroutines run outside this namespace.
			c, failed := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address, strconv.Itoa(int(port))))
			if failed == nil {
				conn = c
				return nil
			}
			if err == nil {
				err = failed
			}
		}
		return err
	}
	if p := s.Paths(spec); p.Net == "" { // hostNetwork
		err = dial()
	} else {
		err = thread.Apart(func() error { // on a dedicated OS thread, because it changes namespaces
			if err := joinNamespace(p.Net, unix.CLONE_NEWNET); err != nil {
				return err
			}
			return dial()
		})
	}
	if err != nil {
		return nil, fmt.Errorf("sandbox %s: %w", id, err)
	}
	return conn, nil
}
