package nft

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Read implements [netproxy.Table]. It decodes netlink directly, because the nftables library fails on
// sets of unknown types, which another program may have added. If the table cannot be repaired by
// incremental changes, it returns empty rules, so that the next change re-creates the table.
func (t *Table) Read(context.Context) (ruleset.Rules, error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: t.ns})
	if err != nil {
		return ruleset.Rules{}, fmt.Errorf("open nftables: %w", err)
	}
	defer conn.Close()
	if err := setBuffers(conn); err != nil {
		return ruleset.Rules{}, err
	}
	r := reader{family: t.family, conn: conn, rules: ruleset.NewRules(), repairable: true}
	for _, read := range []func() error{r.checkTableFlags, r.readChains, r.readRuleTags, r.readSets} {
		if err := read(); err != nil {
			return ruleset.Rules{}, fmt.Errorf("read table %s: %w", t.describe(), err)
		}
	}
	for m := range baseMaps[t.family] {
		r.repairable = r.repairable && r.validBaseMaps[m]
	}
	for _, h := range []ruleset.Hook{ruleset.Prerouting, ruleset.Output, ruleset.Postrouting} {
		r.repairable = r.repairable && r.rules.Chains[h.String()].Hook == h
	}
	if !r.repairable {
		return ruleset.NewRules(), nil
	}
	return r.rules, nil
}

// Count implements [netproxy.Table].
func (t *Table) Count(_ context.Context, chains []string) (map[string]uint64, error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: t.ns})
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	defer conn.Close()
	r := reader{family: t.family, conn: conn}
	all := map[string]uint64{}
	for _, chain := range chains {
		rules, err := r.dump(unix.NFT_MSG_GETRULE,
			netlink.Attribute{Type: unix.NFTA_RULE_TABLE, Data: cString(TableName)}, netlink.Attribute{Type: unix.NFTA_RULE_CHAIN, Data: cString(chain)})
		if err != nil {
			return nil, fmt.Errorf("read chain %s of table %s: %w", chain, t.describe(), err)
		}
		for _, m := range rules {
			if n, ok := counter(m.Data[nfgenmsgLen:]); ok {
				all[chain] += n
			}
		}
	}
	return all, nil
}

// counter returns the packet count of a rule, or false if the rule has no counter.
func counter(rule []byte) (n uint64, ok bool) {
	inside := func(ad *netlink.AttributeDecoder, attrType uint16, f func(*netlink.AttributeDecoder)) {
		if ad.Type() == attrType {
			forEachNested(ad, f)
		}
	}
	err := forEachAttribute(rule, func(ad *netlink.AttributeDecoder) {
		inside(ad, unix.NFTA_RULE_EXPRESSIONS, func(ad *netlink.AttributeDecoder) {
			name := ""
			inside(ad, unix.NFTA_LIST_ELEM, func(ad *netlink.AttributeDecoder) {
				if ad.Type() == unix.NFTA_EXPR_NAME {
					name = ad.String()
				}
				if name != "counter" {
					return
				}
				inside(ad, unix.NFTA_EXPR_DATA, func(ad *netlink.AttributeDecoder) {
					if ad.Type() == unix.NFTA_COUNTER_PACKETS {
						n, ok = ad.Uint64(), true
					}
				})
			})
		})
	})
	return n, ok && err == nil
}

// reader collects the content of the Service table from netlink dumps.
type reader struct {
	family        family
	conn          *netlink.Conn
	rules         ruleset.Rules
	validBaseMaps map[ruleset.Map]bool // the base maps that exist with the expected type
	repairable    bool
}

// dump returns all objects of a kind that match the attributes.
func (r *reader) dump(kind int, attributes ...netlink.Attribute) ([]netlink.Message, error) {
	data, err := netlink.MarshalAttributes(attributes)
	if err != nil {
		return nil, err
	}
	all, err := r.conn.Execute(netlink.Message{
		Header: netlink.Header{
			Type:  netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8 | kind),
			Flags: netlink.Request | netlink.Dump,
		},
		Data: append([]byte{r.family.number(), unix.NFNETLINK_V0, 0, 0}, data...),
	})
	if errors.Is(err, unix.ENOENT) {
		return nil, nil
	}
	return all, err
}

func cString(s string) []byte { return append([]byte(s), 0) }

// forEachAttribute calls f for each attribute and returns the decoder's error.
func forEachAttribute(data []byte, f func(*netlink.AttributeDecoder)) error {
	ad, err := netlink.NewAttributeDecoder(data)
	if err != nil {
		return err
	}
	ad.ByteOrder = binary.BigEndian
	for ad.Next() {
		f(ad)
	}
	return ad.Err()
}

// forEachNested calls f for each attribute inside the current one.
func forEachNested(ad *netlink.AttributeDecoder, f func(*netlink.AttributeDecoder)) {
	ad.Nested(func(ad *netlink.AttributeDecoder) error {
		for ad.Next() {
			f(ad)
		}
		return nil
	})
}

