// Package feed implements the feed, the watch stream that gives a worker node its
// desired state. A feed carries the node's Node object, the pods bound to the node, and
// the ConfigMaps and Secrets that those pods reference. It also carries what every node
// needs: Services and their endpoints, NetworkPolicies, RuntimeClasses, and the served
// Ingresses with their Secrets.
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

// Feed is the port. Objects that it gives are shared: never change them.
type Feed interface {
	// Pods are those bound to this machine, sorted by key, and the sequence as
	// of which this is so.
	Pods() ([]*corev1.Pod, uint64, error)
	// Watch gives every change of those pods, and of what pods refer to, past
	// from. wake is called as journal.Hub.Subscribe calls it.
	Watch(from uint64, wake func()) Cursor
	// Sources are the ConfigMaps and Secrets that p, a pod of this machine,
	// refers to, as they now stand. A machine reads no others.
	Sources(p *corev1.Pod) (api.Sources, error)
	// Services are those of a namespace, sorted by name.
	Services(namespace string) ([]*corev1.Service, error)
	// All are the objects of resources that every machine may read (services and
	// what belongs to them), sorted by key within each, and the sequence as of
	// which this is so.
	All(resources ...string) ([]api.Object, uint64, error)
	// Follow gives every change of those past from. wake is called as
	// journal.Hub.Subscribe calls it.
	Follow(from uint64, wake func(), resources ...string) Follower
	// WatchNode calls wake when this machine's Node object may have changed, and
	// again only after Node has been called.
	WatchNode(wake func()) NodeWatch
}

// NodeWatch follows the machine's Node object.
type NodeWatch interface {
	// Node is the object as it stands; false if there is none.
	Node() (*corev1.Node, bool, error)
	Close()
}

// Cursor reads changes, each once and in order.
type Cursor interface {
	// Next returns at most max of them; fewer mean that there are no more, and
	// that wake will be called when there are. more says whether to call again.
	// journal.ErrGone: list again.
	Next(max int) (changes []Change, more bool, err error)
	Close()
}

// Change is a pod as it now stands, or stood when it was deleted; or, if Pod is
// nil, the name of a source that is no longer what it was. Not every such name
// is one that a pod of this machine refers to.
type Change struct {
	Pod    *corev1.Pod
	Gone   bool
	Source api.Key
	trace  tracing.Context
}

// Because is the trace that the change is a part of, if it is one of any.
func (c Change) Because() tracing.Context { return c.trace }

// Follower reads changes, each once and in order.
type Follower interface {
	// Next is as Cursor's.
	Next(max int) (changes []ObjectChange, more bool, err error)
	Close()
}

// ObjectChange is an object as it now stands; nil if it was deleted.
type ObjectChange struct {
	Key    api.Key
	Object api.Object
	Seq    uint64
	trace  tracing.Context
}

// Because is as Change's.
func (c ObjectChange) Because() tracing.Context { return c.trace }

// FromHub is the feed of the machine named node, read from the replica that
// the machine itself holds.
func FromHub(hub *journal.Hub, node string) Feed { return &local{hub: hub, node: node} }

// OfMember is FromHub for a machine of a cluster: without a Node object it was
// removed, and no pods are wanted of it.
func OfMember(hub *journal.Hub, node string) Feed { return &local{hub: hub, node: node, member: true} }

type local struct {
	hub    *journal.Hub
	node   string
	member bool
}

const (
	podResource     = "pods"
	nodeResource    = "nodes"
	serviceResource = "services"
)

func (l *local) Pods() ([]*corev1.Pod, uint64, error) {
	s := l.hub.Snapshot()
	if _, there := s.Get(l.own()); l.member && !there {
		return nil, s.Seq(), nil
	}
	records := s.Index(api.OnNode(l.node), podResource)
	pods := make([]*corev1.Pod, 0, len(records))
	for _, r := range records {
		p, err := pod(r)
		if err != nil {
			return nil, 0, err
		}
		pods = append(pods, p)
	}
	return pods, s.Seq(), nil
}

// own is the key of the machine's Node object.
func (l *local) own() api.Key { return api.Key{Resource: nodeResource, Name: l.node} }

func pod(r *journal.Record) (*corev1.Pod, error) {
	o, err := r.Object()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", r.Key, err)
	}
	p, ok := o.(*corev1.Pod)
	if !ok {
		return nil, fmt.Errorf("read %s: unexpected type %T", r.Key, o)
	}
	return p, nil
}

