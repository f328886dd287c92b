package zone

import (
	iradix "github.com/hashicorp/go-immutable-radix/v2"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// Zone and Edit name the types of this file in no field or method signature. Otherwise every package that
// uses a Zone would compile the generic trees again.

// trees holds the objects of a Zone.
type trees struct {
	namespaces *iradix.Tree[struct{}]
	services   *iradix.Tree[*service]                   // <namespace>/<service>
	slices     *iradix.Tree[*discoveryv1.EndpointSlice] // <namespace>/<slice>
	reverse    *iradix.Tree[owner]                      // see reverseKey
	aliases    *iradix.Tree[[]byte]                     // <namespace>/<alias>/<service>, with the key in services
	policies   *iradix.Tree[map[string][]string]        // <namespace>/<policy>, with the result of composenet.SharedWith
}

// txns holds the changes of an Edit, in one transaction per tree.
type txns struct {
	namespaces *iradix.Txn[struct{}]
	services   *iradix.Txn[*service]
	slices     *iradix.Txn[*discoveryv1.EndpointSlice]
	reverse    *iradix.Txn[owner]
	aliases    *iradix.Txn[[]byte]
	policies   *iradix.Txn[map[string][]string]
}

func treesOf(z *Zone) *trees { return z.trees.(*trees) }

func txnsOf(e *Edit) *txns { return e.txns.(*txns) }

func newTrees() *trees {
	return &trees{
		namespaces: iradix.New[struct{}](),
		services:   iradix.New[*service](),
		slices:     iradix.New[*discoveryv1.EndpointSlice](),
		reverse:    iradix.New[owner](),
		aliases:    iradix.New[[]byte](),
		policies:   iradix.New[map[string][]string](),
	}
}

func (t *trees) begin() *txns {
	return &txns{t.namespaces.Txn(), t.services.Txn(), t.slices.Txn(), t.reverse.Txn(), t.aliases.Txn(), t.policies.Txn()}
}

func (t *txns) commit() *trees {
	return &trees{t.namespaces.Commit(), t.services.Commit(), t.slices.Commit(), t.reverse.Commit(), t.aliases.Commit(), t.policies.Commit()}
}
