package feed

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// viewVersion is raised when the objects or fields that nodes receive change. A node whose replica has
// another version gets a new base (a full snapshot).
const viewVersion = 5

// sharedResources are sent unfiltered to every node. Other nodes' Node objects and pods are trimmed by
// encodePeerNode and encodePeerPod.
var sharedResources = []string{troupev1.ClusterImages, "endpointslices.discovery.k8s.io", "namespaces", api.NetworkPolicies, api.RuntimeClasses, serviceResource}

// feedResources are all resources that can appear in a feed.
var feedResources = slices.Concat([]string{api.ConfigMaps, nodeResource, podResource, api.Secrets}, ingressapi.IndexResources, sharedResources)

func isShared(resource string) bool { return slices.Contains(sharedResources, resource) }

func isSource(resource string) bool { return resource == api.ConfigMaps || resource == api.Secrets }

func isReferrer(key api.Key) bool {
	return key.Resource == podResource || key.Resource == ingressapi.Ingresses || ingressapi.IsMiddleware(key.Resource) || gatewayapi.IsConfig(key)
}

// view selects the node-specific part of a feed: the node's full Node object, its pods, the Ingresses
// that it serves, and their sources (the ConfigMaps and Secrets that they reference).
type view struct {
	node    string
	version uint32
	refs    map[api.Key]int // reference count per source
	// classes decide which Ingresses the node sees; nil: none.
	classes ingressapi.ClassSet
	// onReference, if set, is called when a source gains its first reference or loses its last.
	onReference func(source api.Key, referenced bool)
}

// viewEvent adds or updates an object in a node's replica, or removes it if record is nil.
type viewEvent struct {
	seq    uint64
	key    api.Key
	record *journal.Record
	trace  tracing.Context
}

// newView returns the view of node as of s.
func newView(node string, version uint32, s *journal.State) (*view, error) {
	v := &view{node: node, version: version, refs: map[api.Key]int{}}
	for _, r := range s.Index(api.OnNode(node), podResource) {
		if err := v.addRefs(r, 1); err != nil {
			return nil, err
		}
	}
	if version == viewWithoutIngress {
		return v, nil
	}
	return v, v.addIngresses(s)
}

// addRefs adds n to the reference count of each of r's sources. r may be nil or out of view.
func (v *view) addRefs(r *journal.Record, n int) error {
	keys, err := v.sources(r)
	for _, key := range keys {
		if v.refs[key] += n; v.refs[key] == 0 {
			delete(v.refs, key)
		}
	}
	return err
}

func (v *view) sources(r *journal.Record) ([]api.Key, error) {
	if ing := v.servedIngress(r); ing != nil {
		return ingressapi.Sources(ing), nil
	}
	if r != nil && v.seesMiddlewares(r.Key.Resource) {
		return middlewareSecrets(r), nil
	}
	if r != nil && v.seesGateway(r.Key) {
		return gatewaySecrets(r), nil
	}
	if !v.bound(r) {
		return nil, nil
	}
	p, err := decodePod(r)
	if err != nil {
		return nil, err
	}
	return v.withoutGateways(podrefs.SourcesOf(p)), nil
}

func (v *view) bound(r *journal.Record) bool {
	return r != nil && slices.Contains(r.Index, api.OnNode(v.node))
}

// includes reports whether r is a pod, Ingress, Middleware or Gateway ConfigMap that the node sees.
func (v *view) includes(r *journal.Record) bool {
	return v.bound(r) || v.servedIngress(r) != nil || r != nil && (v.seesGateway(r.Key) || v.seesMiddlewares(r.Key.Resource))
}

// rewind undoes the effect of changes on the reference counts.
func (v *view) rewind(changes []journal.Changed) error {
	for _, c := range slices.Backward(changes) {
		if !isReferrer(keyOf(c)) {
			continue
		}
		if err := v.addRefs(c.Old, 1); err != nil {
			return err
		}
		if err := v.addRefs(c.New, -1); err != nil {
			return err
		}
	}
	return nil
}

