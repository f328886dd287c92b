package join

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Amend says what to change in a saved state before it takes the place of the
// one that there is now. Who belongs to the cluster is not for an old state to
// say: a machine that was removed would be let in again, one that has come since
// would be sent away, and so would the founder of a cluster that is built anew.
// So Nodes stay as they are, and get back labels and taints that they have lost;
// tokens may have been used since, and are left out. Credentials that have been
// revoked since stay revoked.
func Amend(saved, now *journal.State) (changes []journal.Change, err error) {
	for _, r := range saved.List(api.Secrets, metav1.NamespaceSystem) {
		if strings.HasPrefix(r.Key.Name, tokenPrefix) {
			changes = append(changes, journal.Change{Key: r.Key})
		}
	}
	for _, r := range now.List(api.Secrets, metav1.NamespaceSystem) {
		if isRecord(r.Key) {
			changes = append(changes, journal.Change{Key: r.Key, Value: r.Value, Index: r.Index})
		}
	}
	for _, r := range saved.List("nodes", "") {
		if _, ok := now.Get(r.Key); !ok {
			changes = append(changes, journal.Change{Key: r.Key})
		}
	}
	for _, r := range now.List("nodes", "") {
		c := journal.Change{Key: r.Key, Value: r.Value, Index: r.Index}
		if old, ok := saved.Get(r.Key); ok {
			if c.Value, err = marked(r, old); err != nil {
				return nil, fmt.Errorf("node %s: %w", r.Key.Name, err)
			}
		}
		changes = append(changes, c)
	}
	return changes, nil
}

// marked is a Node with what an operator had marked it with before.
func marked(now, old *journal.Record) ([]byte, error) {
	is, err := now.Object()
	if err != nil {
		return nil, err
	}
	o, err := old.Object()
	if err != nil {
		return nil, err
	}
	node, was := is.DeepCopyObject().(*corev1.Node), o.(*corev1.Node)
	labels := map[string]string{}
	maps.Copy(labels, was.Labels)
	delete(labels, serverLabel)
	maps.Copy(labels, node.Labels)
	node.Labels = labels
	for _, t := range was.Spec.Taints {
		fares := strings.HasPrefix(t.Key, "node.kubernetes.io/") // how the machine fared then
		if !fares && !slices.ContainsFunc(node.Spec.Taints, func(has corev1.Taint) bool { return has.MatchTaint(&t) }) {
			node.Spec.Taints = append(node.Spec.Taints, t)
		}
	}
	return api.Encode(node)
}
