package server

import (
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// One namespace can use all of MaxConnections. A further tenth is reserved for the others, and each can take half of
// what is left of it: 5,000, then 2,500. admit counts a new connection; false means that it is not from a load
// balancer. assign charges the connection to the namespace that serves its request.
func TestConnectionSharesAtTenTimesTheDefaultLimit(t *testing.T) {
	limits := table.Settings{MaxConnections: 100_000}
	var c clientCounter
	var open []*clientConn
	for i, namespace := range []string{"a", "b", "c"} {
		for range 2 * limits.MaxConnections {
			conn := new(clientConn)
			if !c.admit(conn.source, limits, false) {
				t.Fatalf("namespace %s left no free connection", namespace)
			}
			if !c.assign(conn, namespace, limits.MaxConnections) {
				c.release(conn)
				break
			}
			open = append(open, conn)
		}
		if got, want := c.byNamespace.Held(namespace), []int{100_000, 5000, 2500}[i]; got != want {
			t.Errorf("namespace %s has %d connections, want %d", namespace, got, want)
		}
	}
	if !c.assign(open[0], "a", limits.MaxConnections) || !c.assign(open[0], "d", limits.MaxConnections) {
		t.Error("an open connection cannot be reused")
	}
	for _, conn := range open {
		c.release(conn)
	}
	// An HTTP/2 request can outlive its connection.
	c.assign(open[0], "e", limits.MaxConnections)
	if owners := c.byNamespace.Owners(); len(owners) > 0 {
		t.Errorf("closed connections count against %v", owners)
	}
}
