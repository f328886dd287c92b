package journal

import (
	"iter"
	"strings"

	"github.com/google/btree"
)

// tree is a copy-on-write sorted map. Only the creator of a copy may modify it, and only before sharing it.
//
// Go compiles the methods of a generic type again in every package that can reach the type through fields or
// method signatures, and most packages reach a State. So tree hides its B-tree and has no methods: see [open].
type tree[V any] struct {
	items any // a *btree.BTreeG[item[V]]
}

// openTree has the operations of a [tree]. Keep it out of the fields and method signatures of other types.
type openTree[V any] struct{ items *btree.BTreeG[item[V]] }

// open gives access to t. Unlike an interface's methods, it does not move the callers' loop bodies to the heap.
func open[V any](t tree[V]) openTree[V] { return openTree[V]{t.items.(*btree.BTreeG[item[V]])} }

type item[V any] struct {
	key   string
	value V
}

// degree is small because a change copies a node of each level.
const degree = 8

func newTree[V any]() tree[V] {
	return tree[V]{btree.NewG(degree, func(a, b item[V]) bool { return a.key < b.key })}
}

func (t openTree[V]) copy() tree[V] {
	shallow := *t.items // Clone modifies its receiver
	return tree[V]{shallow.Clone()}
}

func (t openTree[V]) len() int { return t.items.Len() }

func (t openTree[V]) get(key string) (V, bool) {
	found, ok := t.items.Get(item[V]{key: key})
	return found.value, ok
}

func (t openTree[V]) set(key string, value V) { t.items.ReplaceOrInsert(item[V]{key, value}) }

func (t openTree[V]) delete(key string) { t.items.Delete(item[V]{key: key}) }

// values yields the values whose keys have the prefix, in key order.
func (t openTree[V]) values(prefix string) iter.Seq[V] {
	return func(yield func(V) bool) {
		t.items.AscendGreaterOrEqual(item[V]{key: prefix}, func(i item[V]) bool { return strings.HasPrefix(i.key, prefix) && yield(i.value) })
	}
}

// keys yields the keys that have the prefix, in order.
func (t openTree[V]) keys(prefix string) iter.Seq[string] {
	return func(yield func(string) bool) {
		t.items.AscendGreaterOrEqual(item[V]{key: prefix}, func(i item[V]) bool { return strings.HasPrefix(i.key, prefix) && yield(i.key) })
	}
}

// hasFewerThan reports whether fewer than n keys have the prefix.
func (t openTree[V]) hasFewerThan(prefix string, n int) bool {
	for range t.keys(prefix) {
		n--
		if n == 0 {
			return false
		}
	}
	return true
}

// seek returns the first key at or after key, or "" if there is none.
func (t openTree[V]) seek(key string) (first string) {
	t.items.AscendGreaterOrEqual(item[V]{key: key}, func(i item[V]) bool {
		first = i.key
		return false
	})
	return first
}
