package nft

import (
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// HostPorts implements [container.HostPorts] with one table for each family (hostrules.go).
type HostPorts struct {
	// Log receives the failures that leave the rules intact. Set it before the first call.
	Log *slog.Logger

	mu       sync.Mutex // serializes the read-modify-write updates of the tables
	tables   []*portsTable
	reserved func(container.HostPort) bool // see [HostPorts.Reserve]
	withheld map[string]container.HostPort // see [HostPorts.Withheld]
}

// portsTable holds the host ports of one family. Its methods take the result of [family.published].
type portsTable struct {
	family
	ns    int
	table *nftables.Table

	published map[string]container.Published // by pod, as of the last successful call

	excluded        []netip.Addr // see [HostPorts.Exclude]
	excludedApplied bool
}

var _ container.HostPorts = (*HostPorts)(nil)

// NewHostPorts returns the host port rules of a network namespace, given as with [NewOf].
func NewHostPorts(ns int) *HostPorts {
	h := &HostPorts{Log: slog.New(slog.DiscardHandler), reserved: func(container.HostPort) bool { return false }, withheld: map[string]container.HostPort{}}
	for _, f := range []family{ipv4, ipv6} {
		h.tables = append(h.tables, &portsTable{family: f, ns: ns, table: f.table(portsName), published: map[string]container.Published{}})
	}
	return h
}

// Reserve makes later calls of Lead omit the ports for which reserved returns true. A running pod thereby loses
// a port that the cluster has begun to use.
func (h *HostPorts) Reserve(reserved func(container.HostPort) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reserved = reserved
}

// Withheld returns, by pod, the first port that Lead has omitted because it is reserved.
func (h *HostPorts) Withheld() map[string]container.HostPort {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.withheld)
}

