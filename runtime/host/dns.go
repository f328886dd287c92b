package host

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	// resolvConf is how this machine resolves names (resolv.conf(5)).
	resolvConf = "/etc/resolv.conf"
	// behindStub is the same where systemd-resolved answers at an address that
	// pods cannot reach.
	behindStub = "/run/systemd/resolve/resolv.conf"
	stub       = "127.0.0.53"
)

// DNS is the machine's own resolver configuration, which pods with the DNS
// policy Default get, and which the cluster's DNS asks.
func DNS() (container.DNS, error) { return dnsBehind(resolvConf, behindStub) }

// dnsBehind is that of file, unless it names the stub alone and behind says
// what that asks.
func dnsBehind(file, behind string) (container.DNS, error) {
	d, err := dnsOf(file)
	if err != nil || !slices.Equal(d.Servers, []string{stub}) {
		return d, err
	}
	if real, err := dnsOf(behind); err != nil || len(real.Servers) > 0 {
		return real, err
	}
	return d, nil
}

func dnsOf(file string) (container.DNS, error) {
	c, err := dns.ClientConfigFromFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return container.DNS{}, nil // a machine that resolves no names
	}
	if err != nil {
		return container.DNS{}, fmt.Errorf("read the host's resolver configuration: %w", err)
	}
	d := container.DNS{Servers: c.Servers, Searches: c.Search}
	if c.Ndots != 1 { // the default
		d.Options = append(d.Options, fmt.Sprintf("ndots:%d", c.Ndots))
	}
	return d, nil
}
