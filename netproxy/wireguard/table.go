package wireguard

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy"
)

// This file encodes and writes the mesh's nftables table. It is separate from that of the Services, because it
// is needed before the agent has reached any other node.

const (
	tableName = "troupe-mesh"
	register  = unix.NFT_REG_1
)

// chain is a base chain.
type chain struct {
	name     string
	kind     nftables.ChainType
	hook     *nftables.ChainHook
	priority nftables.ChainPriority
	rules    []rule
}

func (c *chain) add(r ...statement) { c.rules = append(c.rules, r) }

type rule []statement

// statement is a match or an action. Its text must change with its meaning, because rules are compared by comment.
type statement struct {
	text  string
	exprs []expr.Any
}

func (r rule) comment() string {
	var words []string
	for _, s := range r {
		words = append(words, s.text)
	}
	return strings.Join(words, ", ")
}

var (
	accept     = statement{"accept", []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}}}
	drop       = statement{"drop", []expr.Any{&expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop}}}
	masquerade = statement{"masquerade", []expr.Any{&expr.Masq{FullyRandom: true}}}
	// fromHost also requires that there is no input interface, because IPv6 forwards packets with a forged local source.
	fromHost = statement{"from this host", []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIF, Register: register},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: binaryutil.NativeEndian.PutUint32(0)},
		&expr.Fib{Register: register, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}}
	notToInterface = statement{"not to the input interface", []expr.Any{
		&expr.Fib{Register: register, FlagDADDR: true, FlagIIF: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: register, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
	}}
	isReply = statement{"reply", []expr.Any{
		&expr.Ct{Key: expr.CtKeyDIRECTION, Register: register},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: []byte{1}}, // IP_CT_DIR_REPLY
	}}
)

// addressField is the offset of an address in the IP header, by family.
type addressField [2]uint32

var (
	sourceField      = addressField{clusternet.IPv4: 12, clusternet.IPv6: 8}
	destinationField = addressField{clusternet.IPv4: 16, clusternet.IPv6: 24}
)

func from(p netip.Prefix) statement    { return sourceField.match("from", expr.CmpOpEq, p) }
func notFrom(p netip.Prefix) statement { return sourceField.match("not from", expr.CmpOpNeq, p) }
func to(p netip.Prefix) statement      { return destinationField.match("to", expr.CmpOpEq, p) }

func (a addressField) match(text string, op expr.CmpOp, p netip.Prefix) statement {
	f := clusternet.FamilyOf(p.Addr())
	size := uint32(f.Bits() / 8)
	return statement{text + " " + p.String(), []expr.Any{
		&expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: a[f], Len: size},
		&expr.Bitwise{SourceRegister: register, DestRegister: register, Len: size, Mask: net.CIDRMask(p.Bits(), f.Bits()), Xor: make([]byte, size)},
		&expr.Cmp{Op: op, Register: register, Data: p.Masked().Addr().AsSlice()},
	}}
}

func arrivesOn(link string) statement { return matchLink("in", expr.MetaKeyIIFNAME, link) }
func leavesBy(link string) statement  { return matchLink("out", expr.MetaKeyOIFNAME, link) }

// matchLink matches an interface's name, or its prefix if pattern ends with "*".
func matchLink(text string, key expr.MetaKey, pattern string) statement {
	name, isPrefix := strings.CutSuffix(pattern, "*")
	if !isPrefix {
		name += "\x00"
	}
	return statement{text + " " + pattern, []expr.Any{&expr.Meta{Key: key, Register: register}, &expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: []byte(name)}}}
}

// setTable replaces one family's table atomically, unless it is up to date. Without chains, it removes the table.
func setTable(f clusternet.Family, chains []chain) error {
	table := &nftables.Table{Family: clusternet.Select(f, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6), Name: tableName}
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	tables, err := conn.ListTablesOfFamily(table.Family)
	if err != nil {
		return fmt.Errorf("list nftables tables: %w", err)
	}
	if slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == tableName }) {
		if len(chains) > 0 && isUpToDate(conn, table, chains) {
			return nil
		}
		conn.DelTable(table)
	}
	if len(chains) > 0 {
		conn.AddTable(table)
	}
	for _, c := range chains {
		c.encode(conn, table)
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write the nftables table %s: %w", tableName, err)
	}
	return nil
}

func (c chain) encode(conn *nftables.Conn, table *nftables.Table) {
	added := conn.AddChain(&nftables.Chain{Table: table, Name: c.name, Type: c.kind, Hooknum: c.hook, Priority: &c.priority})
	for _, r := range c.rules {
		encoded := &nftables.Rule{Table: table, Chain: added, UserData: userdata.AppendString(nil, userdata.TypeComment, r.comment())}
		for _, s := range r {
			encoded.Exprs = append(encoded.Exprs, s.exprs...)
		}
		conn.AddRule(encoded)
	}
}

// isUpToDate reports whether each of chains has exactly its rules. An unreadable table is outdated.
func isUpToDate(conn *nftables.Conn, table *nftables.Table, chains []chain) bool {
	sameRule := func(got *nftables.Rule, want rule) bool { return netproxy.Comment(got.UserData) == want.comment() }
	for _, c := range chains {
		if rules, err := conn.GetRules(table, &nftables.Chain{Name: c.name}); err != nil || !slices.EqualFunc(rules, c.rules, sameRule) {
			return false
		}
	}
	return true
}
