package journal

// Compaction by age spares the end of each resource's watch history, within both of these limits. As with
// Kubernetes' watch cache, a watch of a resource that seldom changes can then resume from an old version.
const (
	sparedChanges = 100
	sparedBytes   = 256 << 10
)

// Compact drops the changes up to seq from this replica's watch history, except each resource's last few.
// It wakes no cursor, and a cursor that has read up to seq is unaffected.
//
// Each replica compacts on its own schedule. That is safe because neither [State.Apply] nor [State.Checksum]
// depends on the history. A concurrent Publish can undo the compaction, so call Compact periodically.
func (h *Hub) Compact(seq uint64) {
	s := h.Snapshot()
	h.state.CompareAndSwap(s, s.compacted(seq))
}

// compacted implements [Hub.Compact]. It returns s itself if there is nothing to drop.
func (s *State) compacted(seq uint64) *State {
	var shortened []watchHistory
	for history := range s.histories.all {
		if shorter := history.compacted(seq); shorter.changes.length < history.changes.length {
			shortened = append(shortened, shorter)
		}
	}
	if len(shortened) == 0 {
		return s
	}
	next := *s
	next.histories = s.histories.with(shortened...)
	return &next
}

// compacted returns h without the changes up to seq that are not spared. Those that are spared lose their
// decoded old objects.
func (h watchHistory) compacted(seq uint64) watchHistory {
	expired := h.indexAfter(seq)
	for i := range expired {
		if old := h.changes.at(i).Old; old != nil {
			old.evictDecoded()
		}
	}
	return h.trimmed(expired, sparedChanges, sparedBytes)
}

// trimmed returns h without as many of its oldest changes as it must lose to fit both limits, but at most n.
func (h watchHistory) trimmed(n, maxChanges, maxBytes int) watchHistory {
	dropped := 0
	for ; dropped < n; dropped++ {
		if h.changes.length-dropped <= maxChanges && h.bytes <= maxBytes {
			break
		}
		oldest := h.changes.at(dropped)
		h.bytes -= oldest.retainedBytes()
		h.compactedSeq = oldest.Seq
	}
	if dropped > 0 {
		h.changes = drop(h.changes, dropped)
	}
	return h
}
