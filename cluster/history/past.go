package history

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
)

// BeforeError reports that the history begins after the requested time.
type BeforeError struct{ Begins time.Time }

func (e *BeforeError) Error() string {
	return fmt.Sprintf("no history for that time: the history begins at %s", e.Begins.Format(time.RFC3339))
}

// Past returns the selected objects as they were at a time, sorted by key. Objects that changed during a gap
// are inferred from the changes around it, so some may be missing if gaps are returned.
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
		// Earlier parts are needed only if there are later gaps.
		if len(gaps) == 0 && i+1 < len(parts) && period.precedes(parts[i+1].after, parts[i+1].since < at.UnixMilli()) {
			continue
		}
		for c, err := range part.changes(which) {
			if err != nil {
				p.gaps = append(p.gaps, part.asGap(err))
				break
			}
			p.add(c)
		}
	}
	for r := range v.present(which) {
		if _, known := p.known[r.Key]; !known && !p.inGap(r.Seq) {
			p.known[r.Key] = v.object(r)
		}
	}
	maps.DeleteFunc(p.known, func(_ api.Key, o *Object) bool { return o == nil })
	objects := slices.SortedFunc(maps.Values(p.known), func(a, b *Object) int { return a.Key.Compare(b.Key) })
	for i, o := range objects {
		if o.Key.Resource == api.Secrets {
			if objects[i], err = o.withoutDigests(); err != nil {
				return nil, nil, err
			}
		}
	}
	return objects, p.gaps, nil
}

// past reconstructs the objects at a time from their changes, which must be added in order.
type past struct {
	at     time.Time
	period period              // that at refers to
	gaps   []Gap               // after at
	known  map[api.Key]*Object // a nil value: the object did not exist
}

func (p *past) add(c *Change) {
	if p.period.precedes(c.Version, !c.Time.After(p.at)) {
		p.known[c.Key] = c.New
		return
	}
	if _, known := p.known[c.Key]; !known && (c.Old == nil || !p.inGap(c.Old.Version)) {
		p.known[c.Key] = c.Old
	}
}

// inGap reports whether version was written during a gap after p.at. Such a version reveals nothing about the
// object at p.at.
func (p *past) inGap(version uint64) bool {
	return slices.ContainsFunc(p.gaps, func(g Gap) bool { return g.after < version && version <= g.upTo })
}
