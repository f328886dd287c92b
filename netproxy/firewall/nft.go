package firewall

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file reads other programs' nftables firewalls over netlink, and writes Troupe's allow rules into them.

// table is an nftables table, as read from the kernel.
type table struct {
	family byte
	name   string
	owned  bool // only the process that owns the table can change it
	chains chains
}

func (t table) String() string {
	switch t.family {
	case unix.NFPROTO_INET:
		return "inet " + t.name
	case unix.NFPROTO_IPV6:
		return "ip6 " + t.name
	}
	return "ip " + t.name
}

// managedByIptables reports whether a chain belongs to iptables-nft, which must be able to parse its
// rules.
func (t table) managedByIptables(chain string) bool {
	return t.family != unix.NFPROTO_INET && chain == strings.ToUpper(chain) && slices.Contains([]string{"filter", "mangle", "raw", "security"}, t.name)
}

// ownTablePrefix starts the names of Troupe's tables.
const ownTablePrefix = "troupe"

const nfgenHeaderLen = 4 // bytes before a message's attributes

// Flags of tables, which the package unix lacks.
const (
	dormant = 1 << 0 // NFT_TABLE_F_DORMANT
	owner   = 1 << 1 // NFT_TABLE_F_OWNER
)

// readTables returns the active tables of other programs that can filter pod traffic. It decodes netlink
// directly, because the nftables library omits unknown expressions, which would make a conditional rule
// look unconditional.
func readTables(conn *netlink.Conn) (all []*table, err error) {
	byName := map[string]*table{}
	key := func(family byte, name string) string { return string(family) + name }
	err = dump(conn, unix.NFT_MSG_GETTABLE, func(family byte, ad *netlink.AttributeDecoder) {
		t := &table{family: family, chains: chains{}}
		var flags uint32
		for ad.Next() {
			switch ad.Type() {
			case unix.NFTA_TABLE_NAME:
				t.name = ad.String()
			case unix.NFTA_TABLE_FLAGS:
				flags = ad.Uint32()
			}
		}
		t.owned = flags&owner != 0
		if flags&dormant == 0 && !strings.HasPrefix(t.name, ownTablePrefix) {
			byName[key(family, t.name)] = t
			all = append(all, t)
		}
	})
	if err != nil {
		return nil, err
	}
	err = dump(conn, unix.NFT_MSG_GETCHAIN, func(family byte, ad *netlink.AttributeDecoder) {
		tableName, name, c := readChain(ad)
		if t := byName[key(family, tableName)]; t != nil {
			t.chains[name] = c
		}
	})
	if err != nil {
		return nil, err
	}
	err = dump(conn, unix.NFT_MSG_GETRULE, func(family byte, ad *netlink.AttributeDecoder) {
		tableName, name, r := readRule(ad)
		if t := byName[key(family, tableName)]; t != nil {
			c := t.chains[name]
			c.rules = append(c.rules, r)
			t.chains[name] = c
		}
	})
	return all, err
}

// families are the netfilter families whose tables filter IP packets.
var families = []byte{unix.NFPROTO_IPV4, unix.NFPROTO_IPV6, unix.NFPROTO_INET}

// dump calls f for each object of a kind in the families.
func dump(conn *netlink.Conn, kind int, f func(family byte, ad *netlink.AttributeDecoder)) error {
	for _, family := range families {
		all, err := conn.Execute(netlink.Message{
			Header: netlink.Header{Type: netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8 | kind), Flags: netlink.Request | netlink.Dump},
			Data:   []byte{family, unix.NFNETLINK_V0, 0, 0},
		})
		if errors.Is(err, unix.ENOENT) {
			continue
		}
		if err != nil {
			return err
		}
		for _, m := range all {
			ad, err := netlink.NewAttributeDecoder(m.Data[nfgenHeaderLen:])
			if err != nil {
				return err
			}
			ad.ByteOrder = binary.BigEndian
			f(family, ad)
			if err := ad.Err(); err != nil {
				return err
			}
		}
	}
	return nil
}

func readChain(ad *netlink.AttributeDecoder) (table, name string, c chain) {
	c.hook = noHook
	kind := ""
	for ad.Next() {
		switch ad.Type() {
		case unix.NFTA_CHAIN_TABLE:
			table = ad.String()
		case unix.NFTA_CHAIN_NAME:
			name = ad.String()
		case unix.NFTA_CHAIN_TYPE:
			kind = ad.String()
		case unix.NFTA_CHAIN_POLICY:
			c.drops = ad.Uint32() == 0 // NF_DROP
		case unix.NFTA_CHAIN_HOOK:
			forEachNested(ad, func(ad *netlink.AttributeDecoder) {
				if ad.Type() == unix.NFTA_HOOK_HOOKNUM {
					c.hook = hook(ad.Uint32())
				}
			})
		}
	}
	if kind == string(nftables.ChainTypeNAT) || !slices.Contains([]hook{input, forward, output}, c.hook) {
		c.hook = noHook // such chains do not deny traffic by default
	}
	return table, name, c
}

