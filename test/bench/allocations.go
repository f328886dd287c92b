package main

import (
	"context"
	"fmt"
	"regexp"
	"strconv"

	"github.com/troupe-sh/troupe/internal/must"
)

const maxAllocationsPerWrite = 750

var allocationsMetric = regexp.MustCompile(`(?m)^go_memstats_mallocs_total (\S+)$`)

// allocations returns how many heap objects the agent has allocated since its start.
func (n *node) allocations() float64 {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	metrics, err := n.client.Discovery().RESTClient().Get().RequestURI("/metrics").DoRaw(ctx)
	must.Succeed(n.b, err)
	count, err := strconv.ParseFloat(string(allocationsMetric.FindSubmatch(metrics)[1]), 64)
	must.Succeed(n.b, err)
	return count
}

// addAllocationsPerWrite adds a measure of a write's cost that varies far less than CPU time.
func (b *bench) addAllocationsPerWrite(count float64) {
	b.add(figure{
		what: "  the agent's allocations for each of these writes", ours: fmt.Sprintf("%.0f", count),
		limit: fmt.Sprintf("≤ %d", maxAllocationsPerWrite), missed: count > maxAllocationsPerWrite,
	})
}
