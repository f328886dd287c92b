package join

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Amend returns the changes to apply to a snapshot before it replaces the current state.
//
// A snapshot must not decide membership: it would readmit removed nodes, and lock out newer nodes and the
// first server of a rebuilt cluster. So the current Nodes stay, and only regain the labels and taints that
// they had in the snapshot. Join tokens are dropped, because they may have been used. Revoked credentials stay
// revoked.
func Amend(saved, current *journal.State) (changes []journal.Change, err error) {
	for _, r := range saved.List(api.Secrets, metav1.NamespaceSystem) {
		if strings.HasPrefix(r.Key.Name, tokenPrefix) {
			changes = append(changes, journal.Change{Key: r.Key}) // no value: a deletion
		}
	}
	for _, r := range current.List(api.Secrets, metav1.NamespaceSystem) {
		if old, _ := saved.Get(r.Key); isCredentialRecord(r.Key) && old != r { // an offline restore can pass the snapshot as current
			changes = append(changes, journal.Change{Key: r.Key, Value: r.Value, Index: r.Index})
		}
	}
	for _, r := range saved.List("nodes", "") {
		if _, ok := current.Get(r.Key); !ok {
			changes = append(changes, journal.Change{Key: r.Key})
		}
	}
	for _, r := range current.List("nodes", "") {
		c := journal.Change{Key: r.Key, Value: r.Value, Index: r.Index}
		if old, ok := saved.Get(r.Key); ok {
			if c.Value, err = mergeLabelsAndTaints(r, old); err != nil {
				return nil, fmt.Errorf("node %s: %w", r.Key.Name, err)
			}
		}
		changes = append(changes, c)
	}
	return changes, nil
}

// mergeLabelsAndTaints encodes the current Node, plus the labels and administrator's taints that only its
// saved version has.
func mergeLabelsAndTaints(current, saved *journal.Record) ([]byte, error) {
	currentNode, err := journal.Decode[*corev1.Node](current)
	if err != nil {
		return nil, err
	}
	savedNode, err := journal.Decode[*corev1.Node](saved)
	if err != nil {
		return nil, err
	}
	node := currentNode.DeepCopy()
	labels := map[string]string{}
	maps.Copy(labels, savedNode.Labels)
	for _, reported := range []string{serverLabel, api.PodNetworkLabel, floating.RefusalLabel} {
		delete(labels, reported)
	}
	maps.Copy(labels, node.Labels)
	node.Labels = labels
	for _, t := range savedNode.Spec.Taints {
		isSystemTaint := strings.HasPrefix(t.Key, "node.kubernetes.io/") // reflects the node's state at that time
		if !isSystemTaint && !slices.ContainsFunc(node.Spec.Taints, func(has corev1.Taint) bool { return has.MatchTaint(&t) }) {
			node.Spec.Taints = append(node.Spec.Taints, t)
		}
	}
	witness.Sync(node)
	return api.Encode(node)
}