const nfgenmsgLen = 4 // bytes before a message's attributes

// checkTableFlags marks the table as irreparable if it has a flag, such as dormant.
func (r *reader) checkTableFlags() error {
	all, err := r.dump(unix.NFT_MSG_GETTABLE)
	if err != nil {
		return err
	}
	for _, m := range all {
		var name string
		var flags uint32
		err := forEachAttribute(m.Data[nfgenmsgLen:], func(ad *netlink.AttributeDecoder) {
			switch ad.Type() {
			case unix.NFTA_TABLE_NAME:
				name = ad.String()
			case unix.NFTA_TABLE_FLAGS:
				flags = ad.Uint32()
			}
		})
		if err != nil {
			return err
		}
		r.repairable = r.repairable && (name != TableName || flags == 0)
	}
	return nil
}

// readChains records the chains. An unknown base chain makes the table irreparable.
func (r *reader) readChains() error {
	all, err := r.dump(unix.NFT_MSG_GETCHAIN, netlink.Attribute{Type: unix.NFTA_CHAIN_TABLE, Data: cString(TableName)})
	if err != nil {
		return err
	}
	for _, m := range all {
		var tableName, name, kind string
		hook := int32(-1) // stays negative unless it is a base chain
		var priority int32
		err := forEachAttribute(m.Data[nfgenmsgLen:], func(ad *netlink.AttributeDecoder) {
			switch ad.Type() {
			case unix.NFTA_CHAIN_TABLE:
				tableName = ad.String()
			case unix.NFTA_CHAIN_NAME:
				name = ad.String()
			case unix.NFTA_CHAIN_TYPE:
				kind = ad.String()
			case unix.NFTA_CHAIN_HOOK:
				forEachNested(ad, func(ad *netlink.AttributeDecoder) {
					switch ad.Type() {
					case unix.NFTA_HOOK_HOOKNUM:
						hook = ad.Int32()
					case unix.NFTA_HOOK_PRIORITY:
						priority = ad.Int32()
					}
				})
			}
		})
		if err != nil {
			return err
		}
		if tableName != TableName {
			continue
		}
		c := ruleset.Chain{}
		for h, want := range hooks {
			if kind == string(want.kind) && hook == int32(*want.hook) && priority == int32(*want.priority) {
				c.Hook = h
			}
		}
		knownBaseChain := c.Hook != ruleset.NoHook && c.Hook.String() == name
		r.repairable = r.repairable && (hook < 0 || knownBaseChain)
		r.rules.Chains[name] = c
	}
	return nil
}

// readRuleTags records the tag of each rule: a hash in its comment, by which rules are compared.
func (r *reader) readRuleTags() error {
	all, err := r.dump(unix.NFT_MSG_GETRULE, netlink.Attribute{Type: unix.NFTA_RULE_TABLE, Data: cString(TableName)})
	if err != nil {
		return err
	}
	for _, m := range all {
		var tableName, chain string
		var rule ruleset.Rule
		err := forEachAttribute(m.Data[nfgenmsgLen:], func(ad *netlink.AttributeDecoder) {
			switch ad.Type() {
			case unix.NFTA_RULE_TABLE:
				tableName = ad.String()
			case unix.NFTA_RULE_CHAIN:
				chain = ad.String()
			case unix.NFTA_RULE_USERDATA:
				rule.Tag = decodeTag(ad.Bytes())
			}
		})
		if err != nil {
			return err
		}
		if tableName != TableName {
			continue
		}
		c := r.rules.Chains[chain]
		c.Rules = append(c.Rules, rule)
		r.rules.Chains[chain] = c
	}
	return nil
}

