// Package nft manages Troupe's nftables tables for Services, host ports and
// NetworkPolicies. It modifies no other table.
package nft

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// TableName names the table for Services, in the families ip and ip6.
const TableName = "troupe"

// The names of the other tables.
const (
	portsName  = "troupe-hostports"
	filterName = "troupe-policies"
)

// Table implements [netproxy.Table].
type Table struct {
	socket
	table *nftables.Table
	queue atomic.Pointer[expr.Any] // caches how this kernel queues packets; see queueExpression
}

// New is [NewOf] for IPv4.
func New(ns int) *Table { return NewOf(ns, clusternet.IPv4) }

// NewOf returns one family's table in a network namespace, given as a file descriptor; 0
// is the process's own.
func NewOf(ns int, f clusternet.Family) *Table {
	return &Table{socket: socket{ns: ns, family: family(f), name: TableName}, table: family(f).table(TableName)}
}

// Change implements [netproxy.Table].
func (t *Table) Change(_ context.Context, c ruleset.Change) error {
	return t.transact(func(conn *nftables.Conn) error { return t.encode(conn, c) })
}

// Remove deletes Troupe's tables of both families from the process's network namespace.
func Remove() error {
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	tables, err := conn.ListTables()
	if err != nil {
		return fmt.Errorf("list nftables tables: %w", err)
	}
	ownNames := []string{TableName, portsName, filterName}
	ownFamilies := []byte{ipv4.number(), ipv6.number(), inet.number(), bridge.number()}
	for _, t := range tables {
		if slices.Contains(ownNames, t.Name) && slices.Contains(ownFamilies, byte(t.Family)) {
			conn.AddTable(t) // another process may have deleted it since
			conn.DelTable(t)
		}
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("remove tables %s, %s and %s: %w", TableName, portsName, filterName, err)
	}
	return nil
}
