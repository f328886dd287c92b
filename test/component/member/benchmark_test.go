//go:build integration

package member

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
)

// The fixture (node_test.go) runs the membership layer of nodes against a real Consul. w.start starts servers, of which
// a is the leader. w.run adds a node in this process, and w.spawn one in a child process. consul.DefaultTTL is the
// production lifetime of a registration, 2 seconds, which governs how soon a killed node is noticed.

// report reports the median and the maximum.
func report(b *testing.B, took []time.Duration) {
	slices.Sort(took)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "ms-p50")
	b.ReportMetric(float64(took[len(took)-1].Microseconds())/1000, "ms-worst")
}

// BenchmarkJoin measures the time until a new node and five members have discovered each other.
func BenchmarkJoin(b *testing.B) {
	w := newFixture(b, startConsul(b, ""))
	w.ttl = consul.DefaultTTL
	all := w.start("a", "b", "c", "d", "e")
	var took []time.Duration
	for b.Loop() {
		begin := time.Now()
		m := w.run(w.nodeConfig("z"))
		w.waitForMembers("a b c d e z", append(all, m)...)
		took = append(took, time.Since(begin))
		if err := m.close(); err != nil {
			b.Fatal(err)
		}
		w.waitForMembers("a b c d e", all...)
	}
	report(b, took)
}

// BenchmarkKill measures the time until five members have removed a killed node.
func BenchmarkKill(b *testing.B) {
	w := newFixture(b, startConsul(b, ""))
	w.ttl = consul.DefaultTTL
	all := w.start("a", "b", "c", "d", "e")
	var took []time.Duration
	for i := 0; b.Loop(); i++ {
		name := fmt.Sprintf("v%d", i)
		p := w.spawn(w.nodeConfig(name))
		w.waitForMembers("a b c d e "+name, all...)
		begin := time.Now()
		p.kill()
		w.waitForMembers("a b c d e", all...)
		took = append(took, time.Since(begin))
	}
	report(b, took)
}

// BenchmarkRequest measures the round trip of one write of a 2 KiB pod from node b to the leader, which acknowledges it
// without storing it. The first write only opens the connection.
func BenchmarkRequest(b *testing.B) {
	w := newFixture(b, startConsul(b, ""))
	all := w.start("a", "b")
	write(b, all[1], "first")
	var took []time.Duration
	for i := 0; b.Loop(); i++ {
		begin := time.Now()
		done, err := all[1].storage.Commit(context.Background(), createPod(fmt.Sprint(i), 2<<10))
		if err != nil || done.Err != nil {
			b.Fatalf("Commit returned %v, %v; want success", done, err)
		}
		took = append(took, time.Since(begin))
	}
	report(b, took)
}
