// Package usage counts what each tenant holds of a shared process: bytes, calls or time.
package usage

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// Amount is a number of bytes or calls, or a [time.Duration].
type Amount interface{ ~int | ~int64 }

// Limit bounds what an owner can acquire. A zero field sets no bound.
type Limit[N Amount] struct {
	// PerOwner is the most that one owner can hold.
	PerOwner N
	// Pool is the most that all owners can hold together. An owner gets more only while it holds less than is free.
	// One owner can thus take about half of the pool, the next one half of the rest, and so on.
	Pool N
}

// Allows reports whether an owner that holds held, of the total of all owners, can take n more.
func (l Limit[N]) Allows(n, held, total N) bool {
	free := l.Pool - total
	fitsOwner := l.PerOwner == 0 || n <= l.PerOwner-held
	fitsPool := l.Pool == 0 || n <= free && held < free
	return fitsOwner && fitsPool
}

// Ledger counts an amount for each owner, which is usually a namespace. It keeps no state for an owner that holds
// nothing. It is safe for concurrent use, and its zero value is empty.
type Ledger[K comparable, N Amount] struct {
	mu      sync.Mutex
	held    map[K]N
	total   N
	waiting []*waiter[K, N] // oldest first
}

type waiter[K comparable, N Amount] struct {
	owner   K
	n       N
	limit   Limit[N]
	granted chan struct{}
}

// TryAcquire counts n against owner if limit allows it. Undo a successful call with [Ledger.Release].
func (l *Ledger[K, N]) TryAcquire(owner K, n N, limit Limit[N]) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.addWithin(owner, n, limit)
}

// Acquire is like [Ledger.TryAcquire], but waits until limit allows n or ctx ends. Callers whose amounts fit are
// served in order, so an owner at its limit delays no other owner.
func (l *Ledger[K, N]) Acquire(ctx context.Context, owner K, n N, limit Limit[N]) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.addWithin(owner, n, limit) {
		return nil
	}
	w := &waiter[K, N]{owner, n, limit, make(chan struct{})}
	l.waiting = append(l.waiting, w)
	l.mu.Unlock()
	select {
	case <-w.granted:
	case <-ctx.Done():
	}
	l.mu.Lock()
	if i := slices.Index(l.waiting, w); i >= 0 { // not granted
		l.waiting = slices.Delete(l.waiting, i, i+1)
		return ctx.Err()
	}
	return nil
}

// Charge counts n against owner regardless of any limit, as for time that is already spent.
func (l *Ledger[K, N]) Charge(owner K, n N) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.add(owner, n)
}

// Release subtracts n from what owner holds.
func (l *Ledger[K, N]) Release(owner K, n N) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.add(owner, -n)
	l.waiting = slices.DeleteFunc(l.waiting, func(w *waiter[K, N]) bool {
		granted := l.addWithin(w.owner, w.n, w.limit)
		if granted {
			close(w.granted)
		}
		return granted
	})
}

// Held returns what owner holds.
func (l *Ledger[K, N]) Held(owner K) N {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held[owner]
}

// Total returns what all owners hold together.
func (l *Ledger[K, N]) Total() N {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}

// Owners returns the owners that hold something, in no particular order.
func (l *Ledger[K, N]) Owners() []K {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.held))
}

func (l *Ledger[K, N]) addWithin(owner K, n N, limit Limit[N]) bool {
	allowed := limit.Allows(n, l.held[owner], l.total)
	if allowed {
		l.add(owner, n)
	}
	return allowed
}

func (l *Ledger[K, N]) add(owner K, n N) {
	if l.held == nil {
		l.held = map[K]N{}
	}
	l.total += n
	l.held[owner] += n
	if l.held[owner] == 0 {
		delete(l.held, owner)
	}
}
