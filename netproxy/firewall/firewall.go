// Package firewall adds allow rules for pod and ingress traffic to the host's firewalls, using each
// firewall's own mechanism: rules in nftables chains (including those of iptables, ufw
// and Docker), rules in iptables-legacy, and firewalld's trusted zone.
package firewall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/heard"
)

// Firewalls implements [netproxy.Firewalls].
type Firewalls struct {
	ns int // the network namespace; see New
	// noRichRules is set while firewalld is known to have none of the ingress's rules, which saves running its CLI.
	noRichRules atomic.Bool
}

// New returns the firewalls of a network namespace. ns is a file descriptor, or 0 for the namespace of the
// process.
func New(ns int) *Firewalls { return &Firewalls{ns: ns} }

// Admit implements [netproxy.Firewalls]. It adds the missing allow rules. In its result, Made lists the
// firewalls that got rules, and Left those that could not be changed.
func (f *Firewalls) Admit(ctx context.Context, p netproxy.Passage) (netproxy.Admission, error) {
	return f.run(ctx, operation{required: p})
}

// Look is a dry run of Admit. In its result, Made lists the firewalls that lack the allow rules.
func (f *Firewalls) Look(ctx context.Context, p netproxy.Passage) (netproxy.Admission, error) {
	return f.run(ctx, operation{required: p, dryRun: true})
}

// Remove removes the rules that Admit added. pods6 is the IPv6 pod range, if there is one.
func (f *Firewalls) Remove(ctx context.Context, pods netip.Prefix, pods6 ...netip.Prefix) error {
	required := netproxy.Passage{Pods: pods, Pods6: cmp.Or(pods6...)}
	result, err := f.run(ctx, operation{required: required, remove: true})
	for _, b := range result.Left {
		err = errors.Join(err, errors.New(b.String()))
	}
	return err
}

// operation is one run of Admit, Look or Remove over all firewalls.
type operation struct {
	required netproxy.Passage // the traffic to allow
	remove   bool             // remove all of Troupe's rules
	dryRun   bool
	families []clusternet.Family // the IP families that the current table filters
}

// forFamily returns op for a table of a netfilter family.
func (op operation) forFamily(family byte) operation {
	op.families = map[byte][]clusternet.Family{
		unix.NFPROTO_IPV4: {clusternet.IPv4}, unix.NFPROTO_IPV6: {clusternet.IPv6}, unix.NFPROTO_INET: {clusternet.IPv4, clusternet.IPv6},
	}[family]
	return op
}

// wanted returns the rules that a chain at the hook needs if it denies by default.
func (op operation) wanted(h hook) []allowRule {
	if op.remove {
		return nil
	}
	return allowRules(h, op.required, op.families...)
}

// podRanges returns the pod ranges in the families of op.
func (op operation) podRanges() (ranges []string) {
	for _, f := range op.families {
		if pods := clusternet.Select(f, op.required.Pods, op.required.Pods6); pods.IsValid() {
			ranges = append(ranges, pods.String())
		}
	}
	return ranges
}

// traffic describes what the rules accept.
func (op operation) traffic() string {
	if ranges := op.podRanges(); len(ranges) > 0 {
		return "traffic from and to the pod network " + strings.Join(ranges, " and ")
	}
	return fmt.Sprintf("IPv6 traffic to the ingress's TCP ports %v", op.required.Ingress)
}

func (f *Firewalls) run(ctx context.Context, op operation) (result netproxy.Admission, err error) {
	err = f.inNamespace(func() error {
		conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
		if err != nil {
			return err
		}
		defer conn.Close()
		all, err := readTables(conn)
		if err != nil {
			return err
		}
		for _, t := range all {
			if t.name == firewalldTable {
				if t.family == unix.NFPROTO_INET {
					for _, pods := range op.forFamily(t.family).podRanges() {
						op.syncTrustedZone(ctx, pods, &result)
					}
					f.syncIngressPorts(ctx, op, &result)
				}
				continue
			}
			op.forFamily(t.family).syncTable(t, &result)
		}
		op.forFamily(unix.NFPROTO_IPV4).syncLegacy(ctx, "ip", &result)
		op.forFamily(unix.NFPROTO_IPV6).syncLegacy(ctx, "ip6", &result)
		return nil
	})
	if err != nil {
		return result, fmt.Errorf("inspect the host's firewalls: %w", err)
	}
	return result, nil
}

