package journal

import (
	"iter"
	"strings"

	"github.com/google/btree"
)

// tree is a sorted map that shares with its copies what they have not changed. Only who has
// made a copy changes it, and only until others see it.
type tree[V any] struct{ items *btree.BTreeG[item[V]] }

type item[V any] struct {
	key   string
	value V
}

// degree is small because a change copies a node of each level.
const degree = 8

func newTree[V any]() tree[V] {
	return tree[V]{btree.NewG(degree, func(a, b item[V]) bool { return a.key < b.key })}
}

func (t tree[V]) copy() tree[V] {
	own := *t.items // Clone writes to what it is called on
	return tree[V]{own.Clone()}
}

func (t tree[V]) get(key string) (V, bool) {
	found, ok := t.items.Get(item[V]{key: key})
	return found.value, ok
}

func (t tree[V]) set(key string, value V) { t.items.ReplaceOrInsert(item[V]{key, value}) }

func (t tree[V]) delete(key string) { t.items.Delete(item[V]{key: key}) }

// below are the values whose keys begin so, in the order of those.
func (t tree[V]) below(prefix string) iter.Seq[V] {
	return func(yield func(V) bool) {
		t.items.AscendGreaterOrEqual(item[V]{key: prefix}, func(i item[V]) bool { return strings.HasPrefix(i.key, prefix) && yield(i.value) })
	}
}

// keys are those that begin so, in their order.
func (t tree[V]) keys(prefix string) iter.Seq[string] {
	return func(yield func(string) bool) {
		t.items.AscendGreaterOrEqual(item[V]{key: prefix}, func(i item[V]) bool { return strings.HasPrefix(i.key, prefix) && yield(i.key) })
	}
}

// fewer tells whether fewer than n keys begin so.
func (t tree[V]) fewer(prefix string, n int) bool {
	for range t.keys(prefix) {
		if n--; n == 0 {
			return false
		}
	}
	return true
}

// from is the first key that is not less than this one; empty: there is none.
func (t tree[V]) from(key string) (first string) {
	t.items.AscendGreaterOrEqual(item[V]{key: key}, func(i item[V]) bool {
		first = i.key
		return false
	})
	return first
}
