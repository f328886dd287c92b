// Package nft manages Troupe's nftables tables for Services, host ports and
// NetworkPolicies. It modifies no other table.
package nft

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// TableName is the table's, of the family ip.
const TableName = "troupe"

// Table implements [netproxy.Table].
type Table struct {
	socket
	queue atomic.Pointer[expr.Any] // the result of queueExpression
}

// New returns the table of a network namespace, given as a file descriptor; 0
// is the one that the process is in.
func New(ns int) *Table { return &Table{socket: socket{ns: ns, name: TableName}} }

var table = &nftables.Table{Family: nftables.TableFamilyIPv4, Name: TableName}

// Change implements [netproxy.Table].
func (t *Table) Change(_ context.Context, c ruleset.Change) error {
	return t.transact(func(conn *nftables.Conn) error { return t.encode(conn, c) })
}

// Remove removes all three tables, where there are any, from the network namespace that
// the process is in.
func Remove() error {
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	for _, t := range []*nftables.Table{table, portsTable, filterTable} {
		conn.AddTable(t) // so that there is one to remove
		conn.DelTable(t)
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("remove tables %s, %s and %s: %w", table.Name, portsTable.Name, filterTable.Name, err)
	}
	return nil
}
