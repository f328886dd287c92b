package journal

import "maps"

// frameOverhead is an upper bound of the bytes that a snapshot adds to each object or command.
const frameOverhead = 64

// Count returns the number of objects of a resource.
func (s *State) Count(resource string) int { return s.counts[resource] }

// Any reports whether a resource has any objects.
func (s *State) Any(resource string) bool { return s.counts[resource] > 0 }

// Size returns an upper bound of the size of a snapshot without watch history ([State.WithoutPast]). It
// scans no objects.
func (s *State) Size() int64 {
	size := 2 * frameOverhead // the header and the end frame
	for history := range s.histories.all {
		size += len(history.resource) + frameOverhead
	}
	for i := range s.commandsByAge.length {
		size += len(s.commandsByAge.at(i).id) + len(s.commandsByAge.at(i).result) + frameOverhead
	}
	for _, part := range s.restoreParts {
		size += len(part.ID) + len(part.Data) + frameOverhead
	}
	return s.objectBytes + int64(size)
}

// size returns an upper bound of the record's size in a snapshot, or 0 for nil.
func (r *Record) size() int64 {
	if r == nil {
		return 0
	}
	size := len(r.Key.Resource) + len(r.Key.Namespace) + len(r.Key.Name) + len(r.Value) + frameOverhead
	for _, term := range r.Index {
		size += len(term) + 4 // with its protobuf tag and length
	}
	return int64(size)
}

// updateTotals applies events to the object counts, the total size and the checksum.
func (s *State) updateTotals(events map[string][]Changed) {
	cloned := false // s.counts is shared with the previous state until it is cloned
	for resource, changed := range events {
		added := 0
		for _, c := range changed {
			s.objectSum += c.New.checksum() - c.Old.checksum()
			s.objectBytes += c.New.size() - c.Old.size()
			if c.Old == nil {
				added++
			} else if c.New == nil {
				added--
			}
		}
		if added == 0 {
			continue
		}
		if !cloned {
			s.counts = maps.Clone(s.counts)
			cloned = true
		}
		s.counts[resource] += added
		if s.counts[resource] == 0 {
			delete(s.counts, resource)
		}
	}
}
