package nft

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// excludedName names the set of excluded addresses in a [portsTable], and tags the first rule of
// portsChain, which returns for them. Neither exists until an address is excluded.
const excludedName = "excluded"

// Exclude sets the local addresses on which host ports are not published. It does no I/O if
// they are the same as in the last successful call.
func (h *HostPorts) Exclude(addresses []netip.Addr) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	var errs []error
	for _, t := range h.tables {
		own := slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return !t.has(a) })
		if t.excludedApplied && slices.Equal(own, t.excluded) {
			continue
		}
		t.excluded = own
		err := t.applyExcluded()
		t.excludedApplied = err == nil
		if err != nil {
			errs = append(errs, fmt.Errorf("exclude addresses from host ports: %w", err))
		}
	}
	return errors.Join(errs...)
}

// applyExcluded writes t.excluded to the kernel. If the table does not exist yet, it does nothing: the addresses
// are added when a pod's host ports create the table.
func (t *portsTable) applyExcluded() error {
	conn, err := nftables.New(nftables.WithNetNSFd(t.ns))
	if err != nil {
		return err
	}
	if exists, err := t.exists(conn); err != nil || !exists {
		return err
	}
	if err := t.addExcluded(conn); err != nil {
		return err
	}
	return conn.Flush()
}

// addExcluded adds the messages that fill the set, and that insert its rule if that is missing.
func (t *portsTable) addExcluded(conn *nftables.Conn) error {
	rules, err := conn.GetRules(t.table, t.chain(portsChain))
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return err
	}
	hasRule := slices.ContainsFunc(rules, isExclusion)
	if !hasRule && len(t.excluded) == 0 {
		return nil
	}
	set := &nftables.Set{Table: t.table, Name: excludedName, KeyType: t.addrType()}
	if err := conn.AddSet(set, nil); err != nil {
		return err
	}
	conn.FlushSet(set)
	for part := range slices.Chunk(t.excluded, elementsPerMessage) {
		elements := make([]nftables.SetElement, len(part))
		for i, a := range part {
			elements[i].Key = a.AsSlice()
		}
		if err := conn.SetAddElements(set, elements); err != nil {
			return err
		}
	}
	if !hasRule {
		conn.InsertRule(&nftables.Rule{Table: t.table, Chain: t.chain(portsChain), UserData: []byte(excludedName), Exprs: []expr.Any{
			t.destination(reg0), &expr.Lookup{SourceRegister: reg0, SetName: excludedName}, &expr.Verdict{Kind: expr.VerdictReturn},
		}})
	}
	return nil
}

func isExclusion(rule *nftables.Rule) bool { return string(rule.UserData) == excludedName }
