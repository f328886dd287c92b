package nft

import (
	"encoding/binary"
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file encodes the rules that queue new connections to a Service that is scaled to zero (see
// netproxy/nfqueue).

func markedExprs(mark uint32) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyMARK, Register: reg0}, &expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: nativeUint32(mark)}}
}

// queueExpressions are the ways to encode [ruleset.Queue], best first. Some kernels have only
// nftables' own expression, and others only iptables' NFQUEUE target.
func queueExpressions() []expr.Any {
	info := make(xt.Unknown, 8) // struct xt_NFQ_info_v3, padded: queuenum, queues_total, flags
	binary.NativeEndian.PutUint16(info, ruleset.HoldQueue)
	binary.NativeEndian.PutUint16(info[2:], 1)
	return []expr.Any{&expr.Queue{Num: ruleset.HoldQueue, Total: 1}, &expr.Target{Name: "NFQUEUE", Rev: 3, Info: &info}}
}

// queueExpression returns the first of [queueExpressions] that the kernel accepts. Each attempt
// creates and deletes a scratch table in one transaction.
func (t *Table) queueExpression() (_ expr.Any, err error) {
	if known := t.queue.Load(); known != nil {
		return *known, nil
	}
	probe := socket{ns: t.ns, family: t.family, name: TableName + "-check"} // a failure would close the table's own socket
	for _, candidate := range queueExpressions() {
		err = probe.transact(func(conn *nftables.Conn) error {
			scratch := conn.AddTable(t.family.table(probe.name))
			conn.AddRule(&nftables.Rule{Table: scratch, Chain: conn.AddChain(&nftables.Chain{Table: scratch, Name: "queue"}), Exprs: []expr.Any{candidate}})
			conn.DelTable(scratch)
			return nil
		})
		if err == nil {
			probe.close()
			t.queue.Store(&candidate)
			return candidate, nil
		}
	}
	return nil, fmt.Errorf("the kernel needs the module nft_queue, or nft_compat and xt_NFQUEUE: %w", err)
}

// CheckQueue returns an error if the kernel rejects [ruleset.Queue].
func (t *Table) CheckQueue() error {
	_, err := t.queueExpression()
	return err
}