// readSets records the base maps with their elements. Any other set counts as a session affinity map, with a
// zero timeout if its type is wrong.
func (r *reader) readSets() error {
	all, err := r.dump(unix.NFT_MSG_GETSET, netlink.Attribute{Type: unix.NFTA_SET_TABLE, Data: cString(TableName)})
	if err != nil {
		return err
	}
	r.validBaseMaps = map[ruleset.Map]bool{}
	for _, m := range all {
		var tableName, name string
		var flags, keyLen, dataLen uint32
		var timeout time.Duration
		err := forEachAttribute(m.Data[nfgenmsgLen:], func(ad *netlink.AttributeDecoder) {
			switch ad.Type() {
			case unix.NFTA_SET_TABLE:
				tableName = ad.String()
			case unix.NFTA_SET_NAME:
				name = ad.String()
			case unix.NFTA_SET_FLAGS:
				flags = ad.Uint32()
			case unix.NFTA_SET_KEY_LEN:
				keyLen = ad.Uint32()
			case unix.NFTA_SET_DATA_LEN:
				dataLen = ad.Uint32()
			case unix.NFTA_SET_TIMEOUT:
				timeout = time.Duration(ad.Uint64()) * time.Millisecond
			}
		})
		switch {
		case err != nil:
			return err
		case tableName != TableName || flags&unix.NFT_SET_ANONYMOUS != 0: // an anonymous set is deleted with its rule
			continue
		}
		base, ok := baseMaps[r.family][ruleset.Map(name)]
		if !ok {
			s := ruleset.Store{}
			if flags == unix.NFT_SET_MAP|unix.NFT_SET_TIMEOUT|unix.NFT_SET_EVAL && keyLen == r.family.addrLen() && dataLen == unix.NFT_REG32_SIZE {
				s.Timeout = timeout
			}
			r.rules.Stores[name] = s
			continue
		}
		var want uint32
		if base.IsMap {
			want = unix.NFT_SET_MAP
		}
		if flags != want || keyLen != base.KeyType.Bytes {
			continue
		}
		r.validBaseMaps[ruleset.Map(name)] = true
		if err := r.readElements(ruleset.Map(name)); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) readElements(m ruleset.Map) error {
	all, err := r.dump(unix.NFT_MSG_GETSETELEM,
		netlink.Attribute{Type: unix.NFTA_SET_ELEM_LIST_TABLE, Data: cString(TableName)},
		netlink.Attribute{Type: unix.NFTA_SET_ELEM_LIST_SET, Data: cString(string(m))})
	if err != nil {
		return err
	}
	for _, msg := range all {
		err := forEachAttribute(msg.Data[nfgenmsgLen:], func(ad *netlink.AttributeDecoder) {
			if ad.Type() == unix.NFTA_SET_ELEM_LIST_ELEMENTS {
				forEachNested(ad, func(ad *netlink.AttributeDecoder) { r.element(m, ad) })
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) element(m ruleset.Map, ad *netlink.AttributeDecoder) {
	var key, data []byte
	var v ruleset.Value
	forEachNested(ad, func(ad *netlink.AttributeDecoder) {
		switch ad.Type() {
		case unix.NFTA_SET_ELEM_KEY:
			forEachNested(ad, func(ad *netlink.AttributeDecoder) { key = ad.Bytes() })
		case unix.NFTA_SET_ELEM_DATA:
			forEachNested(ad, func(ad *netlink.AttributeDecoder) {
				if ad.Type() == unix.NFTA_DATA_VERDICT {
					v.Chain = verdict(ad)
				} else {
					data = ad.Bytes()
				}
			})
		}
	})
	k, ok := r.family.keyFrom(m, key)
	if !ok {
		return
	}
	if m == ruleset.Slots && len(data) == int(r.family.addrLen())+4 { // an address and a padded port
		v.Backend = r.family.backendFrom(data)
	}
	r.rules.Elements[k] = v
}

// verdict returns the target of a goto verdict. Any other verdict yields a text that
// cannot be the name of a chain.
func verdict(ad *netlink.AttributeDecoder) (chain string) {
	var code int32
	forEachNested(ad, func(ad *netlink.AttributeDecoder) {
		switch ad.Type() {
		case unix.NFTA_VERDICT_CODE:
			code = ad.Int32()
		case unix.NFTA_VERDICT_CHAIN:
			chain = ad.String()
		}
	})
	if code != int32(expr.VerdictGoto) {
		return fmt.Sprintf("verdict %d %s", code, chain)
	}
	return chain
}

// keyFrom is the inverse of [encodeKey]: each field is padded to a multiple of four bytes.
func (f family) keyFrom(m ruleset.Map, b []byte) (k ruleset.Key, ok bool) {
	k.Map = m
	if len(b) != int(baseMaps[f][m].KeyType.Bytes) {
		return k, false
	}
	switch m {
	case ruleset.Services:
		k.Addr = f.addrFrom(b)
		k.Proto = b[f.addrLen()]
		k.Port = binary.BigEndian.Uint16(b[f.addrLen()+4:])
	case ruleset.NodePorts:
		k.Proto = b[0]
		k.Port = binary.BigEndian.Uint16(b[4:])
	case ruleset.Slots:
		k.Mark = binaryutil.NativeEndian.Uint32(b)
	case ruleset.Hairpin:
		k.Mark = binaryutil.NativeEndian.Uint32(b)
		k.Addr = f.addrFrom(b[4:])
	}
	return k, true
}

// addrFrom decodes the address at the start of b. Unlike [ruleset.AddrOf], it keeps an IPv4-mapped
// address in its family, so that such an element of another program can be deleted.
func (f family) addrFrom(b []byte) (a ruleset.Addr) {
	copy(a[:], b[:f.addrLen()])
	a[len(a)-1] = byte(f) // the last byte of an Addr is its family
	return a
}

func (f family) backendFrom(b []byte) ruleset.Backend {
	return ruleset.Backend{Addr: f.addrFrom(b), Port: binary.BigEndian.Uint16(b[f.addrLen():])}
}
