package registry

import (
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/netcost"
)

// The registry enforces the limits of package netcost. In admission, each of many concurrent requests could use a
// namespace's whole limit.

// exemptAnnotation on the Namespace kube-system lists the namespaces that have no such limits.
const exemptAnnotation = "troupe.sh/network-limits-exempt"

// networkTotals caches the costs of namespaces, including staged changes.
type networkTotals struct {
	byNamespace map[string]map[string]*netcost.Total // by namespace and resource
	seq         uint64                               // the last change that the totals include
}

// startAt empties the cache unless it describes the state at seq.
func (n *networkTotals) startAt(seq uint64) {
	if n.byNamespace == nil || n.seq != seq {
		*n = networkTotals{byNamespace: map[string]map[string]*netcost.Total{}, seq: seq}
	}
}

// chargeNetwork counts the replacement of old, which can be nil, by updated. Unless it returns an error, the caller must
// stage that change. It rejects only API clients: a controller must keep the endpoints of running pods current.
func (b *batch) chargeNetwork(key api.Key, old, updated api.Object) error {
	oldCost, newCost := netcost.Of(old), netcost.Of(updated)
	if b.author.User == "" || newCost.IsZero() {
		b.network.record(key, oldCost, newCost)
		return nil
	}
	total, err := b.networkTotal(key.Resource, key.Namespace)
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	if err := total.TryReplace(oldCost, newCost); err != nil {
		if !b.exemptFromNetworkLimits(key.Namespace) {
			return apierrors.NewForbidden(groupResource(key), key.Name,
				fmt.Errorf("%w; an administrator can list the namespace in kube-system's annotation %s", err, exemptAnnotation))
		}
		total.Replace(oldCost, newCost)
	}
	return nil
}

func (b *batch) exemptFromNetworkLimits(namespace string) bool {
	system, err := b.current(api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem})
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

// release records the deletion of an object.
func (n *networkTotals) release(key api.Key, old api.Object) {
	n.record(key, netcost.Of(old), netcost.Cost{})
	if key.Resource == "namespaces" {
		delete(n.byNamespace, key.Name)
	}
}

// networkTotal returns a cached total, which it first computes if necessary.
func (b *batch) networkTotal(resource, namespace string) (*netcost.Total, error) {
	cache := b.network.byNamespace
	if total := cache[namespace][resource]; total != nil {
		return total, nil
	}
	total := &netcost.Total{}
	for _, record := range b.hub.List(resource, namespace) {
		if _, replaced := b.staged[record.Key]; replaced {
			continue
		}
		o, err := record.Peek()
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", record.Key, err)
		}
		total.Replace(netcost.Cost{}, netcost.Of(o))
	}
	for key, s := range b.staged {
		if key.Resource == resource && key.Namespace == namespace {
			total.Replace(netcost.Cost{}, netcost.Of(s.object))
		}
	}
	if cache[namespace] == nil {
		cache[namespace] = map[string]*netcost.Total{}
	}
	cache[namespace][resource] = total
	return total, nil
}
