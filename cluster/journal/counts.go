package journal

import "maps"

// framing is more than a snapshot adds to the texts of an object or a command.
const framing = 64

// Count is how many objects there are of a resource.
func (s *State) Count(resource string) int { return s.counts[resource] }

// Any tells whether there is one of a resource.
func (s *State) Any(resource string) bool { return s.counts[resource] > 0 }

// Size is a little more than the bytes of a snapshot [State.WithoutPast]. It looks at no object.
func (s *State) Size() int64 {
	size := 2 * framing
	s.pasts.Root().Walk(func(resource []byte, _ past) bool {
		size += len(resource) + framing
		return false
	})
	for i := range s.expiry.length {
		size += len(s.expiry.at(i).id) + len(s.expiry.at(i).result) + framing
	}
	for _, part := range s.staged {
		size += len(part.ID) + len(part.Data) + framing
	}
	return s.bytes + int64(size)
}

// size is that of an object in a snapshot, at most; nil has none.
func (r *Record) size() int64 {
	if r == nil {
		return 0
	}
	size := len(r.Key.Resource) + len(r.Key.Namespace) + len(r.Key.Name) + len(r.Value) + framing
	for _, term := range r.Index {
		size += len(term) + 4
	}
	return int64(size)
}

// count takes note of the objects that have come, changed and gone.
func (s *State) count(happened map[string][]Changed) {
	own := false // whether counts are no longer those of the state before
	for resource, changed := range happened {
		more := 0
		for _, c := range changed {
			s.objectSum += c.New.checksum() - c.Old.checksum()
			if s.bytes += c.New.size() - c.Old.size(); c.Old == nil {
				more++
			} else if c.New == nil {
				more--
			}
		}
		if more == 0 {
			continue
		}
		if !own {
			s.counts, own = maps.Clone(s.counts), true
		}
		if s.counts[resource] += more; s.counts[resource] == 0 {
			delete(s.counts, resource)
		}
	}
}
