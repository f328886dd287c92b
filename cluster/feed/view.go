package feed

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// viewVersion is raised when the objects or fields that nodes receive change. A node whose replica has
// another version gets a new base (a full snapshot).
const viewVersion = 7

// oldestView is the version of the oldest supported agent, and the default.
const oldestView = 3

// viewHeader names the view version that a node's agent understands.
const viewHeader = "troupe-feed-view"

// requestedView returns the view version for the node that opens a feed.
func requestedView(ctx context.Context) uint32 {
	header := cmp.Or(metadata.ValueFromIncomingContext(ctx, viewHeader)...)
	requested, _ := strconv.ParseUint(header, 10, 32) // 0 if the header is missing or malformed
	return uint32(min(max(requested, oldestView), viewVersion))
}

func isSource(resource string) bool { return resource == api.ConfigMaps || resource == api.Secrets }

// view selects the node-specific part of a feed: the node's full Node object, its pods, what the
// selectors add, and their sources (the ConfigMaps and Secrets that they reference).
type view struct {
	node   string
	refs   map[api.Key]int // reference count per source
	active []activeSelector
	// onReference, if set, is called when a source gains its first reference or loses its last.
	onReference func(source api.Key, referenced bool)
}

// activeSelector is a [Selector], which adds a feature's objects such as Ingresses, with its filter for this node.
type activeSelector struct {
	Selector
	selects func(*journal.Record) bool
}

// viewEvent adds or updates an object in a node's replica, or removes it if record is nil.
type viewEvent struct {
	seq    uint64
	key    api.Key
	record *journal.Record
	trace  tracing.Context
}

// newView returns the view of node as of s.
func (all *selectors) newView(node string, version uint32, s *journal.State) (*view, error) {
	v := &view{node: node, refs: map[api.Key]int{}}
	for _, one := range all.perNode {
		if selects := one.ForNode(s, node, version); selects != nil {
			v.active = append(v.active, activeSelector{one, selects})
		}
	}
	for _, r := range v.referrers(s) {
		if err := v.addRefs(r, 1); err != nil {
			return nil, err
		}
	}
	return v, nil
}

// referrers returns the node's pods and the selected objects.
func (v *view) referrers(s *journal.State) []*journal.Record {
	all := slices.Clone(s.Index(api.OnNode(v.node), podResource))
	for _, one := range v.active {
		for _, scope := range one.Scopes {
			for _, r := range s.List(scope.Resource, scope.Namespace) {
				if one.Candidate(r.Key) && one.selects(r) {
					all = append(all, r)
				}
			}
		}
	}
	return all
}

// selector returns nil unless key is a candidate of an active selector.
func (v *view) selector(key api.Key) *activeSelector {
	for i := range v.active {
		if v.active[i].Candidate(key) {
			return &v.active[i]
		}
	}
	return nil
}

func (v *view) selected(r *journal.Record) bool {
	if r == nil {
		return false
	}
	s := v.selector(r.Key)
	return s != nil && s.selects(r)
}

// addRefs adds n to the reference count of each of r's sources. r may be nil or out of view.
func (v *view) addRefs(r *journal.Record, n int) error {
	keys, err := v.sources(r)
	for _, key := range keys {
		v.refs[key] += n
		if v.refs[key] == 0 {
			delete(v.refs, key)
		}
	}
	return err
}

func (v *view) sources(r *journal.Record) ([]api.Key, error) {
	if v.selected(r) {
		return v.selector(r.Key).Sources(r), nil
	}
	if !v.isPodOnNode(r) {
		return nil, nil
	}
	p, err := journal.Decode[*corev1.Pod](r)
	if err != nil {
		return nil, err
	}
	// Sources that a selector is responsible for are not reference-counted. Otherwise a selected ConfigMap would be
	// removed from the node with the last pod that mounts it.
	return slices.DeleteFunc(podrefs.SourcesOf(p), func(key api.Key) bool { return v.selector(key) != nil }), nil
}

func (v *view) isPodOnNode(r *journal.Record) bool {
	return r != nil && r.Key.Resource == podResource && slices.Contains(r.Index, api.OnNode(v.node))
}

// includes reports whether r is a pod of the node or a selected object.
func (v *view) includes(r *journal.Record) bool {
	return v.selected(r) || v.isPodOnNode(r)
}

// rewind undoes the effect of changes on the reference counts.
func (v *view) rewind(changes []journal.Changed) error {
	for _, c := range slices.Backward(changes) {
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
	var all []viewEvent
	for _, r := range v.referrers(s) {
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
	case v.includes(c.Old) || v.includes(c.New):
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
		v.refs[source]++
		if v.refs[source] == 1 {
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
		v.refs[source]--
		if v.refs[source] == 0 {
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
	firstLater, _ := slices.BinarySearchFunc(changed, at+1, func(c journal.Changed, seq uint64) int { return cmp.Compare(c.Seq, seq) })
	if firstLater < len(changed) {
		return changed[firstLater].Old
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
	n, err := journal.Decode[*corev1.Node](r)
	if err != nil || n == nil {
		return nil, err
	}
	reduced := &corev1.Node{TypeMeta: n.TypeMeta, ObjectMeta: n.ObjectMeta, Spec: n.Spec, Status: corev1.NodeStatus{Addresses: n.Status.Addresses}}
	reduced.ManagedFields = nil
	return api.Encode(reduced)
}