// Lead implements [container.HostPorts]. It forwards exactly the pod's host ports to the pod,
// in one transaction for each family.
func (h *HostPorts) Lead(pod container.Published) error {
	if err := validateHostPorts(pod); err != nil {
		return fmt.Errorf("host ports: %w", err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.withheld, pod.Pod)
	if i := slices.IndexFunc(pod.Ports, h.reserved); i >= 0 {
		h.withheld[pod.Pod] = pod.Ports[i]
	}
	for _, t := range h.tables {
		requested := t.family.published(pod)
		p := requested
		p.Ports = slices.DeleteFunc(slices.Clone(p.Ports), h.reserved)
		changed, err := t.sync(p)
		if err != nil {
			return fmt.Errorf("host ports: table %s %s: %w", t.family, portsName, err)
		}
		// An unknown pod's rules may be those of an agent that exited before it deleted the entries.
		if was, known := t.published[p.Pod]; changed || !known {
			if !known {
				was = requested
			}
			if len(p.Ports) < len(requested.Ports) {
				h.Log.Warn("a host port of a running pod is not forwarded, because the cluster uses it: give the pod another one", "sandbox", p.Pod, "requested", requested.Ports, "forwarded", p.Ports)
			}
			if err := t.deleteStaleFlows(was, p); err != nil {
				h.Log.Warn("failed to delete stale conntrack entries of host ports", "sandbox", p.Pod, "error", err)
			}
		}
		t.published[p.Pod] = p
		if len(requested.Ports) == 0 {
			delete(t.published, p.Pod)
		}
	}
	return nil
}

func validateHostPorts(pod container.Published) error {
	for _, p := range pod.Ports {
		if _, ok := protocols[p.Protocol]; !ok {
			return fmt.Errorf("protocol %q of port %d: %w", p.Protocol, p.HostPort, container.ErrInvalid)
		}
		switch {
		case !hasHostIP(p) || p.HostIP.Unmap().Is4():
		case p.HostIP.IsLoopback() || p.HostIP.IsLinkLocalUnicast():
			return fmt.Errorf("host IP %v of port %d: %w: the kernel cannot forward from this address; use another one, or 127.0.0.1", p.HostIP, p.HostPort, container.ErrInvalid)
		case !pod.Addr6.IsValid():
			return fmt.Errorf("host IP %v of port %d: %w: the pod has no IPv6 address, so an IPv4 address is needed", p.HostIP, p.HostPort, container.ErrInvalid)
		}
	}
	return nil
}

// published returns the part of a pod that concerns the family, with its address in Addr.
func (f family) published(pod container.Published) container.Published {
	p := container.Published{Pod: pod.Pod, Addr: pod.Addr6}
	if f == ipv4 {
		p = pod
		p.Ports = nil
	}
	for _, port := range pod.Ports {
		port.HostIP = port.HostIP.Unmap()
		bothFamilies := !port.HostIP.IsValid() || port.HostIP == netip.IPv6Unspecified()
		if p.Addr.IsValid() && (bothFamilies || f.has(port.HostIP)) {
			p.Ports = append(p.Ports, port)
		}
	}
	return p
}

// sync replaces a pod's rules unless they are up to date. It creates the table for the first pod and deletes
// it after the last.
func (t *portsTable) sync(p container.Published) (changed bool, err error) {
	conn, err := nftables.New(nftables.WithNetNSFd(t.ns))
	if err != nil {
		return false, err
	}
	exists, err := t.exists(conn)
	if err != nil || !exists && len(p.Ports) == 0 {
		return false, err
	}
	var old []*nftables.Rule
	if exists {
		var others bool
		if old, others, err = t.rulesOf(conn, p.Pod); err != nil {
			return false, err
		}
		if len(p.Ports) == 0 && !others {
			conn.DelTable(t.table)
			return true, conn.Flush()
		}
		if t.upToDate(conn, old, p) {
			return false, nil
		}
	}
	t.addBase(conn, p, exists)
	if len(t.excluded) > 0 {
		if err := t.addExcluded(conn); err != nil {
			return false, err
		}
	}
	for _, rule := range old {
		if err := conn.DelRule(rule); err != nil {
			return false, err
		}
	}
	t.addPorts(conn, p)
	return true, conn.Flush()
}

func (t *portsTable) exists(conn *nftables.Conn) (bool, error) {
	tables, err := conn.ListTablesOfFamily(t.table.Family)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(tables, func(o *nftables.Table) bool { return o.Name == portsName }), nil
}

// rulesOf returns the rules of a pod, and whether other pods have some. A rule from a saved ruleset has
// lost its tag. It counts as this pod's, so that it is deleted.
func (t *portsTable) rulesOf(conn *nftables.Conn, pod string) (own []*nftables.Rule, others bool, err error) {
	for _, name := range []string{portsChain, hairpinChain} {
		rules, err := conn.GetRules(t.table, t.chain(name))
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return nil, false, err
		}
		for _, rule := range rules {
			if id, _, _ := strings.Cut(string(rule.UserData), " "); id == pod || id == "" {
				own = append(own, rule)
			} else if !isExclusion(rule) {
				others = true
			}
		}
	}
	return own, others, nil
}

// upToDate reports whether the pod's rules and the base rules that lead to them match p.
func (t *portsTable) upToDate(conn *nftables.Conn, own []*nftables.Rule, p container.Published) bool {
	want := len(p.Ports)
	if want > 0 {
		want++ // the rule that masquerades the pod's traffic to itself
	}
	if len(own) != want {
		return false
	}
	for _, rule := range own {
		if string(rule.UserData) != portTag(p) {
			return false
		}
	}
	for hook, base := range t.baseRules(p) {
		rules, err := conn.GetRules(t.table, t.chain(hook.String()))
		if err != nil || len(rules) != len(base) || string(rules[0].UserData) != baseTag(p.DNS) { // all base rules have the same tag
			return false
		}
	}
	return true
}

// portTag returns the tag (the nftables user data) of a pod's rules: the pod's ID and a hash of their content.
func portTag(p container.Published) string {
	h := fnv.New64a()
	fmt.Fprint(h, p.Addr, p.Ports)
	if slices.ContainsFunc(p.Ports, isDNS) {
		fmt.Fprint(h, p.HostResolver)
	}
	return fmt.Sprintf("%s %x", p.Pod, h.Sum64())
}

// baseTag returns the tag of the base rules.
func baseTag(dns netip.Addr) string { return dns.String() }
