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

// Past returns the selected objects as they were at a time, sorted by key. Secrets have their keys, but empty
// values. A gap is a time range whose changes the history lacks. Objects that changed during a gap are inferred
// from the changes around it, so some may be missing if gaps are returned.
func (s *Store) Past(which Select, at time.Time) ([]*Object, []Gap, error) {
	v, err := s.view()
	if err != nil {
		return nil, nil, err
	}
	defer s.closeView(v)
	if begins := v.begins(); at.Before(begins) {
		return nil, nil, &BeforeError{begins}
	}
	segments := v.segments()           // the files, then the unwritten changes
	period := v.periodAt(at, segments) // resolves an ambiguous time if the clock was set back
	gaps := slices.DeleteFunc(v.gaps(which, at), func(g Gap) bool {
		evictionReachesPeriod := g.namespace != "" && g.upTo > period.after // it can span a clock step
		return g.after < period.after && !evictionReachesPeriod
	})
	p := reconstruction{at: at, period: period, gaps: gaps, objects: map[api.Key]*Object{}}
	for i, seg := range segments {
		// Earlier segments are needed only if there are later gaps.
		if len(gaps) == 0 && i+1 < len(segments) {
			next := segments[i+1]
			datedEarlier := next.since < at.UnixMilli()
			if period.precedes(next.after, datedEarlier) {
				continue
			}
		}
		for c, err := range seg.changes(which) {
			if err != nil {
				p.gaps = append(p.gaps, seg.asGap(err))
				break
			}
			p.add(c)
		}
	}
	// An object without recorded changes was the same then as it is now.
	for r := range v.currentRecords(which) {
		if _, known := p.objects[r.Key]; !known && !p.inGap(r.Key, r.Seq) {
			p.objects[r.Key] = v.object(r)
		}
	}
	maps.DeleteFunc(p.objects, func(_ api.Key, o *Object) bool { return o == nil })
	objects := slices.SortedFunc(maps.Values(p.objects), func(a, b *Object) int { return a.Key.Compare(b.Key) })
	for i, o := range objects {
		if o.Key.Resource == api.Secrets {
			if objects[i], err = o.withoutDigests(); err != nil {
				return nil, nil, err
			}
		}
	}
	return objects, p.gaps, nil
}

// reconstruction derives the objects as of a past time from their changes, which must be added in order.
type reconstruction struct {
	at      time.Time
	period  period              // the range of versions during which the clock passed the requested time
	gaps    []Gap               // those after the requested time
	objects map[api.Key]*Object // a nil value: the object did not exist, or is unknown
}

// add keeps the result of an object's last change up to p.at, or else what its first later change
// replaced.
func (p *reconstruction) add(c *Change) {
	if p.period.precedes(c.Version, !c.Time.After(p.at)) {
		p.objects[c.Key] = c.New
		return
	}
	if _, known := p.objects[c.Key]; known {
		return
	}
	p.objects[c.Key] = c.Old
	if c.Old != nil && p.inGap(c.Key, c.Old.Version) {
		p.objects[c.Key] = nil // later versions reveal nothing either
	}
}

// inGap reports whether an object's version was written during a gap after p.at. Such a version reveals nothing about the
// object at p.at.
func (p *reconstruction) inGap(key api.Key, version uint64) bool {
	return slices.ContainsFunc(p.gaps, func(g Gap) bool {
		applies := g.namespace == "" || g.namespace == key.Namespace
		return applies && g.after < version && version <= g.upTo
	})
}
