package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/host"
)

// dialTimeout limits each connection attempt and query.
const dialTimeout = 2 * time.Second

// currentNetns selects the current network namespace where a namespace's file descriptor is expected.
const currentNetns = 0

// Machine is the [Probe] of the local host. Ask queries the agent's API with the caller's clients.
type Machine struct {
	Ask func(context.Context, Subject) (Agent, error)
}

var _ Probe = Machine{}

// ReadFile implements [Probe].
func (Machine) ReadFile(path string) (string, error) {
	b, err := os.ReadFile(path)
	return string(b), probeError(err)
}

// ReadDir implements [Probe].
func (Machine) ReadDir(path string) (names []string, err error) {
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, probeError(err)
}

// probeError maps an operating system error to the errors of [Probe].
func probeError(err error) error {
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, exec.ErrNotFound):
		return ErrNotFound
	case errors.Is(err, os.ErrPermission) && os.Geteuid() != 0:
		return ErrNotRoot
	}
	return err
}

// Program implements [Probe]. It searches this executable's directory, then the PATH.
func (Machine) Program(name string) (string, error) {
	if self, err := os.Executable(); err == nil {
		path := filepath.Join(filepath.Dir(self), name)
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath(name)
	return path, probeError(err)
}

// Output implements [Probe].
func (Machine) Output(ctx context.Context, program string, args ...string) (string, error) {
	b, err := exec.CommandContext(ctx, program, args...).Output()
	return string(b), err
}

// Room implements [Probe].
func (Machine) Room(dir string) (Room, error) {
	var fs unix.Statfs_t
	for {
		err := unix.Statfs(dir, &fs)
		if err == nil {
			break
		}
		if !errors.Is(err, unix.ENOENT) || dir == filepath.Dir(dir) {
			return Room{}, probeError(fmt.Errorf("file system of %s: %w", dir, err))
		}
		dir = filepath.Dir(dir) // dir would be created on its parent's file system
	}
	size := uint64(fs.Bsize)
	return Room{
		Free: fs.Bavail * size, Total: fs.Blocks * size, FreeFiles: fs.Ffree, TotalFiles: fs.Files,
		ReadOnly: fs.Flags&unix.ST_RDONLY != 0,
	}, nil
}

// OpenFiles implements [Probe] with the hard limit, to which Go raises the soft limit.
func (Machine) OpenFiles() (uint64, error) {
	var l unix.Rlimit
	err := unix.Getrlimit(unix.RLIMIT_NOFILE, &l)
	return l.Max, err
}

// Root implements [Probe].
func (Machine) Root() bool { return os.Geteuid() == 0 }

// Namespaces implements [Probe].
func (Machine) Namespaces() error {
	return inNewNamespaces(unix.CLONE_NEWNET|unix.CLONE_NEWIPC|unix.CLONE_NEWUTS, func() error { return nil })
}

// Links implements [Probe].
func (Machine) Links() error {
	return inNewNamespaces(unix.CLONE_NEWNET, func() error {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = "a"
		if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: "b"}); err != nil {
			return fmt.Errorf("create a veth pair: %w", err)
		}
		return nil
	})
}

// Nftables implements [Probe].
func (Machine) Nftables() error {
	return inNewNamespaces(unix.CLONE_NEWNET, func() error {
		if err := nft.New(currentNetns).Change(context.Background(), everyRule()); err != nil {
			return fmt.Errorf("create NAT rules: %w", err)
		}
		return nil
	})
}

// Firewalls implements [Probe].
func (Machine) Firewalls(ctx context.Context, p netproxy.Passage) (netproxy.Admission, error) {
	if os.Geteuid() != 0 {
		return netproxy.Admission{}, ErrNotRoot
	}
	return firewall.New(currentNetns).Look(ctx, p)
}