func (l *local) Watch(from uint64, wake func()) Cursor {
	resources := []string{podResource, api.ConfigMaps, api.Secrets}
	if l.member {
		resources = append(resources, nodeResource)
	}
	return &cursor{Cursor: l.hub.Subscribe(from, wake, resources...), term: api.OnNode(l.node), own: l.own()}
}

func (l *local) Sources(p *corev1.Pod) (api.Sources, error) {
	found := api.Sources{ConfigMaps: map[string]*corev1.ConfigMap{}, Secrets: map[string]*corev1.Secret{}}
	s := l.hub.Snapshot()
	for _, key := range podrefs.SourcesOf(p) {
		r, ok := s.Get(key)
		if !ok {
			continue
		}
		o, err := r.Object()
		if err != nil {
			return api.Sources{}, fmt.Errorf("read %s: %w", key, err)
		}
		switch o := o.(type) {
		case *corev1.ConfigMap:
			found.ConfigMaps[key.Name] = o
		case *corev1.Secret:
			found.Secrets[key.Name] = o
		default:
			return api.Sources{}, fmt.Errorf("read %s: unexpected type %T", key, o)
		}
	}
	return found, nil
}

func (l *local) Services(namespace string) ([]*corev1.Service, error) {
	var services []*corev1.Service
	for _, r := range l.hub.List(serviceResource, namespace) {
		o, err := r.Object()
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", r.Key, err)
		}
		s, ok := o.(*corev1.Service)
		if !ok {
			return nil, fmt.Errorf("read %s: unexpected type %T", r.Key, o)
		}
		services = append(services, s)
	}
	return services, nil
}

func (l *local) All(resources ...string) ([]api.Object, uint64, error) {
	s := l.hub.Snapshot()
	var all []api.Object
	for _, resource := range resources {
		for _, r := range s.List(resource, "") {
			o, err := r.Object()
			if err != nil {
				return nil, 0, fmt.Errorf("read %s: %w", r.Key, err)
			}
			all = append(all, o)
		}
	}
	return all, s.Seq(), nil
}

func (l *local) Follow(from uint64, wake func(), resources ...string) Follower {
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
			if c.Object, err = ch.New.Object(); err != nil {
				return nil, false, fmt.Errorf("read %s: %w", c.Key, err)
			}
		}
		out = append(out, c)
	}
	return out, len(changed) >= max, nil
}

// WatchNode is woken by changes of any Node; only this machine's is decoded.
func (l *local) WatchNode(wake func()) NodeWatch {
	w := &nodeWatch{local: l}
	w.cursor = l.hub.Subscribe(l.hub.Seq(), func() {
		w.woken.Store(true)
		wake()
	}, nodeResource)
	return w
}

type nodeWatch struct {
	*local
	cursor *journal.Cursor
	woken  atomic.Bool // the cursor may be read, which arms wake again
}

func (w *nodeWatch) Close() { w.cursor.Close() }

func (w *nodeWatch) Node() (*corev1.Node, bool, error) {
	const most = 1000
	for w.woken.Swap(false) { // what changed does not matter: the present object is read below
		changed, _, err := w.cursor.Next(most)
		if err != nil { // too far behind: begin at the present
			return nil, false, fmt.Errorf("watch %s: %w", nodeResource, err)
		}
		if len(changed) >= most {
			w.woken.Store(true)
		}
	}
	r, ok := w.hub.Get(w.own())
	if !ok {
		return nil, false, nil
	}
	o, err := r.Object()
	if err != nil {
		return nil, false, fmt.Errorf("read %s: %w", r.Key, err)
	}
	n, ok := o.(*corev1.Node)
	if !ok {
		return nil, false, fmt.Errorf("read %s: unexpected type %T", r.Key, o)
	}
	return n, true, nil
}

type cursor struct {
	*journal.Cursor
	term string
	own  api.Key
}

func (c *cursor) Next(max int) ([]Change, bool, error) {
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
			if r.Key == c.own && (ch.Old == nil || ch.New == nil) { // all pods come or go with it
				return nil, false, journal.ErrGone
			}
			continue
		}
		if r.Key.Resource != podResource {
			out = append(out, Change{Source: r.Key, trace: ch.Because()})
			continue
		}
		if !slices.Contains(r.Index, c.term) {
			continue
		}
		p, err := pod(r)
		if err != nil {
			return nil, false, err
		}
		out = append(out, Change{Pod: p, Gone: ch.New == nil, trace: ch.Because()})
	}
	return out, len(changed) >= max, nil
}
