package ruleset

import (
	"fmt"
	"hash/fnv"
	"strings"
)

// Session affinity runs entirely in the kernel. A slot is the number under which the table stores a backend, and
// forwardChain translates a connection to the backend whose slot is in its conntrack mark. Slots change when
// endpoints come and go, so a port's [Store] maps each client's address to a stable ID of its backend instead.
//
// A new connection passes these rules, in which the mark holds first an ID and then a slot:
//
//  1. [Recall] sets the mark to the client's stored ID, if it has one.
//  2. One rule per backend matches its ID, restarts the client's timeout ([Keep]), sets its slot, and forwards.
//  3. If none matched, the client is new, has timed out, or has lost its backend. [Pick] selects a slot.
//  4. One rule per backend matches its slot, stores its ID for the client ([Learn]), and forwards.
//  5. If the store is full, the last rule forwards anyway, and the choice lasts for one connection.
//
// A removed backend's entries therefore need no cleanup. A store's name includes the timeout, so changing the
// timeout forgets all clients.
//
// As in kube-proxy, each backend has its own rules. The nft command could not load a saved copy of a
// rule that builds one map's key from another map's value.

// The statements of session affinity.
type (
	// Recall sets the connection's mark to the ID of its client's backend, if the store has the client.
	Recall struct{ Store string }
	// MarkIs matches the connection's whole mark.
	MarkIs struct{ Mark uint32 }
	// Keep restarts the timeout of a client whose backend has the ID.
	Keep struct {
		Store string
		ID    uint32
	}
	// Learn replaces the client's backend. The rule ends if the store is full.
	Learn struct {
		Store string
		ID    uint32
	}
)

func (Recall) statement() {}
func (MarkIs) statement() {}
func (Keep) statement()   {}
func (Learn) statement()  {}

func (s Recall) String() string { return "ct mark set ip saddr map @" + s.Store }
func (s MarkIs) String() string { return fmt.Sprintf("ct mark %#08x", s.Mark) }
func (s Keep) String() string   { return fmt.Sprintf("update @%s { ip saddr : %#08x }", s.Store, s.ID) }

func (s Learn) String() string {
	return fmt.Sprintf("delete @%s { ip saddr } add @%[1]s { ip saddr : %#08x }", s.Store, s.ID)
}

// affinityID identifies a backend among those of one port. Its highest bit keeps it apart from 0 and
// from the marks of slots. If two backends have the same ID, their clients all stay with the first.
func (b Backend) affinityID() uint32 {
	h := fnv.New32a()
	fmt.Fprint(h, b)
	return h.Sum32() | 1<<31
}

// storeName names the [Store] of the port's chain with the given prefix.
func (port Port) storeName(prefix string) string {
	if prefix == maskedChain {
		prefix = anyChain // a client keeps its backend whether or not it is masqueraded
	}
	hash, _, _ := strings.Cut(port.Name, "-") // a port's name begins with a hash that identifies it
	return fmt.Sprintf("clients-%s%s-%d", prefix, hash, int(port.Affinity.Seconds()))
}

// affinityRules returns the rules above, with pick as the third step. The backends' slots have consecutive marks,
// starting at firstMark.
func affinityRules(store string, backends []Backend, firstMark uint32, pick Rule) []Rule {
	rules := []Rule{rule(Count{}, Recall{store})}
	for i, b := range backends {
		id := b.affinityID()
		setSlot := Pick{First: firstMark + uint32(i), Of: 1} // a choice among one slot just sets the mark
		rules = append(rules, rule(MarkIs{id}, Keep{store, id}, setSlot, Goto{forwardChain}))
	}
	rules = append(rules, pick)
	for i, b := range backends {
		rules = append(rules, rule(MarkIs{firstMark + uint32(i)}, Learn{store, b.affinityID()}, Goto{forwardChain}))
	}
	return append(rules, rule(Goto{forwardChain}))
}