// inNamespace runs do on a thread in the network namespace.
func (f *Firewalls) inNamespace(do func() error) error {
	if f.ns == 0 {
		return do()
	}
	return thread.Apart(func() error {
		if err := netns.Set(netns.NsHandle(f.ns)); err != nil {
			return err
		}
		return do()
	})
}

// forEachEdit calls change for each base chain that differs from the desired state.
func (op operation) forEachEdit(c chains, change func(name string, e edit, wanted []allowRule)) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		base := c[name]
		if base.hook == noHook {
			continue
		}
		if op.dryRun { // only the agent knows the ports of the ingress, the kubelet API and the mesh
			base.rules = slices.DeleteFunc(slices.Clone(base.rules), func(r rule) bool { return isIngressRule(r) || isAgentRule(r) })
		}
		wanted := op.wanted(base.hook)
		if e, ok := c.planEdit(base, tags(wanted)); ok {
			change(name, e, wanted)
		}
	}
}

// syncTable updates the allow rules in the base chains of an nftables table.
func (op operation) syncTable(t *table, result *netproxy.Admission) {
	op.forEachEdit(t.chains, func(name string, e edit, wanted []allowRule) {
		chain := fmt.Sprintf("chain %s of table %v", name, t)
		remedy := "add rules there that accept " + op.traffic()
		if t.owned {
			result.Left = append(result.Left, netproxy.Barrier{
				Firewall: chain, Why: "it denies traffic by default, and only the process that owns it can change it", Remedy: remedy,
			})
			return
		}
		if !op.dryRun {
			conn, err := nftables.New(nftables.WithSockOptions(growBuffers))
			if err == nil {
				err = t.apply(conn, name, e, wanted)
			}
			if err != nil {
				result.Left = append(result.Left, netproxy.Barrier{Firewall: chain, Why: err.Error(), Remedy: remedy})
				return
			}
		}
		if e.insert {
			result.Made = append(result.Made, chain)
		}
	})
}

// growBuffers makes a socket hold a transaction with a rule for each node, and its responses.
func growBuffers(conn *netlink.Conn) error {
	const limit = 64 << 20 // not an allocation
	return errors.Join(conn.SetWriteBuffer(limit), conn.SetReadBuffer(limit))
}

// Watch implements [netproxy.Firewalls]. It runs a goroutine until stop is called.
func (f *Firewalls) Watch(changed func()) (stop func(), err error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: f.ns})
	if err != nil {
		return nil, fmt.Errorf("watch firewalls: %w", err)
	}
	const buffer = 4 << 20 // a firewall reload causes a burst of notifications
	if err := errors.Join(conn.SetReadBuffer(buffer), conn.JoinGroup(unix.NFNLGRP_NFTABLES)); err != nil {
		return nil, fmt.Errorf("watch firewalls: %w", errors.Join(err, conn.Close()))
	}
	return heard.Follow(conn, isFirewallChange, changed), nil
}

// isFirewallChange reports whether m is a change to a table, chain or rule outside Troupe's tables. The
// first attribute of each such message is the table's name.
func isFirewallChange(m netlink.Message) bool {
	// The high byte of the type is the subsystem, and the low byte the operation. The data begins with the family.
	if m.Header.Type>>8 != unix.NFNL_SUBSYS_NFTABLES || len(m.Data) < nfgenHeaderLen || !slices.Contains(families, m.Data[0]) {
		return false
	}
	switch m.Header.Type & 0xff {
	case unix.NFT_MSG_NEWTABLE, unix.NFT_MSG_DELTABLE, unix.NFT_MSG_NEWCHAIN, unix.NFT_MSG_DELCHAIN, unix.NFT_MSG_NEWRULE, unix.NFT_MSG_DELRULE:
		ad, err := netlink.NewAttributeDecoder(m.Data[nfgenHeaderLen:])
		return err == nil && ad.Next() && !strings.HasPrefix(ad.String(), ownTablePrefix)
	}
	return false
}
