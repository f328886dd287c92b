package sandbox

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A VPN client adds a routing rule that sends all traffic to its own table, so the rules for the cluster's ranges
// must come first. No fixed priority achieves that: wg-quick takes the two priorities below the lowest in use, and
// its rules end up in the wrong order if those do not exist.
const (
	servicePriority = 32000 // unless an earlier rule captures the Service range
	mainPriority    = 32766 // of the kernel's rule for the table main
	// minOvertakenPriority is the lowest priority of another program's rule that the cluster's rules precede.
	minOvertakenPriority = 10
)

func isOwnRule(r netlink.Rule) bool { return r.Table == serviceTable || r.Protocol == routeProtocol }

// captures reports whether r looks up all traffic to a range without being written for that range.
func captures(r netlink.Rule, to netip.Prefix) bool {
	if isOwnRule(r) || r.Table == unix.RT_TABLE_UNSPEC {
		return false
	}
	if r.Invert { // all packets except the VPN's own
		return true
	}
	selectsSender := r.Src != nil || r.Mark != 0 || r.IifName != "" || r.OifName != "" || r.UIDRange != nil
	selectsProtocol := r.IPProto != 0 || r.Sport != nil || r.Dport != nil || r.Tos != 0
	if selectsSender || selectsProtocol {
		return false
	}
	if r.Dst == nil {
		return true
	}
	bits, _ := r.Dst.Mask.Size()
	return bits < to.Bits() && r.Dst.Contains(to.Addr().AsSlice())
}

// firstCapture returns the priority of the first rule that captures a range and may be overtaken, or mainPriority.
// The rule for the table local is never overtaken, because the host has addresses in both ranges.
func firstCapture(rules []netlink.Rule, to netip.Prefix) int {
	lowest := minOvertakenPriority
	if i := slices.IndexFunc(rules, func(r netlink.Rule) bool { return r.Table == unix.RT_TABLE_LOCAL && captures(r, to) }); i >= 0 {
		lowest = max(lowest, rules[i].Priority+1)
	}
	first := mainPriority
	for _, r := range rules {
		if r.Priority >= lowest && captures(r, to) {
			first = min(first, r.Priority)
		}
	}
	return first
}

// rules returns the routing rules that the plan needs on a host with the existing rules.
func (p hostPlan) rules(existing []netlink.Rule) (wanted []netlink.Rule) {
	newRule := func(priority int, to netip.Prefix, table int) netlink.Rule {
		r := netlink.NewRule()
		r.Family, r.Protocol = netlinkFamily(p.family), routeProtocol
		r.Priority, r.Dst, r.Table = priority, ipNet(to), table
		return *r
	}
	if p.services.IsValid() {
		r := newRule(min(servicePriority, firstCapture(existing, p.services)-1), p.services, serviceTable)
		r.IifName = "lo" // matches the packets that the host itself sends
		wanted = append(wanted, r)
	}
	if first := firstCapture(existing, p.pods); p.pods.IsValid() && first < mainPriority {
		wanted = append(wanted, newRule(first-1, p.pods, unix.RT_TABLE_MAIN))
	}
	return wanted
}

// ruleChanges compares the host's routing rules with the plan.
func (s *Store) ruleChanges(p hostPlan) (missing, stale []netlink.Rule, err error) {
	existing, err := s.host.RuleList(netlinkFamily(p.family))
	if err != nil {
		return nil, nil, fmt.Errorf("list routing rules: %w", err)
	}
	missing = p.rules(existing)
	for _, r := range existing {
		i := slices.IndexFunc(missing, func(w netlink.Rule) bool {
			return r.Priority == w.Priority && r.Table == w.Table && r.IifName == w.IifName && r.Dst.String() == w.Dst.String()
		})
		if i >= 0 {
			missing = slices.Delete(missing, i, i+1)
		} else if isOwnRule(r) {
			stale = append(stale, r)
		}
	}
	return missing, stale, nil
}

// setRules adds rules before it deletes any, so that moving a rule interrupts no traffic.
func (s *Store) setRules(p hostPlan) error {
	missing, stale, err := s.ruleChanges(p)
	if err != nil {
		return err
	}
	for _, r := range missing {
		if err := s.host.RuleAdd(&r); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add the routing rule for %v: %w", r.Dst, err)
		}
	}
	for _, r := range stale {
		if err := s.host.RuleDel(&r); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remove the routing rule for %v: %w", r.Dst, err)
		}
	}
	return nil
}

// rulesChanged repairs routes as well as rules. Whenever systemd-networkd configures a link, it deletes the
// unreachable routes of other programs, and then their rules.
func (s *Store) rulesChanged() {
	s.reorderRules()
	if err := s.restoreHostNetwork(); err != nil { // List retries
		s.config.Log.Warn("failed to restore the pod network", "error", err)
	}
}

// reorderRules adapts the cluster's routing rules to a change in those of other programs.
func (s *Store) reorderRules() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.net.configured() {
		return
	}
	for _, f := range s.net.families() {
		if err := s.setRules(s.podNetwork.hostPlan(s.net, f)); err != nil { // restoreHostNetwork retries
			s.config.Log.Warn("failed to move the cluster's routing rules before those of other programs", "error", err)
		}
	}
}
