package config

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// The values of the key podNetwork.
const (
	BuiltinNetwork = "builtin"
	CNINetwork     = "cni"
)

// CNI configures the CNI plugins; see docs/operate/cni.md.
type CNI struct {
	ConfDir  string   `json:"confDir,omitempty" flag:"cni-conf-dir" format:"absolute" default:"/etc/cni/net.d" doc:"Directory of CNI network configurations, which is read only with the pod network cni"`
	BinDir   string   `json:"binDir,omitempty" flag:"cni-bin-dir" format:"path" default:"/opt/cni/bin" doc:"Colon-separated directories of CNI plugins"`
	NetnsDir string   `json:"netnsDir,omitempty" flag:"cni-netns-dir" format:"absolute" default:"/run/netns" doc:"Directory in which CNI plugins find the network namespaces of pods"`
	Chain    string   `json:"chain,omitempty" flag:"cni-chain" format:"absolute" doc:"CNI configuration list whose plugins run for every pod after the built-in network, such as bandwidth or tuning"`
	Timeout  Duration `json:"timeout,omitempty" flag:"cni-timeout" min:"1s" max:"10m" default:"2m" doc:"Time after which a CNI plugin that has not responded is killed"`

	StandardDNSPort OptionalBool `json:"standardDNSPort,omitempty" flag:"cni-standard-dns-port" doc:"Let a plugin that enforces NetworkPolicies see cluster DNS at port 53 instead of 7453 (default true; false if an earlier release created the cluster)"`
}

// PodRanges returns the IPv4 pod range of a validated configuration, and the IPv6 one if it has any.
func (c *Config) PodRanges() (ipv4, ipv6 netip.Prefix) {
	ipv4, ipv6, _ = ParseRanges(c.PodCIDR)
	return ipv4, ipv6
}

// ServiceRanges is like [Config.PodRanges] for Services.
func (c *Config) ServiceRanges() (ipv4, ipv6 netip.Prefix) {
	ipv4, ipv6, _ = ParseRanges(c.ServiceCIDR)
	return ipv4, ipv6
}

type namedRange struct {
	name string
	cidr netip.Prefix
}

// ranges returns the pod and Service ranges of all families.
func (c *Config) ranges() []namedRange {
	pods, pods6 := c.PodRanges()
	services, services6 := c.ServiceRanges()
	return slices.DeleteFunc([]namedRange{{"pod", pods}, {"service", services}, {"pod", pods6}, {"service", services6}},
		func(r namedRange) bool { return !r.cidr.IsValid() })
}

// NetworkOptions returns the options that this configuration asks for. Those of the node's cluster take precedence.
func (c *Config) NetworkOptions() clusternet.Options {
	_, pods := c.PodRanges()
	_, services := c.ServiceRanges()
	return clusternet.Options{Pods6: pods, Services6: services, CNI: c.PodNetwork == CNINetwork}
}

// ParseRanges parses an IPv4 range that can be followed by a comma and an IPv6 range, and masks both.
func ParseRanges(text string) (ipv4, ipv6 netip.Prefix, _ error) {
	return parseRanges(text, "10.244.0.0/16")
}

// parseRanges names example in its errors.
func parseRanges(text, example string) (ipv4, ipv6 netip.Prefix, _ error) {
	var ranges []netip.Prefix
	for _, item := range List(text) {
		p, err := netip.ParsePrefix(item)
		if err != nil || p.Addr().Is4In6() {
			return ipv4, ipv6, fmt.Errorf("%q is not a CIDR range such as %s", item, example)
		}
		ranges = append(ranges, p.Masked())
	}
	switch {
	case len(ranges) == 0:
		return ipv4, ipv6, fmt.Errorf("the range is empty: use a CIDR range such as %s", example)
	case len(ranges) == 1 && ranges[0].Addr().Is4():
		return ranges[0], ipv6, nil
	case len(ranges) == 1:
		return ipv4, ipv6, fmt.Errorf("%s: a cluster without IPv4 is not supported: put an IPv4 range and a comma before it", text)
	case len(ranges) > 2 || ranges[0].Addr().Is4() == ranges[1].Addr().Is4():
		return ipv4, ipv6, fmt.Errorf("%s: specify one IPv4 range and at most one IPv6 range", text)
	case ranges[0].Addr().Is6():
		return ipv4, ipv6, fmt.Errorf("%s: IPv4 must be the primary family: use %s,%s", text, ranges[1], ranges[0])
	}
	return ranges[0], ranges[1], nil
}

func checkPodRanges(text string) error {
	p, _, err := ParseRanges(text)
	if err == nil && p.Bits() > 24 {
		return fmt.Errorf("%s: must be a /24 or larger, because each node gets at least a /24", p)
	}
	return err
}

func checkServiceRanges(text string) error {
	p, _, err := parseRanges(text, "10.96.0.0/16")
	if err == nil && (p.Bits() < 12 || p.Bits() > 28) {
		return fmt.Errorf("%s: must be between a /12 and a /28", p)
	}
	return err
}

// completeNetwork validates the constraints between the ranges.
func (c *Config) completeNetwork() error {
	pods, _ := c.PodRanges()
	if services, _ := c.ServiceRanges(); pods.Overlaps(services) {
		return fmt.Errorf("serviceCIDR: %s overlaps the pod range %s: change --service-cidr or --pod-cidr", services, pods)
	}
	if c.NodeCIDRMaskSize != 0 && c.NodeCIDRMaskSize < pods.Bits() {
		return fmt.Errorf("nodeCIDRMaskSize: a node's /%d subnet does not fit into the pod range %s: raise --node-cidr-mask-size, or choose a larger --pod-cidr", c.NodeCIDRMaskSize, pods)
	}
	if err := c.NetworkOptions().Validate(pods); err != nil {
		return fmt.Errorf("--pod-cidr and --service-cidr: %w", err)
	}
	return nil
}

// isScopedIPv6 reports whether a is an IPv6 address that is link-local or has a zone.
func isScopedIPv6(a netip.Addr) bool {
	return a.Is6() && (a.IsLinkLocalUnicast() || a.Zone() != "")
}

// AdvertiseAddresses parses the key advertise: an IPv4 address, an IPv6 address, or both with a comma.
func AdvertiseAddresses(text string) (ipv4, ipv6 netip.Addr, _ error) {
	for _, item := range List(text) {
		a, err := netip.ParseAddr(item)
		switch {
		case err != nil || a.Is4In6():
			return ipv4, ipv6, fmt.Errorf("%q is not an IP address such as 10.0.0.1", item)
		case a.IsUnspecified(), a.IsLoopback(), a.IsMulticast(), isScopedIPv6(a):
			return ipv4, ipv6, fmt.Errorf("%s: other nodes cannot reach this address", item)
		case a.Is4() && !ipv4.IsValid():
			ipv4 = a
		case a.Is6() && !ipv6.IsValid():
			ipv6 = a
		default:
			return ipv4, ipv6, fmt.Errorf("%s: specify at most one address of each IP family", text)
		}
	}
	if !ipv4.IsValid() {
		return ipv4, ipv6, fmt.Errorf("%q has no IPv4 address, which nodes need to reach each other: use a value such as 10.0.0.1 or 10.0.0.1,2001:db8::1", text)
	}
	return ipv4, ipv6, nil
}

func checkAdvertise(text string) error {
	_, _, err := AdvertiseAddresses(text)
	return err
}