// everyRule returns a change that creates every kind of rule that an agent writes.
func everyRule() ruleset.Change {
	cidr := netip.MustParsePrefix("192.0.2.0/24")
	plan := ruleset.NewPlan(ruleset.Env{ServiceCIDR: cidr, ClusterCIDR: cidr}, ruleset.NewRules())
	local := []ruleset.Endpoint{{Backend: ruleset.Backend{Addr: ruleset.Addr{192, 0, 2, 1}, Port: 1}, Local: true, Self: true}}
	// Slot allocation cannot fail for a single Service.
	_, _, _ = plan.Set("doctor", ruleset.Service{Ports: []ruleset.Port{{
		Name: "0-doctor", Proto: ruleset.TCP, Any: local, Local: local, Affinity: time.Minute, Sources: []netip.Prefix{cidr},
		Fronts: []ruleset.Front{
			{Addr: ruleset.Addr{192, 0, 2, 2}, Port: 1},
			{Port: 1, Way: ruleset.OutsideLocal},
			{Addr: ruleset.Addr{192, 0, 2, 3}, Port: 1, Way: ruleset.BalancedLocal},
		},
	}}})
	return plan.Repair(ruleset.NewRules()) // the change from an empty table to the plan
}

// inNewNamespaces runs f in new namespaces, which are deleted when its thread exits.
func inNewNamespaces(flags int, f func() error) error {
	if os.Geteuid() != 0 {
		return ErrNotRoot
	}
	return thread.Apart(func() error {
		if err := unix.Unshare(flags); err != nil {
			return fmt.Errorf("create namespaces: %w", err)
		}
		return f()
	})
}

// Networks implements [Probe].
func (Machine) Networks() ([]host.Network, error) { return host.Networks() }

// Networks6 implements [Probe].
func (Machine) Networks6() ([]host.Network, error) { return host.Networks6() }

// Free implements [Probe].
func (Machine) Free(ctx context.Context, at netip.AddrPort) error {
	err := server.Free(ctx, at)
	if errors.Is(err, unix.EADDRINUSE) {
		return ErrTaken
	}
	return probeError(err)
}

// Names implements [Probe]. It uses at as the source address, so no query leaves the host
// if the address is not local.
func (Machine) Names(ctx context.Context, at netip.AddrPort, domain string) error {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		d := net.Dialer{LocalAddr: &net.UDPAddr{IP: at.Addr().AsSlice()}}
		if strings.HasPrefix(network, "tcp") {
			d.LocalAddr = &net.TCPAddr{IP: at.Addr().AsSlice()}
		}
		return d.DialContext(ctx, network, at.String())
	}}
	_, err := r.LookupTXT(ctx, "dns-version."+domain+".")
	if dnsErr, found := errors.AsType[*net.DNSError](err); found && dnsErr.IsNotFound {
		return ErrNotFound
	}
	return err
}

// Now implements [Probe].
func (Machine) Now() (time.Time, bool, error) {
	state, err := unix.Adjtimex(&unix.Timex{})
	return time.Now(), state != unix.TIME_ERROR, err
}

// Listens implements [Probe].
func (Machine) Listens(ctx context.Context, socket string) error {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", socket)
	if errors.Is(err, syscall.ECONNREFUSED) {
		if info, statErr := os.Stat(socket); statErr == nil && info.Mode().Type() == os.ModeSocket {
			return ErrNotFound // stale socket of a killed process
		}
	}
	if err != nil {
		return probeError(err)
	}
	return c.Close()
}

// Containerd implements [Probe].
func (m Machine) Containerd(ctx context.Context, socket string) (string, error) {
	if err := m.Listens(ctx, socket); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	c, err := containerd.New(socket, containerd.WithTimeout(dialTimeout))
	if err != nil {
		return "", err
	}
	defer c.Close()
	v, err := c.Version(ctx)
	return v.Version, err
}

// Agent implements [Probe].
func (m Machine) Agent(ctx context.Context, s Subject) (Agent, error) {
	pid, err := s.Dirs.PID()
	if err != nil || pid == 0 {
		return Agent{PID: pid}, probeError(err)
	}
	a, err := m.Ask(ctx, s)
	a.PID = pid
	return a, err
}
