package sandbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/cni"
	"github.com/troupe-sh/troupe/runtime/container"
)

const podLink = "eth0"

// podNetwork gives sandboxes their first interface and its addresses. The adapters are
// [builtinNetwork] and [pluginNetwork]. Every method can be repeated after a crash.
type podNetwork interface {
	// hostPlan returns what the host needs in one family.
	hostPlan(n network, f clusternet.Family) hostPlan
	// loadPlugins returns the plugins that run for the interface, or nil if there are none.
	loadPlugins() (*cni.List, error)
	// usesPlugins reports whether loadPlugins can return any. It reads no file.
	usesPlugins() bool

	// assignAddresses sets the addresses of r that are known before its namespaces exist.
	assignAddresses(r *record, n network, livePID func() uint32) error
	// setUpPod runs in the sandbox's network namespace.
	setUpPod(pod *netlink.Handle, r record, n network) error
	// setUpHost runs in the host's network namespace, after setUpPod.
	setUpHost(r record, n network) error
	// preparePlugins adapts the result of loadPlugins to a sandbox.
	preparePlugins(l cni.List, r record) (cni.List, error)
	// applyPluginResult updates r from the result of the plugins in l. It runs before additional interfaces are added.
	applyPluginResult(r *record, l cni.List, result cni.Result) error

	// connected reports whether the sandbox's interface is intact.
	connected(r record) bool
	// lacksIPv6 reports whether [Store.AddIPv6] would give the sandbox an address.
	lacksIPv6(r record) bool
}

// network is the node's part of the pod network, as configured.
type network struct {
	container.Network
	mtu int // Network.MTU or, if that is 0, the MTU of the host's default route
}

var errNotConfigured = fmt.Errorf("the pod network is not configured yet: %w", container.ErrNotReady)

func (n network) configured() bool { return n.PodCIDR.IsValid() }

func (n network) families() []clusternet.Family {
	if n.PodCIDR6.IsValid() {
		return []clusternet.Family{clusternet.IPv4, clusternet.IPv6}
	}
	return []clusternet.Family{clusternet.IPv4}
}

func (n network) podCIDR(f clusternet.Family) netip.Prefix {
	return clusternet.Select(f, n.PodCIDR, n.PodCIDR6)
}

// clusterRoutes returns the ranges for which a sandbox needs routes through its first interface: none,
// unless it has an additional one, which can take over the default route.
func (n network) clusterRoutes(r record, f clusternet.Family) []netip.Prefix {
	if len(r.Spec.Attachments) == 0 {
		return nil
	}
	return n.clusterRanges(f)
}

// clusterRanges returns the pod range and the Service range.
func (n network) clusterRanges(f clusternet.Family) []netip.Prefix {
	pods := cmp.Or(clusternet.Select(f, n.ClusterCIDR, n.ClusterCIDR6), n.podCIDR(f)).Masked()
	services := clusternet.Select(f, n.ServiceCIDR, n.ServiceCIDR6).Masked()
	return slices.DeleteFunc([]netip.Prefix{pods, services}, func(p netip.Prefix) bool { return !p.IsValid() })
}

// addRoutes adds a copy of route for each destination that has none yet.
func addRoutes(add func(*netlink.Route) error, route netlink.Route, destinations []netip.Prefix) error {
	for _, to := range destinations {
		route.Dst = ipNet(to)
		if err := add(&route); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("route to %v of the pod: %w", to, err)
		}
	}
	return nil
}

func (s *Store) network() network {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.net
}

// Configure sets up the host for the pod network. With CNI plugins, it then returns
// [container.ErrNoPodNetwork] until they have a valid configuration.
func (s *Store) Configure(_ context.Context, n container.Network) error {
	if err := checkNetwork(n); err != nil {
		return err
	}
	s.mu.Lock()
	oldMTU := s.net.mtu
	err := s.configure(network{Network: n, mtu: n.MTU})
	mtu := s.net.mtu
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("configure pod network %v: %w", n.PodCIDR, err)
	}
	// After a restart of the agent, n.MTU is 0 until the routes actor has reported one. Running pods may already
	// have a lower MTU for a tunnel, so the MTU of the default route is not applied to them.
	firstDetection := oldMTU == 0 && n.MTU == 0 // the agent has just started, and no MTU is configured
	if mtu != oldMTU && !firstDetection {
		s.limitMTU(mtu, oldMTU)
	}
	_, err = s.podNetwork.loadPlugins()
	return err
}

// IPv6 reports whether the pod network is configured with IPv6.
func (s *Store) IPv6() bool { return s.network().PodCIDR6.IsValid() }

func (s *Store) configure(n network) (err error) {
	if err := ensureTCPBeLiberal(); err != nil {
		return err
	}
	for _, f := range n.families() {
		plan := s.podNetwork.hostPlan(n, f)
		if s.net.podCIDR(f).IsValid() && plan == s.podNetwork.hostPlan(s.net, f) {
			if applied, err := s.applied(plan); err == nil && applied {
				continue
			}
		}
		if err := s.apply(plan); err != nil {
			return fmt.Errorf("%s: %w", f, err)
		}
	}
	if n.mtu == 0 {
		n.mtu, err = s.defaultMTU()
	}
	s.net = n
	return err
}

