package history

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
)

// BeforeError says that the history begins after the time that was asked for.
type BeforeError struct{ Begins time.Time }

func (e *BeforeError) Error() string {
	return fmt.Sprintf("no history for that time: the history begins at %s", e.Begins.Format(time.RFC3339))
}

// Past returns the selected objects as they were, sorted by key. What changed while
// changes were not known is there as far as it follows from what is known before and
// after: with gaps objects may be missing.
func (s *Store) Past(which Select, at time.Time) ([]*Object, []Gap, error) {
	v, err := s.view()
	if err != nil {
		return nil, nil, err
	}
	if begins := v.begins(); at.Before(begins) {
		return nil, nil, &BeforeError{begins}
	}
	parts := v.parts()
	period := v.periodAt(at, parts)
	gaps := slices.DeleteFunc(v.gaps(at), func(g Gap) bool { return g.after < period.after })
	p := past{at: at, period: period, gaps: gaps, known: map[api.Key]*Object{}}
	for i, part := range parts {
		// What was before helps only where it is not known what came next.
		if len(gaps) == 0 && i+1 < len(parts) && period.precedes(parts[i+1].after, parts[i+1].since < at.UnixMilli()) {
			continue
		}
		for c, err := range part.changes(which) {
			if err != nil {
				p.gaps = append(p.gaps, part.unread(err))
				break
			}
			p.add(c)
		}
	}
	for r := range v.present(which) {
		if _, known := p.known[r.Key]; !known && !p.lost(r.Seq) {
			p.known[r.Key] = v.object(r)
		}
	}
	maps.DeleteFunc(p.known, func(_ api.Key, o *Object) bool { return o == nil })
	objects := slices.SortedFunc(maps.Values(p.known), func(a, b *Object) int { return a.Key.Compare(b.Key) })
	for i, o := range objects {
		if o.Key.Resource == api.Secrets {
			if objects[i], err = o.shown(); err != nil {
				return nil, nil, err
			}
		}
	}
	return objects, p.gaps, nil
}

// past is what follows on how objects were at a time from their changes, which come
// in order.
type past struct {
	at     time.Time
	period period              // that at refers to
	gaps   []Gap               // after at
	known  map[api.Key]*Object // nil: it was not there
}

func (p *past) add(c *Change) {
	if p.period.precedes(c.Version, !c.Time.After(p.at)) {
		p.known[c.Key] = c.New
		return
	}
	if _, known := p.known[c.Key]; !known && (c.Old == nil || !p.lost(c.Old.Version)) {
		p.known[c.Key] = c.Old
	}
}

// lost tells whether that change was made after the time, and is not known: it says
// nothing of how the object was.
func (p *past) lost(version uint64) bool {
	return slices.ContainsFunc(p.gaps, func(g Gap) bool { return g.after < version && version <= g.upTo })
}
