package journal

import "slices"

// queue is an immutable list that grows at its end and shrinks at its start. Most
// changes copy one of its ends and no more.
type queue[T any] struct {
	head   []T   // what is left of a chunk
	chunks [][]T // all full
	tail   []T   // not yet one
	length int
}

const chunkSize = 64

func (q queue[T]) at(i int) T {
	if i < len(q.head) {
		return q.head[i]
	}
	if i -= len(q.head); i < len(q.chunks)*chunkSize {
		return q.chunks[i/chunkSize][i%chunkSize]
	}
	return q.tail[i-len(q.chunks)*chunkSize]
}

// push returns q with items at its end.
func (q queue[T]) push(items []T) queue[T] {
	q.length += len(items)
	q.chunks = slices.Clip(q.chunks) // others share what is behind them
	for len(q.tail)+len(items) >= chunkSize {
		take := chunkSize - len(q.tail)
		q.chunks = append(q.chunks, slices.Concat(q.tail, items[:take]))
		q.tail, items = nil, items[take:]
	}
	q.tail = slices.Concat(q.tail, items)
	return q
}

// drop returns q without its first n items, and keeps nothing of them alive.
func (q queue[T]) drop(n int) queue[T] {
	if n >= q.length {
		return queue[T]{}
	}
	if q.length -= n; n > len(q.head) {
		n -= len(q.head)
		whole := n / chunkSize
		if n %= chunkSize; whole == len(q.chunks) {
			q.head, q.chunks, q.tail = q.tail, nil, nil
		} else {
			q.head, q.chunks = q.chunks[whole], slices.Concat(q.chunks[whole+1:])
		}
	}
	q.head = slices.Concat(q.head[n:])
	return q
}
