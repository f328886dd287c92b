package firewall

import "slices"

// This file decides whether a chain of a host firewall denies by default, and where in that chain Troupe's
// allow rules belong. It does no I/O, and serves both nftables and iptables-legacy.

// hook is the number of the netfilter hook to which a chain is attached.
type hook int8

// The hooks at which a firewall filters packets.
const (
	noHook  hook = -1 // not a base chain at one of these hooks
	input   hook = 1
	forward hook = 2
	output  hook = 3
)

// verdict is what a rule does with the packets that it matches.
type verdict uint8

const (
	noVerdict verdict = iota
	accept
	refuse
	jump           // continue in another chain, then return
	goTo           // continue in another chain without returning
	returnToCaller // return to the calling chain
	dynamic        // decided by a verdict map or a userspace queue
)

// rule holds the properties of a firewall rule that affect where the allow rules go.
type rule struct {
	tag         string      // the identifying comment of a rule of Troupe; "" for other rules
	handle      uint64      // the rule's ID in nftables
	conditional bool        // it matches only some packets
	conditions  []condition // only in nftables
	logs        bool
	action      verdict
	to          string // the target chain of jump and goTo
}

// chain is a chain of a firewall.
type chain struct {
	hook  hook
	drops bool // the chain's policy is drop
	rules []rule
}

// chains holds the chains of one table, by name.
type chains map[string]chain

// defaultVerdict returns the verdict for a packet that matches no conditional rule. Reaching the end of
// the chain counts as returnToCaller.
func (c chains) defaultVerdict(rules []rule) verdict {
	for _, r := range rules {
		if f := c.unconditionalVerdict(r); f != noVerdict {
			return f
		}
	}
	return returnToCaller
}

// unconditionalVerdict returns r's verdict for a packet that matches no conditional rule, or noVerdict if
// the packet continues to the next rule.
func (c chains) unconditionalVerdict(r rule) verdict {
	if r.conditional {
		return noVerdict
	}
	switch r.action {
	case jump, goTo:
		f := c.defaultVerdict(c[r.to].rules)
		if f == returnToCaller && r.action == jump {
			return noVerdict
		}
		return f
	default:
		return r.action
	}
}

// canYield reports whether r, or a chain that it calls, has any of the given verdicts.
func (c chains) canYield(r rule, some ...verdict) bool {
	if r.action == jump || r.action == goTo {
		return slices.ContainsFunc(c[r.to].rules, func(r rule) bool { return c.canYield(r, some...) })
	}
	return slices.Contains(some, r.action)
}

// logs reports whether r, or a chain that it calls, logs packets.
func (c chains) logs(r rule) bool { return r.logs || slices.ContainsFunc(c[r.to].rules, c.logs) }

// insertionPoint returns the index for the allow rules in rules, which are the base chain's rules without
// Troupe's. They go after the specific deny rules, and before the catch-all deny rule and the rules that
// log it. needed is false if the chain does not deny by default.
func (c chains) insertionPoint(base chain, rules []rule) (at int, needed bool) {
	at = slices.IndexFunc(rules, func(r rule) bool { return c.unconditionalVerdict(r) != noVerdict })
	catchAll := returnToCaller
	if at >= 0 {
		catchAll = c.unconditionalVerdict(rules[at])
	} else {
		at = len(rules)
	}
	policyAccepts := catchAll == returnToCaller && !base.drops
	if policyAccepts || catchAll == accept || catchAll == dynamic {
		return 0, false
	}
	// Move up past the logging rules that precede the catch-all, so that allowed packets are not logged as denied.
	for i := at - 1; i >= 0 && !c.canYield(rules[i], accept, refuse, dynamic); i-- {
		if c.logs(rules[i]) {
			at = i
		}
	}
	return at, true
}

// edit is a change to a base chain.
type edit struct {
	remove []int  // indexes of the rules to delete
	insert bool   // whether to insert the allow rules
	at     int    // their index after the deletions
	before uint64 // the handle of the rule at that index, or 0 at the end of the chain
}

// planEdit returns the edit that gives a base chain the allow rules with the given tags, or removes them
// if the chain needs none. ok is false if the chain is up to date.
func (c chains) planEdit(base chain, tags []string) (e edit, ok bool) {
	var ours []string
	var others []rule
	first := -1 // the number of other rules before Troupe's first
	contiguous := true
	for i, r := range base.rules {
		if r.tag == "" {
			others = append(others, r)
			continue
		}
		if first < 0 {
			first = len(others)
		}
		contiguous = contiguous && first == len(others)
		ours = append(ours, r.tag)
		e.remove = append(e.remove, i)
	}
	at, needed := c.insertionPoint(base, others)
	if !needed || len(tags) == 0 {
		return e, len(ours) > 0
	}
	// Intact rules can stay ahead of the insertion point, unless they would override a deny rule.
	intact := contiguous && slices.Equal(ours, tags)
	canDeny := func(r rule) bool { return c.canYield(r, refuse, dynamic) }
	if intact && first <= at && !slices.ContainsFunc(others[first:at], canDeny) {
		return edit{}, false
	}
	e.insert, e.at = true, at
	if at < len(others) {
		e.before = others[at].handle
	}
	return e, true
}