func forEachNested(ad *netlink.AttributeDecoder, f func(*netlink.AttributeDecoder)) {
	ad.Nested(func(ad *netlink.AttributeDecoder) error {
		for ad.Next() {
			f(ad)
		}
		return nil
	})
}

func readRule(ad *netlink.AttributeDecoder) (table, chain string, r rule) {
	for ad.Next() {
		switch ad.Type() {
		case unix.NFTA_RULE_TABLE:
			table = ad.String()
		case unix.NFTA_RULE_CHAIN:
			chain = ad.String()
		case unix.NFTA_RULE_HANDLE:
			r.handle = ad.Uint64()
		case unix.NFTA_RULE_USERDATA:
			r.tag = tagOf(netproxy.Comment(ad.Bytes()))
		case unix.NFTA_RULE_EXPRESSIONS:
			forEachNested(ad, r.decodeExpr)
		}
	}
	return table, chain, r
}

// decodeExpr updates r for one of its expressions.
func (r *rule) decodeExpr(ad *netlink.AttributeDecoder) {
	var c condition
	r.conditional = false // until the end, it describes only this expression
	forEachNested(ad, func(ad *netlink.AttributeDecoder) {
		switch ad.Type() {
		case unix.NFTA_EXPR_NAME:
			c.name = ad.String()
			r.decodeExprName(c.name)
		case unix.NFTA_EXPR_DATA:
			c.data = ad.Bytes()
			forEachNested(ad, func(ad *netlink.AttributeDecoder) { r.decodeExprData(c.name, ad) })
		}
	})
	if r.conditional {
		r.conditions = append(r.conditions, c)
	}
	r.conditional = len(r.conditions) > 0
}

// decodeExprName updates r for the type of one of its expressions.
func (r *rule) decodeExprName(name string) {
	switch name {
	case "counter", "immediate", "target", "match": // decodeExprData classifies the last three
	case "log":
		r.logs = true
	case "reject":
		r.action = refuse
	case "queue":
		r.action = dynamic
	default:
		r.conditional = true
	}
}

// decodeExprData updates r for one attribute of an expression.
func (r *rule) decodeExprData(name string, ad *netlink.AttributeDecoder) {
	switch {
	case name == "match" && ad.Type() == unix.NFTA_MATCH_NAME:
		r.conditional = r.conditional || ad.String() != "comment"
	case name == "target" && ad.Type() == unix.NFTA_TARGET_NAME:
		switch ad.String() {
		case "REJECT":
			r.action = refuse
		case "LOG", "NFLOG":
			r.logs = true
		case "NFQUEUE":
			r.action = dynamic
		}
	case name == "lookup" && ad.Type() == unix.NFTA_LOOKUP_DREG && ad.Uint32() == unix.NFT_REG_VERDICT:
		// The rule takes its verdict from a map. As with a userspace queue, the rule itself does not show the verdict.
		r.action = dynamic
	case name == "immediate" && ad.Type() == unix.NFTA_IMMEDIATE_DATA:
		forEachNested(ad, func(ad *netlink.AttributeDecoder) {
			if ad.Type() == unix.NFTA_DATA_VERDICT {
				forEachNested(ad, r.decodeVerdict)
			}
		})
	}
}

func (r *rule) decodeVerdict(ad *netlink.AttributeDecoder) {
	switch ad.Type() {
	case unix.NFTA_VERDICT_CHAIN:
		r.to = ad.String()
	case unix.NFTA_VERDICT_CODE:
		switch expr.VerdictKind(ad.Int32()) {
		case expr.VerdictAccept:
			r.action = accept
		case expr.VerdictDrop:
			r.action = refuse
		case expr.VerdictJump:
			r.action = jump
		case expr.VerdictGoto:
			r.action = goTo
		case expr.VerdictReturn:
			r.action = returnToCaller
		}
	}
}

// apply edits a base chain of the table in one transaction.
func (t table) apply(conn *nftables.Conn, name string, e edit, wanted []allowRule) error {
	at := &nftables.Table{Family: nftables.TableFamily(t.family), Name: t.name}
	c := &nftables.Chain{Table: at, Name: name}
	for _, i := range e.remove {
		if err := conn.DelRule(&nftables.Rule{Table: at, Chain: c, Handle: t.chains[name].rules[i].handle}); err != nil {
			return err
		}
	}
	if e.insert {
		for _, p := range wanted {
			r := &nftables.Rule{Table: at, Chain: c, Position: e.before, UserData: userdata.AppendString(nil, userdata.TypeComment, p.tag())}
			if t.managedByIptables(name) {
				r.Exprs = p.iptablesExprs()
			} else {
				r.Exprs = p.nativeExprs(t.family)
			}
			r.Exprs = append(r.Exprs, &expr.Counter{}, &expr.Verdict{Kind: expr.VerdictAccept})
			// e.before is the handle of the rule that must follow the allow rules, or 0 for the end of the chain.
			if e.before == 0 {
				conn.AddRule(r)
			} else {
				conn.InsertRule(r) // inserting each before the same rule keeps their order
			}
		}
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("change chain %s: %w", name, err)
	}
	return nil
}

