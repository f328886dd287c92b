package journal

import iradix "github.com/hashicorp/go-immutable-radix/v2"

// historySet is an immutable set of watch histories, one per resource. Like [tree], it hides its generic
// implementation from the packages that use a State.
type historySet struct {
	tree any // a *historyTree
}

type historyTree = iradix.Tree[watchHistory]

func newHistorySet() historySet { return historySet{iradix.New[watchHistory]()} }

func (h historySet) get(resource string) (watchHistory, bool) {
	return h.tree.(*historyTree).Get([]byte(resource))
}

// all yields the histories, sorted by resource.
func (h historySet) all(yield func(watchHistory) bool) {
	h.tree.(*historyTree).Root().Walk(func(_ []byte, history watchHistory) (stop bool) { return !yield(history) })
}

// with returns a set in which the given histories replace those of their resources.
func (h historySet) with(histories ...watchHistory) historySet {
	txn := h.tree.(*historyTree).Txn()
	for _, history := range histories {
		txn.Insert([]byte(history.resource), history)
	}
	return historySet{txn.CommitOnly()}
}
