package lab

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"regexp"

	"github.com/vishvananda/netlink"
)

// EnableIPv6 gives the switch the subnet fd77:77::/64 and the address [Switch.Addr6], and returns s.
// The given hosts, and those that are created from now on, get a [Host.Addr6].
func (s *Switch) EnableIPv6(hosts ...*Host) *Switch {
	s.t.Helper()
	if !s.Prefix6.IsValid() {
		s.setPrefix6(netip.MustParsePrefix("fd77:77::/64"))
	}
	for _, h := range hosts {
		h.Addr6 = s.IPv6Of(h.Addr)
		if err := h.In(func() error { return s.configureIPv6(h) }); err != nil {
			s.t.Fatalf("add an IPv6 address to %s: %v", h.Name, err)
		}
	}
	return s
}

func (s *Switch) setPrefix6(prefix netip.Prefix) {
	s.t.Helper()
	s.Prefix6 = prefix
	s.ip("address", "add", netip.PrefixFrom(s.Addr6(), s.Prefix6.Bits()).String(), "dev", bridge, "nodad")
}

// IPv6Of returns the address in Prefix6 with the same last byte as a result of [Switch.Next]. It
// is invalid if the switch has no IPv6.
func (s *Switch) IPv6Of(a netip.Addr) netip.Addr {
	if !s.Prefix6.IsValid() {
		return netip.Addr{}
	}
	bytes := s.Prefix6.Addr().As16()
	bytes[15] = a.As4()[3]
	return netip.AddrFrom16(bytes)
}

// Addr6 is the switch's own IPv6 address.
func (s *Switch) Addr6() netip.Addr { return s.IPv6Of(s.Addr()) }

// ConfineIPv6 is [Switch.Confine] for IPv6 alone. Neighbor discovery still works.
func (s *Switch) ConfineIPv6() {
	s.t.Helper()
	s.nft(fmt.Sprintf("add rule bridge lab forward ip6 saddr != { %s, fe80::/10, :: } drop", s.Prefix6))
}

// configureIPv6 adds a host's IPv6 address, if it has one. It runs in the host's network namespace.
func (s *Switch) configureIPv6(h *Host) error {
	if !h.Addr6.IsValid() {
		return nil
	}
	eth0, err := netlink.LinkByName("eth0")
	if err != nil {
		return err
	}
	if err := addAddress(eth0, netip.PrefixFrom(h.Addr6, s.Prefix6.Bits())); err != nil || !s.routed {
		return err
	}
	return netlink.RouteAdd(&netlink.Route{LinkIndex: eth0.Attrs().Index, Gw: s.Addr6().AsSlice()})
}

// agentsIPv6 matches the protocols of an agent's routes, the table of its rule, and a global address on lo.
var agentsIPv6 = regexp.MustCompile(`(?m)^.*(proto 11[678] |lookup 116|: lo +inet6 .* scope global).*$`)

// leftOfIPv6 returns the IPv6 routes, rules and addresses of the host's agent.
func (h *Host) leftOfIPv6(ctx context.Context) (left []string) {
	if _, err := os.Stat("/proc/sys/net/ipv6"); err != nil {
		return nil
	}
	out, err := output(h.Command(ctx, "sh", "-ec", "ip -6 route show table all; ip -6 rule; ip -o -6 address"))
	if err != nil {
		return []string{err.Error()}
	}
	for _, line := range agentsIPv6.FindAllString(out, -1) {
		left = append(left, "IPv6 "+line)
	}
	return left
}