// r1 is the nftables register through which one expression passes a value to the next.
const r1 = unix.NFT_REG_1

// matchPrefix matches the address at an offset of the IP header.
func matchPrefix(at uint32, p netip.Prefix) []expr.Any {
	if !p.IsValid() {
		return nil
	}
	bits := p.Addr().BitLen()
	size := uint32(bits / 8)
	return []expr.Any{
		&expr.Payload{DestRegister: r1, Base: expr.PayloadBaseNetworkHeader, Offset: at, Len: size},
		&expr.Bitwise{SourceRegister: r1, DestRegister: r1, Len: size, Mask: net.CIDRMask(p.Bits(), bits), Xor: make([]byte, size)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: r1, Data: p.Masked().Addr().AsSlice()},
	}
}

// headerExprs returns the address and protocol matches, which nft and iptables encode identically.
func (p allowRule) headerExprs() []expr.Any {
	// The offsets of the addresses in the IPv4 and the IPv6 header.
	src := clusternet.Select[uint32](p.family, 12, 8)
	dst := clusternet.Select[uint32](p.family, 16, 24)
	all := slices.Concat(matchPrefix(src, p.from), matchPrefix(dst, p.to))
	if p.proto != 0 {
		all = append(all, &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: r1}, &expr.Cmp{Op: expr.CmpOpEq, Register: r1, Data: []byte{p.proto}})
	}
	return all
}

// nativeExprs encodes the matches as native nftables expressions.
func (p allowRule) nativeExprs(family byte) (all []expr.Any) {
	if family == unix.NFPROTO_INET && !p.ingress { // an inet table sees both IP families, and only ingress rules cover both
		ruleFamily := clusternet.Select[byte](p.family, unix.NFPROTO_IPV4, unix.NFPROTO_IPV6)
		all = append(all, &expr.Meta{Key: expr.MetaKeyNFPROTO, Register: r1}, &expr.Cmp{Op: expr.CmpOpEq, Register: r1, Data: []byte{ruleFamily}})
	}
	all = append(all, p.headerExprs()...)
	if p.port != 0 {
		all = append(all,
			&expr.Payload{DestRegister: r1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}, // the destination port
			&expr.Cmp{Op: expr.CmpOpEq, Register: r1, Data: binary.BigEndian.AppendUint16(nil, p.port)})
	}
	matchConntrack := func(key expr.CtKey, mask uint32, op expr.CmpOp, value uint32) {
		all = append(all, &expr.Ct{Register: r1, Key: key},
			&expr.Bitwise{SourceRegister: r1, DestRegister: r1, Len: 4, Mask: native(mask), Xor: native(0)},
			&expr.Cmp{Op: op, Register: r1, Data: native(value)})
	}
	switch p.conn {
	case connEstablished:
		matchConntrack(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED, expr.CmpOpNeq, 0)
	case connDNAT:
		matchConntrack(expr.CtKeySTATUS, destinationNAT, expr.CmpOpNeq, 0)
	case connService:
		matchConntrack(expr.CtKeyMARK, serviceMarkMask, expr.CmpOpEq, serviceMark)
	}
	return all
}

func native(v uint32) []byte { return binaryutil.NativeEndian.PutUint32(v) }

const (
	destinationNAT = 1 << 5 // IPS_DST_NAT of nf_conntrack_common.h

	// The states of xt_conntrack.h.
	xtEstablished = 1 << 1
	xtRelated     = 1 << 2
	xtDNAT        = 1 << 7
)

// iptablesExprs encodes the matches as iptables-nft does. Otherwise iptables could not read its own table.
func (p allowRule) iptablesExprs() []expr.Any {
	all := p.headerExprs()
	ports := [2]uint16{p.port, p.port}
	every := [2]uint16{0, 1<<16 - 1}
	switch p.proto {
	case ruleset.TCP:
		all = append(all, &expr.Match{Name: "tcp", Info: &xt.Tcp{SrcPorts: every, DstPorts: ports}})
	case ruleset.UDP:
		all = append(all, &expr.Match{Name: "udp", Info: &xt.Udp{SrcPorts: every, DstPorts: ports}})
	}
	state := func(mask uint16) {
		info := &xt.ConntrackMtinfo3{}
		info.MatchFlags, info.StateMask = uint16(xt.ConntrackState), mask
		all = append(all, &expr.Match{Name: "conntrack", Rev: 3, Info: info})
	}
	switch p.conn {
	case connEstablished:
		state(xtEstablished | xtRelated)
	case connDNAT:
		state(xtDNAT)
	case connService:
		info := xt.Unknown(slices.Concat(native(serviceMark), native(serviceMarkMask), make([]byte, 8))) // the last 8 bytes are the invert flag and padding
		all = append(all, &expr.Match{Name: "connmark", Rev: 1, Info: &info})
	}
	return all
}
