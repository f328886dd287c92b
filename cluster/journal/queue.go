package journal

import "slices"

// queue is an immutable FIFO list, stored in chunks so that most operations copy only one end.
// Successive versions of a State share its chunks. [push] and [drop] are functions, because importers would
// compile them again if they were methods (see [tree]).
type queue[T any] struct {
	head   []T   // remainder of a partly dropped chunk
	chunks [][]T // all full
	tail   []T   // incomplete chunk
	length int
}

const chunkSize = 64

func (q queue[T]) at(i int) T {
	if i < len(q.head) {
		return q.head[i]
	}
	i -= len(q.head)
	if i < len(q.chunks)*chunkSize {
		return q.chunks[i/chunkSize][i%chunkSize]
	}
	return q.tail[i-len(q.chunks)*chunkSize]
}

// push returns q with items at its end.
func push[T any](q queue[T], items []T) queue[T] {
	q.length += len(items)
	q.chunks = slices.Clip(q.chunks) // other queues share the spare capacity
	for len(q.tail)+len(items) >= chunkSize {
		take := chunkSize - len(q.tail)
		q.chunks = append(q.chunks, slices.Concat(q.tail, items[:take]))
		q.tail = nil
		items = items[take:]
	}
	q.tail = slices.Concat(q.tail, items)
	return q
}

// drop returns q without its first n items, and holds no reference to them.
func drop[T any](q queue[T], n int) queue[T] {
	if n >= q.length {
		return queue[T]{}
	}
	q.length -= n
	if n > len(q.head) { // the chunk with the first remaining item becomes the head
		n -= len(q.head)
		wholeChunks := n / chunkSize
		n %= chunkSize
		if wholeChunks == len(q.chunks) {
			q.head = q.tail
			q.chunks = nil
			q.tail = nil
		} else {
			q.head = q.chunks[wholeChunks]
			q.chunks = slices.Concat(q.chunks[wholeChunks+1:]) // a copy, as below
		}
	}
	q.head = slices.Concat(q.head[n:]) // a copy, so that the dropped items can be garbage-collected
	return q
}