// restoreHostNetwork repairs what Configure set up, because network managers remove what they did not create.
func (s *Store) restoreHostNetwork() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.net.configured() {
		return nil
	}
	if err := ensureTCPBeLiberal(); err != nil {
		return err
	}
	for _, f := range s.net.families() {
		plan := s.podNetwork.hostPlan(s.net, f)
		applied, err := s.applied(plan)
		if err == nil && !applied {
			s.config.Log.Warn("restoring sysctls, addresses, rules or routes of the pod network that were removed", "pod_cidr", s.net.podCIDR(f))
			err = s.apply(plan)
		}
		switch {
		case err == nil:
		case f == clusternet.IPv4:
			return err
		default: // an error would stop the node from managing its pods
			s.config.Log.Warn("failed to restore the IPv6 pod network", "error", err)
		}
	}
	return nil
}

func checkNetwork(n container.Network) error {
	switch {
	case !n.PodCIDR.IsValid() || !n.PodCIDR.Addr().Is4() || n.PodCIDR.Bits() > 30:
		return fmt.Errorf("pod CIDR %v: %w: an IPv4 prefix of at most 30 bits is needed", n.PodCIDR, container.ErrInvalid)
	case n.ClusterCIDR.IsValid() && (!n.ClusterCIDR.Contains(n.PodCIDR.Addr()) || n.ClusterCIDR.Bits() > n.PodCIDR.Bits()):
		return fmt.Errorf("pod CIDR %v is not within the cluster's %v: %w", n.PodCIDR, n.ClusterCIDR, container.ErrInvalid)
	case n.ServiceCIDR.IsValid() && !n.ServiceCIDR.Addr().Is4():
		return fmt.Errorf("service CIDR %v: %w: an IPv4 prefix is needed", n.ServiceCIDR, container.ErrInvalid)
	case n.DNS.IsValid() && !n.DNS.Is4():
		return fmt.Errorf("DNS address %v: %w: an IPv4 address is needed", n.DNS, container.ErrInvalid)
	case !n.PodCIDR6.IsValid():
		return nil
	case !n.PodCIDR6.Addr().Is6() || !n.PodCIDR6.Contains(n.IPv6Of(gateway(n.PodCIDR))):
		return fmt.Errorf("IPv6 pod CIDR %v does not correspond to %v in the cluster's ranges %v and %v: %w", n.PodCIDR6, n.PodCIDR, n.ClusterCIDR, n.ClusterCIDR6, container.ErrInvalid)
	case n.ServiceCIDR6.IsValid() && !n.ServiceCIDR6.Addr().Is6():
		return fmt.Errorf("service CIDR %v: %w: an IPv6 prefix is needed", n.ServiceCIDR6, container.ErrInvalid)
	}
	return nil
}

// setUpPod configures the network namespace that the thread is in.
func (s *Store) setUpPod(r record, n network) error {
	pod, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer pod.Close()
	lo, err := pod.LinkByName("lo")
	if err != nil {
		return err
	}
	if err := pod.LinkSetUp(lo); err != nil {
		return fmt.Errorf("loopback: %w", err)
	}
	return s.podNetwork.setUpPod(pod, r, n)
}

// inPod calls f with a handle in the network namespace of a sandbox.
func (s *Store) inPod(id string, f func(pod *netlink.Handle) error) error {
	ns, err := netns.GetFromPath(NetworkNamespace(s.config.RunDir, id))
	if err != nil {
		return err
	}
	defer ns.Close()
	pod, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer pod.Close()
	return f(pod)
}

func isLinkNotFound(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.As(err, &notFound)
}

func netlinkFamily(f clusternet.Family) int {
	return clusternet.Select(f, netlink.FAMILY_V4, netlink.FAMILY_V6)
}

func singleIPNet(a netip.Addr) *net.IPNet { return ipNet(netip.PrefixFrom(a, a.BitLen())) }

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// singleAddress is an address without a subnet. In IPv6 it is usable immediately, because it skips
// duplicate address detection.
func singleAddress(a netip.Addr) *netlink.Addr {
	return &netlink.Addr{IPNet: singleIPNet(a), Flags: clusternet.Select(clusternet.FamilyOf(a), 0, unix.IFA_F_NODAD|unix.IFA_F_NOPREFIXROUTE)}
}

// sysctl reads a setting of the host's network namespace.
func sysctl(key string) (string, error) {
	value, err := os.ReadFile("/proc/sys/" + key)
	return strings.TrimSpace(string(value)), err
}

// setSysctl writes a setting of the host's network namespace if it differs.
func setSysctl(key, value string) error {
	if old, err := sysctl(key); err != nil || old == value {
		return err
	}
	return os.WriteFile("/proc/sys/"+key, []byte(value), 0o644)
}
