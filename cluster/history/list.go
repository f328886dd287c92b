package history

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
)

// Query selects changes.
type Query struct {
	Select
	Since, Until time.Time // zero: from the beginning, up to now
	Before       uint64    // only changes with a lower version; 0: all
	Limit        int       // the maximum number of changes
	Filter       Filter    // optional
}

// includes reports whether a change of a selected object passes q's other conditions.
func (q Query) includes(c *Change) bool {
	afterUntil := !q.Until.IsZero() && c.Time.After(q.Until)
	versionTooNew := q.Before != 0 && c.Version >= q.Before
	if c.Time.Before(q.Since) || afterUntil || versionTooNew {
		return false
	}
	return q.Filter == nil || q.Filter(c.Key, c.Time)
}

// Filter reports whether a query includes the change of an object at a time.
type Filter func(api.Key, time.Time) bool

// List is the result of a Query, newest change first.
type List struct {
	Changes []*Change
	Gaps    []Gap     // within the queried time range, newest first
	Begins  time.Time // when this server's history begins
	More    bool      // older changes match too
	// Complete means that no other server's history can add to the result.
	Complete bool
}

// List returns the changes that match q.
func (s *Store) List(q Query) (*List, error) {
	v, err := s.view()
	if err != nil {
		return nil, err
	}
	defer s.closeView(v)
	result := &List{Begins: v.begins()}
	result.Gaps = v.gaps(q.Select, q.Since)
	if !q.Until.IsZero() {
		result.Gaps = slices.DeleteFunc(result.Gaps, func(g Gap) bool { return g.Since.After(q.Until) })
	}
	slices.Reverse(result.Gaps)
	// Read the newest segment (a file, or the unwritten changes) first. Each yields its oldest change first.
	for _, p := range slices.Backward(v.segments()) {
		if p.until < q.Since.UnixMilli() {
			continue // not break: the clock may have been set back
		}
		var found []*Change
		for c, err := range p.changes(q.Select) {
			if err != nil {
				result.Gaps = append(result.Gaps, p.asGap(err))
				break
			}
			if !q.includes(c) {
				continue
			}
			found = append(found, c)
			keep := q.Limit + 1       // the newest changes, with one extra to detect More
			if len(found) >= 2*keep { // trim in batches
				found = slices.Delete(found, 0, len(found)-keep)
			}
		}
		slices.Reverse(found)
		result.Changes = append(result.Changes, found...)
		if len(result.Changes) > q.Limit {
			result.Changes = result.Changes[:q.Limit]
			result.More = true
			break
		}
	}
	var oldest *Change
	if n := len(result.Changes); n > 0 {
		oldest = result.Changes[n-1]
	}
	reachesCreation := q.Name != "" && oldest != nil && oldest.Old == nil
	coversRange := v.startsAtOrigin() || !q.Since.Before(result.Begins) || reachesCreation
	result.Complete = len(result.Gaps) == 0 && (result.More || coversRange)
	return result, nil
}
