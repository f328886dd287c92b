package server

import (
	"errors"

	"github.com/troupe-sh/troupe/internal/usage"
)

// A connection counts against the namespace of its latest request. Any namespace can use all of
// ingress.maxConnections, and a reserve beyond it is left for the namespaces that have few connections.

var errConnectionLimit = errors.New("the node is at its connection limit, and the namespace has used its share: raise ingress.maxConnections")

// withReserve returns how many connections the proxy accepts.
func withReserve(maxConnections int) int { return maxConnections + maxConnections/10 }

// assign counts conn against namespace, unless the namespace has used its share. Further requests of the same
// namespace take no lock.
func (c *clientCounter) assign(conn *clientConn, namespace string, maxConnections int) bool {
	if current := conn.namespace.Load(); current != nil && *current == namespace {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if conn.released { // an HTTP/2 request can outlive its connection
		return true
	}
	c.unassign(conn)
	var limit usage.Limit[int]
	if c.byNamespace.Total() >= maxConnections {
		limit.Pool = withReserve(maxConnections)
	}
	if !c.byNamespace.TryAcquire(namespace, 1, limit) {
		c.rejected++
		return false
	}
	conn.namespace.Store(new(namespace))
	return true
}

// unassign undoes assign. The caller holds c.mu.
func (c *clientCounter) unassign(conn *clientConn) {
	if namespace := conn.namespace.Swap(nil); namespace != nil {
		c.byNamespace.Release(*namespace, 1)
	}
}