// list returns the objects in the view as of s, sorted by key.
func (v *view) list(s *journal.State) []viewEvent {
	all := slices.Concat(v.ingresses(s), v.gateways(s), v.middlewares(s))
	for _, r := range s.Index(api.OnNode(v.node), podResource) {
		all = append(all, viewEvent{key: r.Key, record: r})
	}
	for key := range v.refs {
		if r, ok := s.Get(key); ok {
			all = append(all, viewEvent{key: key, record: r})
		}
	}
	if r, ok := s.Get(api.Key{Resource: nodeResource, Name: v.node}); ok {
		all = append(all, viewEvent{key: r.Key, record: r})
	}
	slices.SortFunc(all, func(a, b viewEvent) int { return a.key.Compare(b.key) })
	return all
}

// apply updates the view for c and returns the events to send. Newly referenced sources precede the
// object that references them; removals of unreferenced sources follow it.
func (v *view) apply(c journal.Changed, history sourceHistory) ([]viewEvent, error) {
	key := keyOf(c)
	switch {
	case isReferrer(key) && (v.includes(c.Old) || v.includes(c.New)):
		return v.applyReferrer(c, history)
	case isSource(key.Resource) && v.refs[key] > 0, key.Resource == nodeResource && key.Name == v.node:
		return []viewEvent{{seq: c.Seq, key: key, record: c.New}}, nil
	}
	return nil, nil
}

func (v *view) applyReferrer(c journal.Changed, history sourceHistory) ([]viewEvent, error) {
	oldSources, err := v.sources(c.Old)
	if err != nil {
		return nil, err
	}
	newSources, err := v.sources(c.New)
	if err != nil {
		return nil, err
	}
	var out []viewEvent
	for _, source := range newSources {
		if v.refs[source]++; v.refs[source] == 1 {
			v.notifyReference(source, true)
			if r := history.get(source, c.Seq); r != nil {
				out = append(out, viewEvent{seq: c.Seq, key: source, record: r})
			}
		}
	}
	if v.includes(c.New) {
		out = append(out, viewEvent{seq: c.Seq, key: c.New.Key, record: c.New})
	} else {
		out = append(out, viewEvent{seq: c.Seq, key: c.Old.Key, record: nil})
	}
	for _, source := range oldSources {
		if v.refs[source]--; v.refs[source] == 0 {
			delete(v.refs, source)
			v.notifyReference(source, false)
			if history.get(source, c.Seq) != nil {
				out = append(out, viewEvent{seq: c.Seq, key: source, record: nil})
			}
		}
	}
	return out, nil
}

func (v *view) notifyReference(source api.Key, referenced bool) {
	if v.onReference != nil {
		v.onReference(source, referenced)
	}
}

// sourceHistory looks up past versions of sources, given a state and the changes that led to it.
type sourceHistory struct {
	state   *journal.State
	changed map[api.Key][]journal.Changed // oldest first
}

func newSourceHistory(s *journal.State, changes []journal.Changed) sourceHistory {
	w := sourceHistory{s, map[api.Key][]journal.Changed{}}
	for _, c := range changes {
		if key := keyOf(c); isSource(key.Resource) {
			w.changed[key] = append(w.changed[key], c)
		}
	}
	return w
}

// get returns a source as of sequence number at, or nil if it did not exist.
func (w sourceHistory) get(key api.Key, at uint64) *journal.Record {
	changed := w.changed[key]
	if i, _ := slices.BinarySearchFunc(changed, at+1, func(c journal.Changed, seq uint64) int { return cmp.Compare(c.Seq, seq) }); i < len(changed) {
		return changed[i].Old
	}
	r, _ := w.state.Get(key)
	return r
}

func keyOf(c journal.Changed) api.Key {
	if c.New != nil {
		return c.New.Key
	}
	return c.Old.Key
}

// encodePeerNode encodes a Node for other nodes, which only need to reach it and its pods. The status
// is reduced to the addresses, so that periodic status updates are not sent to every node.
func encodePeerNode(r *journal.Record) ([]byte, error) {
	if r == nil {
		return nil, nil
	}
	o, err := r.Object()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", r.Key, err)
	}
	n, ok := o.(*corev1.Node)
	if !ok {
		return nil, fmt.Errorf("read %s: unexpected type %T", r.Key, o)
	}
	reduced := &corev1.Node{TypeMeta: n.TypeMeta, ObjectMeta: n.ObjectMeta, Spec: n.Spec, Status: corev1.NodeStatus{Addresses: n.Status.Addresses}}
	reduced.ManagedFields = nil
	return api.Encode(reduced)
}
