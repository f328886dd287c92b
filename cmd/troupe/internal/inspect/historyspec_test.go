package inspect

import (
	"context"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
)

// pages serves a paginated history in which every fiftieth change affects the spec.
func pages(changes uint64, requests *int) func(context.Context, *messages.ListChanges) (*messages.ChangeList, error) {
	return func(_ context.Context, m *messages.ListChanges) (*messages.ChangeList, error) {
		*requests++
		l := &messages.ChangeList{}
		version := changes
		if m.Before != 0 {
			version = m.Before - 1
		}
		for ; version > 0 && len(l.Changes) < int(m.Limit); version-- {
			c := &messages.PastChange{Version: version, Time: &timestamppb.Timestamp{Seconds: int64(version)}, Fields: []*messages.FieldChange{{Path: "status.phase"}}}
			if version%50 == 0 {
				c.Fields = append(c.Fields, &messages.FieldChange{Path: "spec.replicas"})
			}
			l.Changes = append(l.Changes, c)
		}
		if version > 0 {
			l.Before = version + 1
		}
		return l, nil
	}
}

// "troupe history --spec" reads from newest to oldest. last is the version of the oldest result, and before the cursor
// for more. stopped is where it gave up after maxSpecPages; a change's time equals its version here. The first request
// is for limit changes, and later ones for specPageSize (2,000). In the last case, the 25 pages cover 50,000 changes,
// of which 1,000 affect the spec.
func TestSpecChangesReadsPagesUntilTheLimit(t *testing.T) {
	for _, c := range []struct {
		changes               uint64
		limit                 uint32
		found, requests       int
		before, stopped, last uint64
	}{
		{changes: 0, limit: 10, requests: 1},
		{changes: 49, limit: 10, requests: 2},
		{changes: 1000, limit: 10, found: 10, requests: 2, before: 550, last: 550},
		{changes: 1000, limit: 100, found: 20, requests: 2, last: 50},
		{changes: 1_000_000, limit: 2000, found: 1000, requests: maxSpecPages, stopped: 1_000_001 - maxSpecPages*specPageSize, last: 950_050},
	} {
		requests := 0
		l, stopped, err := specChanges(t.Context(), pages(c.changes, &requests), &messages.ListChanges{Limit: c.limit})
		if err != nil {
			t.Fatal(err)
		}
		last := uint64(0)
		for _, one := range l.Changes {
			last = one.Version
		}
		if len(l.Changes) != c.found || requests != c.requests || l.Before != c.before || uint64(stopped.GetSeconds()) != c.stopped || last != c.last {
			t.Errorf("%d changes, limit %d: found %d down to %d in %d requests, before %d, stopped at %d", c.changes, c.limit, len(l.Changes), last, requests, l.Before, stopped.GetSeconds())
		}
	}
}
