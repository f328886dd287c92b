package view

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/messages"
)

// An observation is a failure that a node measures and that no API object records, such as a full volume.

const maxConcurrentNodes = 64

// WebhookResources are the resources that configure admission webhooks.
var WebhookResources = []string{"mutatingwebhookconfigurations.admissionregistration.k8s.io", "validatingwebhookconfigurations.admissionregistration.k8s.io"}

// Observations are those of one node. Callers must not modify them.
type Observations struct {
	Node       string
	ByObject   map[api.Key][]*messages.Observation
	Incomplete bool
}

// NodeKey returns the key of a Node.
func NodeKey(name string) api.Key { return api.Key{Resource: "nodes", Name: name} }

// NodeNames returns the names of all nodes.
func (v View) NodeNames() (names []string) {
	for _, record := range v.Public().List("nodes", "") {
		names = append(names, record.Key.Name)
	}
	return names
}

type observationsOf string

// ObservationsOn queries nodes concurrently, each once for a request. It authorizes nothing.
func (v View) ObservationsOn(nodes ...string) []Observations {
	isNew := func(node string) bool {
		_, begun := v.memo.Load(observationsOf(node))
		return !begun
	}
	if slices.ContainsFunc(nodes, isNew) {
		var queries querygroup.Group
		queries.SetLimit(maxConcurrentNodes)
		for _, node := range nodes {
			queries.Go(func() { v.observationsOn(node) })
		}
		queries.Wait()
	}
	all := make([]Observations, len(nodes))
	for i, node := range nodes {
		all[i] = v.observationsOn(node)
	}
	return all
}

func (v View) observationsOn(node string) Observations {
	return Once(v, observationsOf(node), func() Observations {
		list, err := v.sources.Observations(node)
		n := Observations{node, map[api.Key][]*messages.Observation{}, list.GetIncomplete() || err != nil}
		for _, o := range list.GetObservations() {
			if o.Reason != nil {
				key := api.Key{Resource: o.Resource, Namespace: o.Namespace, Name: o.Name}
				n.ByObject[key] = append(n.ByObject[key], o)
			}
		}
		return n
	})
}

// serverNames returns this node and the control plane nodes. This node can appear twice.
func serverNames(v View) []string {
	const label = "node-role.kubernetes.io/control-plane"
	names := []string{v.Node}
	for _, record := range v.Public().List("nodes", "") {
		if record.Mentions(label) {
			names = append(names, record.Key.Name)
		}
	}
	return names
}

// ObservingNodes returns the nodes whose observations of an object count.
func (v View) ObservingNodes(key api.Key) []string {
	switch {
	case key.Resource == "nodes":
		return []string{key.Name}
	case key.Resource == "pods":
		if p, ok := v.Public().Object(key).(*corev1.Pod); ok && p.Spec.NodeName != "" {
			type observersOf string
			return Once(v, observersOf(p.Spec.NodeName), func() []string { // the servers see the pod's API requests
				nodes := append([]string{p.Spec.NodeName}, Once(v, "servers", func() []string { return serverNames(v) })...)
				slices.Sort(nodes)
				return slices.Compact(nodes)
			})
		}
	case anyNodeObserves(key):
		return v.NodeNames()
	}
	return nil
}

func anyNodeObserves(key api.Key) bool {
	switch key.Resource {
	case api.Claims, "ingresses.networking.k8s.io", "serviceaccounts":
		return true
	}
	return key == problem.Cluster || gatewayapi.HasStatus(key.Resource) || slices.Contains(WebhookResources, key.Resource)
}

// reportsOf returns the observations of at least those observing nodes that report a failure of an object.
func (v View) reportsOf(key api.Key) []Observations {
	if !anyNodeObserves(key) {
		return v.ObservationsOn(v.ObservingNodes(key)...)
	}
	return Once(v, "reports", func() map[api.Key][]Observations { // a list must not visit every node for every object
		byObject := map[api.Key][]Observations{}
		for _, n := range v.ObservationsOn(v.NodeNames()...) {
			for observed := range n.ByObject {
				byObject[observed] = append(byObject[observed], n)
			}
		}
		return byObject
	})[key]
}

// Observed returns copies of the failures of an object that nodes measure: the worst few of each code.
func (v View) Observed(key api.Key) (causes []*messages.Reason) {
	if !v.Need(key) {
		return nil
	}
	var all []*messages.Reason
	for _, n := range v.reportsOf(key) {
		for _, o := range n.ByObject[key] {
			if object := v.Object(key); o.Uid == "" || object == nil || o.Uid == string(object.GetUID()) {
				all = append(all, why.On(cmp.Or(o.Reason.Node, n.Node), proto.CloneOf(o.Reason)))
			}
		}
	}
	slices.SortStableFunc(all, func(a, b *messages.Reason) int { return cmp.Compare(b.Severity, a.Severity) })
	perCode := map[string]int{}
	for _, r := range all {
		same := slices.IndexFunc(causes, func(c *messages.Reason) bool { return c.Name == r.Name && c.Text == r.Text })
		isDuplicate := same >= 0 && r.Severity == causes[same].Severity
		fits := perCode[r.Code] < reconcile.Named || isCredentialExpiry(r)
		if isDuplicate && LatestRequestFirst(r, causes[same]) < 0 {
			causes[same] = r
		} else if same < 0 && fits {
			perCode[r.Code]++
			causes = append(causes, r)
		}
	}
	return causes
}

// isCredentialExpiry reports whether r is about a credential. Each needs its own notification and repair.
func isCredentialExpiry(r *messages.Reason) bool {
	return r.Code == catalog.CredentialExpiring || r.Code == catalog.CredentialExpired
}

// LatestRequestFirst orders observations by the end of their last failed request.
func LatestRequestFirst(a, b *messages.Reason) int {
	return b.GetDetails().GetRequests().GetLastEnded().AsTime().Compare(a.GetDetails().GetRequests().GetLastEnded().AsTime())
}

// CountUnobserved counts the nodes that did not deliver all of their measurements.
func (v View) CountUnobserved(nodes []string) int {
	return len(slices.DeleteFunc(v.ObservationsOn(nodes...), func(n Observations) bool { return !n.Incomplete }))
}
