package outcome

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// The proxy has a History for each routing rule, so it must stay small. It drops its samples once no failure is among
// them; a Sample without Kind is a success. Its baseline counts at most 64 distinct successful requests, and Begin
// tracks at most 16 that still wait.
func TestAWorkingRuleKeepsLittle(t *testing.T) {
	var h History
	h.Add(Sample{Kind: Reset})
	var slots []int
	start := time.Unix(1e9, 0)
	for path := range uint64(1000) {
		h.Add(Sample{})
		h.Add(Sample{Path: path})
		slots = append(slots, h.Begin(Sample{At: start}, "GET", "/"))
	}
	if len(h.samples) > 0 || len(h.baseline.requests) > maxBaseline || len(h.pending) > maxPending {
		t.Errorf("got %d samples, %d known and %d pending requests", len(h.samples), len(h.baseline.requests), len(h.pending))
	}
	if n := h.baseline.requests[requestKey{}].count; n < 1000 {
		t.Errorf("the most frequent request was forgotten: its count is %d", n)
	}
	for _, slot := range slots {
		h.End(slot)
	}
	if n := h.Hanging(start.Add(time.Hour)); n > 0 {
		t.Errorf("%d requests hang after all have ended", n)
	}
}

func TestFailingPathsAreBoundedAndEndWithTheirEndpoint(t *testing.T) {
	var h History
	now := time.Unix(1e9, 0)
	for path := range uint64(1000) {
		h.Add(Sample{At: now, Kind: ServerError, Status: 500, Path: path, FromPage: true})
	}
	if len(h.failingPaths) != maxFailingPaths {
		t.Errorf("got %d paths, want %d", len(h.failingPaths), maxFailingPaths)
	}
	h.Judge(table.Route{}, true, now, func(Sample) bool { return false })
	if len(h.failingPaths) > 0 {
		t.Errorf("got %d paths of a replaced endpoint, want none", len(h.failingPaths))
	}
}
