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

// report gives the middle and the worst of what was measured.
func report(b *testing.B, took []time.Duration) {
	slices.Sort(took)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "ms-p50")
	b.ReportMetric(float64(took[len(took)-1].Microseconds())/1000, "ms-worst")
}

// BenchmarkJoin is how long it takes until a machine that joins is known to all
// of five, and they to it.
func BenchmarkJoin(b *testing.B) {
	w := newBench(b, startConsul(b, ""))
	w.ttl = consul.DefaultTTL
	all := w.start("a", "b", "c", "d", "e")
	var took []time.Duration
	for b.Loop() {
		begin := time.Now()
		m := w.run(w.setup("z"))
		w.agree("a b c d e z", append(all, m)...)
		took = append(took, time.Since(begin))
		if err := m.close(); err != nil {
			b.Fatal(err)
		}
		w.agree("a b c d e", all...)
	}
	report(b, took)
}

// BenchmarkKill is how long it takes until a machine that is killed is known
// gone to all of five.
func BenchmarkKill(b *testing.B) {
	w := newBench(b, startConsul(b, ""))
	w.ttl = consul.DefaultTTL
	all := w.start("a", "b", "c", "d", "e")
	var took []time.Duration
	for i := 0; b.Loop(); i++ {
		name := fmt.Sprintf("v%d", i)
		p := w.spawn(w.setup(name))
		w.agree("a b c d e "+name, all...)
		begin := time.Now()
		p.kill()
		w.agree("a b c d e", all...)
		took = append(took, time.Since(begin))
	}
	report(b, took)
}

// BenchmarkRequest is one write through the link: to the leader and back, with a
// registry that does nothing.
func BenchmarkRequest(b *testing.B) {
	w := newBench(b, startConsul(b, ""))
	all := w.start("a", "b")
	write(b, all[1], "first")
	var took []time.Duration
	for i := 0; b.Loop(); i++ {
		begin := time.Now()
		done, err := all[1].ask.Commit(context.Background(), creation(fmt.Sprint(i), 2<<10))
		if err != nil || done.Err != nil {
			b.Fatal(done, err)
		}
		took = append(took, time.Since(begin))
	}
	report(b, took)
}
