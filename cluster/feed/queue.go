package feed

import "iter"

// queueLimit is how many bytes wait for a machine; past it, they are dropped.
const queueLimit = 4 << 20

// queue is what waits for a machine that does not take it at once.
type queue struct {
	arriving []piece // by the present advance of the server, for this machine alone
	waiting  []arrival
	size     int
}

// arrival is what one advance of the server brought.
type arrival struct{ common, own []piece }

func (q *queue) add(own []piece) { q.arriving = append(q.arriving, own...) }

func sizeOf(pieces []piece) (bytes int) {
	for _, p := range pieces {
		bytes += len(p.data)
	}
	return bytes
}

// push ends an advance, of which all machines get size bytes. fits is false if that is too much.
func (q *queue) push(common []piece, size int) (fits bool) {
	if q.size += size + sizeOf(q.arriving); q.size > queueLimit {
		return false
	}
	q.waiting = append(q.waiting, arrival{common, q.arriving})
	q.arriving = nil
	return true
}

func (q *queue) take() []arrival {
	all := q.waiting
	q.waiting, q.size = nil, 0
	return all
}

// merged are the changes of arrivals for a machine, in the order of their
// numbers.
func merged(arrivals []arrival, node string) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, a := range arrivals {
			common, own := a.common, a.own
			for len(common)+len(own) > 0 {
				var p piece
				if len(own) == 0 || len(common) > 0 && common[0].at <= own[0].at {
					p, common = common[0], common[1:]
				} else {
					p, own = own[0], own[1:]
				}
				if p.not != node && !yield(p.data) {
					return
				}
			}
		}
	}
}
