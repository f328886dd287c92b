package registry

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/netcost"
)

// The registry enforces the limits of package netcost. In admission, each of many concurrent requests could use a
// namespace's whole limit.

// exemptAnnotation on the Namespace kube-system lists the namespaces that have no such limits.
const exemptAnnotation = "troupe.sh/network-limits-exempt"

// networkTotals caches the costs of namespaces, including staged changes.
type networkTotals struct {
	byNamespace map[string]map[string]*netcost.Total // by namespace and resource
	matches     map[string]*netcost.Matches          // by namespace
	seq         uint64                               // the last change that the totals include
}

// startAt empties the cache unless it describes the state at seq.
func (n *networkTotals) startAt(seq uint64) {
	if n.byNamespace == nil || n.seq != seq {
		*n = networkTotals{byNamespace: map[string]map[string]*netcost.Total{}, matches: map[string]*netcost.Matches{}, seq: seq}
	}
}

// CheckNetworkLimits returns the error with which the registry would reject a client's write of o, given the state in
// hub. It serves dry runs, which never reach the registry.
func CheckNetworkLimits(hub *journal.Hub, key api.Key, o api.Object) error {
	b := &batch{hub: hub, author: &command.Author{User: "dry run"}, network: &networkTotals{}}
	b.network.startAt(hub.Seq())
	prev, err := b.current(key)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("read %s: %w", key, err))
	}
	return b.chargeNetwork(key, prev.object, o)
}

// chargeNetwork counts the replacement of old, which can be nil, by updated. Unless it returns an error, the caller must
// stage that change.
func (b *batch) chargeNetwork(key api.Key, old, updated api.Object) error {
	oldCost, newCost := netcost.Of(old), netcost.Of(updated)
	if err := b.chargeTotal(key, oldCost, newCost); err != nil {
		return networkLimitError(key, key.Name, err)
	}
	if err := b.chargeMatches(key, old, updated); err != nil {
		b.network.record(key, newCost, oldCost)
		// A controller's retries must get the same message, or each would cause an Event.
		return networkLimitError(key, cmp.Or(updated.GetGenerateName(), key.Name), err)
	}
	return nil
}

func networkLimitError(key api.Key, name string, cause error) error {
	return apierrors.NewForbidden(groupResource(key), name,
		fmt.Errorf("%w; an administrator can list the namespace in kube-system's annotation %s", cause, exemptAnnotation))
}

// chargeTotal rejects only API clients: a controller must keep the endpoints of running pods current.
func (b *batch) chargeTotal(key api.Key, old, updated netcost.Cost) error {
	if b.author.User == "" || updated.IsZero() {
		b.network.record(key, old, updated)
		return nil
	}
	total := b.networkTotal(key.Resource, key.Namespace)
	err := total.TryReplace(old, updated)
	if err != nil && b.exemptFromNetworkLimits(key.Namespace) {
		total.Replace(old, updated)
		return nil
	}
	return err
}

// chargeMatches rejects API clients, and the new pods of controllers.
func (b *batch) chargeMatches(key api.Key, old, updated api.Object) error {
	if !netcost.ChangesMatches(old, updated) {
		return nil
	}
	matches := b.networkMatches(key.Namespace)
	createsPod := key.Resource == "pods" && old == nil
	var exceeded error
	if b.author.User != "" || createsPod {
		exceeded = matches.Check(old, updated, b.namespaceLabels(key.Namespace))
	}
	if exceeded != nil && !b.exemptFromNetworkLimits(key.Namespace) {
		return exceeded
	}
	matches.Replace(old, updated)
	if exceeded != nil {
		matches.Inherit(b.namespaceLabels(key.Namespace))
	}
	return nil
}

func (b *batch) namespaceLabels(name string) map[string]string {
	namespace, err := b.current(journal.Key[*corev1.Namespace]("", name))
	if err != nil || namespace.object == nil {
		return nil
	}
	return namespace.object.GetLabels()
}

func (b *batch) exemptFromNetworkLimits(namespace string) bool {
	system, err := b.current(journal.Key[*corev1.Namespace]("", metav1.NamespaceSystem))
	if err != nil || system.object == nil {
		return false
	}
	list := system.object.GetAnnotations()[exemptAnnotation]
	return slices.Contains(strings.Fields(strings.ReplaceAll(list, ",", " ")), namespace)
}

// record updates the total to which key belongs, if it is cached.
func (n *networkTotals) record(key api.Key, old, updated netcost.Cost) {
	if total := n.byNamespace[key.Namespace][key.Resource]; total != nil {
		total.Replace(old, updated)
	}
}

// releaseNetwork records the deletion of an object, which the caller stages afterwards.
func (b *batch) releaseNetwork(key api.Key, old api.Object) {
	b.network.record(key, netcost.Of(old), netcost.Cost{})
	if netcost.ChangesMatches(old, nil) {
		// This fills the cache if necessary, so that the inherited count includes a pod that will be replaced.
		b.networkMatches(key.Namespace).Replace(old, nil)
	}
	if key.Resource == "namespaces" {
		delete(b.network.byNamespace, key.Name)
		delete(b.network.matches, key.Name)
	}
}

// networkTotal returns a cached total, which it first computes if necessary.
func (b *batch) networkTotal(resource, namespace string) *netcost.Total {
	cache := b.network.byNamespace
	if total := cache[namespace][resource]; total != nil {
		return total
	}
	total := &netcost.Total{}
	for o := range b.objects(resource, namespace) {
		total.Replace(netcost.Cost{}, netcost.Of(o))
	}
	if cache[namespace] == nil {
		cache[namespace] = map[string]*netcost.Total{}
	}
	cache[namespace][resource] = total
	return total
}

// networkMatches is like networkTotal.
func (b *batch) networkMatches(namespace string) *netcost.Matches {
	if matches := b.network.matches[namespace]; matches != nil {
		return matches
	}
	matches := &netcost.Matches{}
	for _, resource := range netcost.MatchedResources {
		for o := range b.objects(resource, namespace) {
			matches.Replace(nil, o)
		}
	}
	matches.Inherit(b.namespaceLabels(namespace))
	b.network.matches[namespace] = matches
	return matches
}

// objects yields a namespace's objects, including staged changes. It skips unreadable objects, which no node holds.
func (b *batch) objects(resource, namespace string) iter.Seq[api.Object] {
	return func(yield func(api.Object) bool) {
		for _, record := range b.hub.List(resource, namespace) {
			if _, replaced := b.staged[record.Key]; replaced {
				continue
			}
			if o, err := record.Peek(); err == nil && !yield(o) {
				return
			}
		}
		for key, s := range b.staged {
			listed := key.Resource == resource && key.Namespace == namespace && s.object != nil
			if listed && !yield(s.object) {
				return
			}
		}
	}
}
