package nft

import (
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// HostPorts implements [container.HostPorts] by a table of its own (hostrules.go).
type HostPorts struct {
	// Log receives the failures that leave the rules intact. Set it before the first call.
	Log *slog.Logger

	ns int
	mu sync.Mutex // what is read must still be so when it is changed

	published map[string]container.Published // by pod, as of the last successful call

	excluded        []netip.Addr // see Exclude
	excludedApplied bool
}

var _ container.HostPorts = (*HostPorts)(nil)

// NewHostPorts returns those of a network namespace, as [New] does.
func NewHostPorts(ns int) *HostPorts {
	return &HostPorts{Log: slog.New(slog.DiscardHandler), ns: ns, published: map[string]container.Published{}}
}

// Lead implements [container.HostPorts], in one transaction.
func (h *HostPorts) Lead(p container.Published) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	changed, err := h.lead(p)
	if err != nil {
		return fmt.Errorf("host ports: %w", err)
	}
	// An unknown pod's rules may be those of an agent that exited before it deleted the entries.
	if was, known := h.published[p.Pod]; changed || !known {
		if err := h.deleteStaleFlows(was, p); err != nil {
			h.Log.Warn("failed to delete stale conntrack entries of host ports", "sandbox", p.Pod, "error", err)
		}
	}
	if h.published[p.Pod] = p; len(p.Ports) == 0 {
		delete(h.published, p.Pod)
	}
	return nil
}

func (h *HostPorts) lead(p container.Published) (changed bool, err error) {
	conn, err := nftables.New(nftables.WithNetNSFd(h.ns))
	if err != nil {
		return false, err
	}
	there, err := portsTableExists(conn)
	if err != nil || !there && len(p.Ports) == 0 {
		return false, err
	}
	var old []*nftables.Rule
	if there {
		var others bool
		if old, others, err = rulesOf(conn, p.Pod); err != nil {
			return false, err
		}
		if len(p.Ports) == 0 && !others {
			conn.DelTable(portsTable)
			return true, conn.Flush()
		}
		if stand(conn, old, p) {
			return false, nil
		}
	}
	addPortsBase(conn, p.DNS, there)
	if len(h.excluded) > 0 {
		if err := addExcluded(conn, h.excluded); err != nil {
			return false, err
		}
	}
	for _, rule := range old {
		if err := conn.DelRule(rule); err != nil {
			return false, err
		}
	}
	if err := addPorts(conn, p); err != nil {
		return false, err
	}
	return true, conn.Flush()
}

func portsTableExists(conn *nftables.Conn) (bool, error) {
	tables, err := conn.ListTablesOfFamily(portsTable.Family)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == portsTable.Name }), nil
}

// rulesOf returns the rules of a pod, and whether other pods have some.
func rulesOf(conn *nftables.Conn, pod string) (own []*nftables.Rule, others bool, err error) {
	for _, name := range []string{portsChain, hairpinChain} {
		rules, err := conn.GetRules(portsTable, portsChainOf(name))
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return nil, false, err
		}
		for _, rule := range rules {
			if id, _, _ := strings.Cut(string(rule.UserData), " "); id == pod {
				own = append(own, rule)
			} else if !isExclusion(rule) {
				others = true
			}
		}
	}
	return own, others, nil
}

// stand tells whether the rules of a pod are there, and what leads to them.
func stand(conn *nftables.Conn, own []*nftables.Rule, p container.Published) bool {
	want := len(p.Ports)
	if want > 0 {
		want++ // the hairpin
	}
	if len(own) != want {
		return false
	}
	for _, rule := range own {
		if string(rule.UserData) != portTag(p) {
			return false
		}
	}
	for name, n := range map[string]int{"prerouting": 1, "output": 1, "postrouting": 2} {
		rules, err := conn.GetRules(portsTable, portsChainOf(name))
		if err != nil || len(rules) != n || string(rules[0].UserData) != baseTag(p.DNS) {
			return false
		}
	}
	return true
}

// portTag tells the rules of a pod: its ID, and a hash of what they do.
func portTag(p container.Published) string {
	h := fnv.New64a()
	fmt.Fprint(h, p.Addr, p.Ports)
	if slices.ContainsFunc(p.Ports, isDNS) {
		fmt.Fprint(h, p.HostResolver)
	}
	return fmt.Sprintf("%s %x", p.Pod, h.Sum64())
}

// baseTag tells the rules that lead to those of pods.
func baseTag(dns netip.Addr) string { return dns.String() }
