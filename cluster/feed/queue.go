package feed

import "iter"

// queueLimit is the most bytes queued for one node. Beyond it, the session drops its queue and resyncs.
const queueLimit = 4 << 20

// sendQueue buffers the changes that have not yet been sent to one node.
type sendQueue struct {
	staged  []encodedChange // node-specific changes of the dispatch in progress
	batches []changeBatch
	size    int // of batches, in bytes
}

// changeBatch is the result of one Server.dispatch: changes common to all nodes, and this node's own.
type changeBatch struct{ common, own []encodedChange }

func (q *sendQueue) stage(ownChanges []encodedChange) { q.staged = append(q.staged, ownChanges...) }

func sizeOf(encoded []encodedChange) (bytes int) {
	for _, p := range encoded {
		bytes += len(p.data)
	}
	return bytes
}

// push queues the staged changes with common, which has size bytes. It returns false on overflow.
func (q *sendQueue) push(common []encodedChange, size int) (fits bool) {
	q.size += size + sizeOf(q.staged)
	if q.size > queueLimit {
		return false
	}
	q.batches = append(q.batches, changeBatch{common, q.staged})
	q.staged = nil
	return true
}

func (q *sendQueue) drain() []changeBatch {
	all := q.batches
	q.batches, q.size = nil, 0
	return all
}

// mergeBatches yields the changes for node in sequence order. It skips the reduced copies of node's own Node and
// pods, which are meant for the other nodes: node gets the full objects among its own changes.
func mergeBatches(batches []changeBatch, node string) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, batch := range batches {
			common, ownChanges := batch.common, batch.own
			for len(common)+len(ownChanges) > 0 {
				var p encodedChange
				commonIsNext := len(ownChanges) == 0 || len(common) > 0 && common[0].seq <= ownChanges[0].seq
				if commonIsNext {
					p, common = common[0], common[1:]
				} else {
					p, ownChanges = ownChanges[0], ownChanges[1:]
				}
				if p.exceptNode != node && !yield(p.data) {
					return
				}
			}
		}
	}
}
