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
	ns int
	// noRichRules is set while firewalld is known to have none of the ingress's rules, which saves running its CLI.
	noRichRules atomic.Bool
}

// New returns the firewalls of a network namespace, given as a file descriptor; 0
// is the one that the process is in.
func New(ns int) *Firewalls { return &Firewalls{ns: ns} }

// Admit implements [netproxy.Firewalls].
func (f *Firewalls) Admit(ctx context.Context, p netproxy.Passage) (netproxy.Admission, error) {
	return f.run(ctx, work{passage: p})
}

// Look is what Admit would find. Made are the firewalls in which there is no room.
func (f *Firewalls) Look(ctx context.Context, p netproxy.Passage) (netproxy.Admission, error) {
	return f.run(ctx, work{passage: p, look: true})
}

// Remove removes the rules that Admit added. pods6 is the IPv6 pod range, if there is one.
func (f *Firewalls) Remove(ctx context.Context, pods netip.Prefix, pods6 ...netip.Prefix) error {
	done, err := f.run(ctx, work{passage: netproxy.Passage{Pods: pods, Pods6: cmp.Or(pods6...)}, remove: true})
	for _, b := range done.Left {
		err = errors.Join(err, errors.New(b.String()))
	}
	return err
}

// work is what to do with all firewalls.
type work struct {
	passage  netproxy.Passage
	remove   bool                // all of Troupe's rules
	look     bool                // and change nothing
	families []clusternet.Family // that the current table filters
}

// in returns w for a table of a netfilter family.
func (w work) in(family byte) work {
	w.families = map[byte][]clusternet.Family{
		unix.NFPROTO_IPV4: {clusternet.IPv4}, unix.NFPROTO_IPV6: {clusternet.IPv6}, unix.NFPROTO_INET: {clusternet.IPv4, clusternet.IPv6},
	}[family]
	return w
}

// wanted returns the rules that a chain at the hook needs if it denies by default.
func (w work) wanted(h hook) []pass {
	if w.remove {
		return nil
	}
	return passes(h, w.passage, w.families...)
}

// podRanges returns the pod ranges in the families of w.
func (w work) podRanges() (ranges []string) {
	for _, f := range w.families {
		if pods := clusternet.Select(f, w.passage.Pods, w.passage.Pods6); pods.IsValid() {
			ranges = append(ranges, pods.String())
		}
	}
	return ranges
}

// traffic describes what the rules accept.
func (w work) traffic() string {
	if ranges := w.podRanges(); len(ranges) > 0 {
		return "traffic from and to the pod network " + strings.Join(ranges, " and ")
	}
	return fmt.Sprintf("IPv6 traffic to the ingress's TCP ports %v", w.passage.Ingress)
}

func (f *Firewalls) run(ctx context.Context, w work) (done netproxy.Admission, err error) {
	err = f.within(func() error {
		conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
		if err != nil {
			return err
		}
		defer conn.Close()
		all, err := tables(conn)
		if err != nil {
			return err
		}
		for _, t := range all {
			if t.name == firewalldTable {
				if t.family == unix.NFPROTO_INET {
					for _, pods := range w.in(t.family).podRanges() {
						w.zone(ctx, pods, &done)
					}
					f.ingressPorts(ctx, w, &done)
				}
				continue
			}
			w.in(t.family).table(t, &done)
		}
		w.in(unix.NFPROTO_IPV4).legacy(ctx, "ip", &done)
		w.in(unix.NFPROTO_IPV6).legacy(ctx, "ip6", &done)
		return nil
	})
	if err != nil {
		return done, fmt.Errorf("inspect the host's firewalls: %w", err)
	}
	return done, nil
}

// within runs f on a thread in the network namespace.
func (f *Firewalls) within(do func() error) error {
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

// changes calls change for each base chain that is not as it is wanted.
func (w work) changes(c chains, change func(name string, e edit, wanted []pass)) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		base := c[name]
		if base.hook == none {
			continue
		}
		if w.look { // only the agent knows the ports of the ingress, the kubelet API and the mesh
			base.rules = slices.DeleteFunc(slices.Clone(base.rules), func(r rule) bool { return isIngressRule(r) || isAgentRule(r) })
		}
		wanted := w.wanted(base.hook)
		if e, ok := c.change(base, tags(wanted)); ok {
			change(name, e, wanted)
		}
	}
}

func (w work) table(t *table, done *netproxy.Admission) {
	w.changes(t.chains, func(name string, e edit, wanted []pass) {
		chain := fmt.Sprintf("chain %s of table %v", name, t)
		remedy := "add rules there that accept " + w.traffic()
		if t.owned {
			done.Left = append(done.Left, netproxy.Barrier{
				Firewall: chain, Why: "it denies traffic by default, and only the process that owns it can change it", Remedy: remedy,
			})
			return
		}
		if !w.look {
			conn, err := nftables.New()
			if err == nil {
				err = t.apply(conn, name, e, wanted)
			}
			if err != nil {
				done.Left = append(done.Left, netproxy.Barrier{Firewall: chain, Why: err.Error(), Remedy: remedy})
				return
			}
		}
		if e.insert {
			done.Made = append(done.Made, chain)
		}
	})
}

// Watch implements [netproxy.Firewalls]. It starts a goroutine, which stop ends.
func (f *Firewalls) Watch(changed func()) (stop func(), err error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: f.ns})
	if err != nil {
		return nil, fmt.Errorf("watch firewalls: %w", err)
	}
	const buffer = 4 << 20 // a firewall that is loaded anew says much at once
	if err := errors.Join(conn.SetReadBuffer(buffer), conn.JoinGroup(unix.NFNLGRP_NFTABLES)); err != nil {
		return nil, fmt.Errorf("watch firewalls: %w", errors.Join(err, conn.Close()))
	}
	return heard.Follow(conn, concerns, changed), nil
}

// concerns tells whether a message says that a rule or chain of others is another.
// The first attribute of all that are about one is its table's name.
func concerns(m netlink.Message) bool {
	if m.Header.Type>>8 != unix.NFNL_SUBSYS_NFTABLES || len(m.Data) < header || !slices.Contains(families, m.Data[0]) {
		return false
	}
	switch m.Header.Type & 0xff {
	case unix.NFT_MSG_NEWTABLE, unix.NFT_MSG_DELTABLE, unix.NFT_MSG_NEWCHAIN, unix.NFT_MSG_DELCHAIN, unix.NFT_MSG_NEWRULE, unix.NFT_MSG_DELRULE:
		ad, err := netlink.NewAttributeDecoder(m.Data[header:])
		return err == nil && ad.Next() && !strings.HasPrefix(ad.String(), ownTables)
	}
	return false
}
