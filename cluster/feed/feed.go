// Package feed implements the feed, the watch stream that gives a worker node its
// desired state. A feed carries the node's Node object, the pods bound to the node, and
// their ConfigMaps, Secrets and PodCertificateRequests. It also carries what every node
// needs: Services and their endpoints, NetworkPolicies, RuntimeClasses, ClusterTrustBundles,
// and the served Ingresses with their Secrets.
package feed

import (
	"fmt"
	"slices"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Feed lists and watches a node's desired state. The returned objects are shared and must not be
// modified. A sequence number is the journal's revision, used as the resourceVersion.
type Feed interface {
	// Pods lists the pods bound to this node, sorted by key, with the list's sequence number.
	Pods() ([]*corev1.Pod, uint64, error)
	// Watch follows changes after from to this node's pods and to the kinds in [api.Sources]. See
	// [journal.Hub.Subscribe] for when wake is called.
	Watch(from uint64, wake func()) Cursor
	// Sources returns the current objects that p, a pod of this node, takes its configuration from.
	Sources(p *corev1.Pod) (api.Sources, error)
	// Services lists the Services of a namespace, sorted by name.
	Services(namespace string) ([]*corev1.Service, error)
	// All lists resources that every node can read, such as Services and EndpointSlices, each sorted by
	// key, with the list's sequence number.
	All(resources ...string) ([]api.Object, uint64, error)
	// Follow follows changes after from to resources that every node can read. wake is called as for Watch.
	Follow(from uint64, wake func(), resources ...string) Follower
	// WatchNode calls wake when this node's Node object may have changed. It calls wake again only after
	// [NodeWatch.Node] has been called.
	WatchNode(wake func()) NodeWatch
}

// NodeWatch watches this node's Node object.
type NodeWatch interface {
	// Node returns the current object and whether it exists.
	Node() (*corev1.Node, bool, error)
	Close()
}

// Cursor reads the events of [Feed.Watch], each once and in order.
type Cursor interface {
	// Next returns at most max changes. If more is set, call it again; otherwise wake is called when there
	// are new changes. After [journal.ErrGone] the caller must relist.
	Next(max int) (changes []Change, more bool, err error)
	Close()
}

// Change is a watch event. Pod is the pod's new state, or its last state if Gone is set. If Pod is
// nil, Source names a changed ConfigMap or Secret, which this node's pods may or may not reference, or a
// collection as in [podrefs.CollectionsOf].
type Change struct {
	Pod    *corev1.Pod
	Gone   bool
	Source api.Key
	trace  tracing.Context
}

// Because returns the trace context of the write that caused the change, if it was traced.
func (c Change) Because() tracing.Context { return c.trace }

// Follower reads the events of [Feed.Follow], each once and in order.
type Follower interface {
	// Next behaves like [Cursor.Next].
	Next(max int) (changes []ObjectChange, more bool, err error)
	Close()
}

// ObjectChange is a watch event. Object is the new state, or nil after a deletion.
type ObjectChange struct {
	Key    api.Key
	Object api.Object
	Seq    uint64
	trace  tracing.Context
}

// Because returns the trace context of the write that caused the change, if it was traced.
func (c ObjectChange) Because() tracing.Context { return c.trace }

// FromHub returns the feed of node, read from hub, the node's local replica.
func FromHub(hub *journal.Hub, node string) Feed { return &hubFeed{hub: hub, node: node} }

// OfMember is FromHub for a member of a multi-node cluster. A missing Node object means that the node
// was removed, and the feed then lists no pods.
func OfMember(hub *journal.Hub, node string) Feed {
	return &hubFeed{hub: hub, node: node, member: true}
}

type hubFeed struct {
	hub    *journal.Hub
	node   string
	member bool // see OfMember
}

const (
	podResource     = "pods"
	nodeResource    = "nodes"
	serviceResource = "services"
)

func (l *hubFeed) Pods() ([]*corev1.Pod, uint64, error) {
	s := l.hub.Snapshot()
	if _, exists := s.Get(l.nodeKey()); l.member && !exists {
		return nil, s.Seq(), nil
	}
	pods, err := journal.Index[*corev1.Pod](s, api.OnNode(l.node))
	if err != nil {
		return nil, 0, err
	}
	return pods, s.Seq(), nil
}

func (l *hubFeed) nodeKey() api.Key { return api.Key{Resource: nodeResource, Name: l.node} }

func (l *hubFeed) Watch(from uint64, wake func()) Cursor {
	resources := []string{podResource, api.ConfigMaps, api.Secrets, api.ClusterTrustBundles, api.PodCertificateRequests}
	if l.member {
		resources = append(resources, nodeResource)
	}
	return &podCursor{Cursor: l.hub.Subscribe(from, wake, resources...), indexTerm: api.OnNode(l.node), nodeKey: l.nodeKey()}
}

func (l *hubFeed) Sources(p *corev1.Pod) (api.Sources, error) {
	found := api.Sources{ConfigMaps: map[string]*corev1.ConfigMap{}, Secrets: map[string]*corev1.Secret{}}
	s := l.hub.Snapshot()
	for _, key := range podrefs.SourcesOf(p) {
		o, err := journal.Lookup[api.Object](s, key)
		if err != nil {
			return api.Sources{}, err
		}
		switch o := o.(type) {
		case nil: // does not exist
		case *corev1.ConfigMap:
			found.ConfigMaps[key.Name] = o
		case *corev1.Secret:
			found.Secrets[key.Name] = o
		default:
			return api.Sources{}, fmt.Errorf("read %s: unexpected type %T", key, o)
		}
	}
	if err := addCertificateSources(&found, s, p); err != nil {
		return api.Sources{}, err
	}
	return found, nil
}

func (l *hubFeed) Services(namespace string) ([]*corev1.Service, error) {
	return journal.List[*corev1.Service](l.hub, namespace)
}

func (l *hubFeed) All(resources ...string) ([]api.Object, uint64, error) {
	s := l.hub.Snapshot()
	var all []api.Object
	for _, resource := range resources {
		objects, err := journal.DecodeAll[api.Object](s.List(resource, ""))
		if err != nil {
			return nil, 0, err
		}
		all = append(all, objects...)
	}
	return all, s.Seq(), nil
}

func (l *hubFeed) Follow(from uint64, wake func(), resources ...string) Follower {
	return follower{l.hub.Subscribe(from, wake, resources...)}
}

type follower struct{ *journal.Cursor }

func (f follower) Next(max int) ([]ObjectChange, bool, error) {
	changed, _, err := f.Cursor.Next(max)
	if err != nil {
		return nil, false, err
	}
	out := make([]ObjectChange, 0, len(changed))
	for _, ch := range changed {
		c := ObjectChange{Seq: ch.Seq, trace: ch.Because()}
		if ch.New == nil {
			c.Key = ch.Old.Key
		} else {
			c.Key = ch.New.Key
			if c.Object, err = journal.Decode[api.Object](ch.New); err != nil {
				return nil, false, err
			}
		}
		out = append(out, c)
	}
	return out, len(changed) >= max, nil
}

// WatchNode wakes on changes to any Node, but decodes only this node's.
func (l *hubFeed) WatchNode(wake func()) NodeWatch {
	w := &nodeWatch{hubFeed: l}
	w.cursor = l.hub.Subscribe(l.hub.Seq(), func() {
		w.woken.Store(true)
		wake()
	}, nodeResource)
	return w
}

type nodeWatch struct {
	*hubFeed
	cursor *journal.Cursor
	woken  atomic.Bool // wake was called; draining the cursor re-arms it
}

func (w *nodeWatch) Close() { w.cursor.Close() }

func (w *nodeWatch) Node() (*corev1.Node, bool, error) {
	const batchSize = 1000
	for w.woken.Swap(false) { // discard the events: the current object is read below
		changed, _, err := w.cursor.Next(batchSize)
		if err != nil { // too far behind: the caller must start a new watch
			return nil, false, fmt.Errorf("watch %s: %w", nodeResource, err)
		}
		if len(changed) >= batchSize {
			w.woken.Store(true) // more events may be waiting
		}
	}
	node, err := journal.Get[*corev1.Node](w.hub, "", w.node)
	return node, node != nil, err
}

type podCursor struct {
	*journal.Cursor
	indexTerm string // the entry in Record.Index of the pods on this node
	nodeKey   api.Key
}

func (c *podCursor) Next(max int) ([]Change, bool, error) {
	changed, _, err := c.Cursor.Next(max)
	if err != nil {
		return nil, false, err
	}
	var out []Change
	for _, ch := range changed {
		r := ch.New
		if r == nil {
			r = ch.Old
		}
		if r.Key.Resource == nodeResource {
			if r.Key == c.nodeKey && (ch.Old == nil || ch.New == nil) { // the node joined or was removed: force a relist
				return nil, false, journal.ErrGone
			}
			continue
		}
		if r.Key.Resource != podResource {
			out = append(out, Change{Source: sourceKey(r.Key), trace: ch.Because()})
			continue
		}
		if !slices.Contains(r.Index, c.indexTerm) {
			continue
		}
		p, err := journal.Decode[*corev1.Pod](r)
		if err != nil {
			return nil, false, err
		}
		out = append(out, Change{Pod: p, Gone: ch.New == nil, trace: ch.Because()})
	}
	return out, len(changed) >= max, nil
}
