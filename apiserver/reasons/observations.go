package reasons

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/messages"
)

// An observation is a failure that a node measures and that no API object records, such as a full volume or
// failing HTTP requests. This file serves this node's observations, and collects those of other nodes for "troupe
// why".

const (
	observerTimeout = 2 * time.Second
	// observationTTL bounds the work that clients can cause on a node.
	observationTTL     = time.Second
	maxConcurrentNodes = 64
)

// Observer returns the failures that this node measures now. It runs only on request, must return
// when ctx ends, and can return observations together with an error.
type Observer func(ctx context.Context) ([]*messages.Observation, error)

// observationLister is an [Agent] that can list its observations.
type observationLister interface {
	ListObservations(context.Context, *messages.ListObservations, ...grpc.CallOption) (*messages.ObservationList, error)
}

type observationCache struct {
	mu   sync.Mutex
	at   time.Time
	list *messages.ObservationList
}

// ListObservations implements [messages.WhyServer]. The caller must not modify the result.
func (s *Server) ListObservations(context.Context, *messages.ListObservations) (*messages.ObservationList, error) {
	if s.deps.Observers == nil {
		return &messages.ObservationList{}, nil
	}
	c := &s.observations
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.list == nil || time.Since(c.at) >= observationTTL {
		c.list = observe(s.deps.Observers())
		c.at = time.Now()
	}
	return c.list, nil
}

// observe runs the observers concurrently. Several callers share the result, so none of them can cancel it.
func observe(observers []Observer) *messages.ObservationList {
	ctx, cancel := context.WithTimeout(context.Background(), observerTimeout)
	defer cancel()
	list := &messages.ObservationList{}
	var mu sync.Mutex
	var running sync.WaitGroup
	for _, observer := range observers {
		running.Go(func() {
			found, err := callObserver(ctx, observer)
			mu.Lock()
			defer mu.Unlock()
			list.Observations = append(list.Observations, found...)
			if err != nil {
				list.Incomplete = true
			}
		})
	}
	running.Wait()
	slices.SortStableFunc(list.Observations, func(a, b *messages.Observation) int { return cmp.Compare(a.Reason.GetName(), b.Reason.GetName()) })
	return list
}

// callObserver keeps a bug in a diagnosis from ending the agent.
func callObserver(ctx context.Context, observer Observer) (_ []*messages.Observation, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
			klog.ErrorS(err, "an observer failed", "stack", string(debug.Stack()))
		}
	}()
	return observer(ctx)
}

// nodeObservations are the observations of one node, by object.
type nodeObservations struct {
	byObject   map[api.Key][]*messages.Observation
	incomplete bool
}

// observationsOn queries a node, once for each inquiry.
func (q *inquiry) observationsOn(ctx context.Context, node string) nodeObservations {
	if query, ok := q.observations.Load(node); ok {
		return query.(func() nodeObservations)()
	}
	query, _ := q.observations.LoadOrStore(node, sync.OnceValue(func() nodeObservations {
		list, err := q.listObservations(ctx, node)
		failed := err != nil && status.Code(err) != codes.Unimplemented // an older agent lacks the call
		n := nodeObservations{byObject: map[api.Key][]*messages.Observation{}, incomplete: list.GetIncomplete() || failed}
		for _, o := range list.GetObservations() {
			if o.Reason != nil {
				key := api.Key{Resource: o.Resource, Namespace: o.Namespace, Name: o.Name}
				n.byObject[key] = append(n.byObject[key], o)
			}
		}
		return n
	}))
	return query.(func() nodeObservations)()
}

func (q *inquiry) listObservations(ctx context.Context, node string) (*messages.ObservationList, error) {
	if node == q.deps.Node {
		return q.server.ListObservations(ctx, nil)
	}
	// An unreachable node is reported as such, and would only delay the response.
	if n, ok := q.object(api.Key{Resource: "nodes", Name: node}).(*corev1.Node); !ok || nodecondition.IsUnreachable(n) || q.deps.Agent == nil {
		return nil, nil
	}
	agent, err := q.connect(node)
	lister, ok := agent.(observationLister)
	if !ok { // connecting failed, or the agent cannot list observations, which is no error
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	return lister.ListObservations(ctx, &messages.ListObservations{})
}

// observationsOnAll queries nodes concurrently.
func (q *inquiry) observationsOnAll(ctx context.Context, nodes []string) []nodeObservations {
	all := make([]nodeObservations, len(nodes))
	var queries errgroup.Group
	queries.SetLimit(maxConcurrentNodes)
	for _, node := range nodes {
		if _, begun := q.observations.Load(node); !begun {
			queries.Go(func() error { q.observationsOn(ctx, node); return nil }) // caches the result for the loop below
		}
	}
	_ = queries.Wait() // none returns an error
	for i, node := range nodes {
		all[i] = q.observationsOn(ctx, node)
	}
	return all
}

func (q *inquiry) nodeNames() (names []string) {
	for _, record := range q.list("nodes", "") {
		names = append(names, record.Key.Name)
	}
	return names
}

// serverNames returns this node and the control plane nodes. This node can appear twice.
func (q *inquiry) serverNames() []string {
	const label = "node-role.kubernetes.io/control-plane"
	names := []string{q.deps.Node}
	for _, record := range q.list("nodes", "") {
		if record.Mentions(label) {
			names = append(names, record.Key.Name)
		}
	}
	return names
}

// observingNodes returns the nodes whose observations of an object count.
func (q *inquiry) observingNodes(key api.Key) []string {
	switch {
	case key.Resource == "nodes":
		return []string{key.Name}
	case slices.Contains(webhookResources, key.Resource):
		return q.nodeNames()
	case key.Resource == "pods":
		if p, ok := q.object(key).(*corev1.Pod); ok && p.Spec.NodeName != "" {
			// The servers see the pod's API requests.
			nodes := append([]string{p.Spec.NodeName}, q.servers()...)
			slices.Sort(nodes)
			return slices.Compact(nodes)
		}
	case key == problem.Cluster, key.Resource == api.Claims, key.Resource == "ingresses.networking.k8s.io", gatewayapi.HasStatus(key.Resource):
		return q.nodeNames()
	}
	return nil
}

// observedFailures returns the failures of an object that nodes measure. Of those with the same code, it keeps a few.
func (q *inquiry) observedFailures(ctx context.Context, key api.Key) (causes []*messages.Reason) {
	nodes := q.observingNodes(key)
	object := q.object(key)
	perCode := map[string]int{}
	for i, n := range q.observationsOnAll(ctx, nodes) {
		for _, o := range n.byObject[key] {
			otherUID := o.Uid != "" && object != nil && o.Uid != string(object.GetUID())
			if otherUID || perCode[o.Reason.Code] == reconcile.Named {
				continue
			}
			if slices.ContainsFunc(causes, func(c *messages.Reason) bool {
				return c.Name == o.Reason.Name && c.Text == o.Reason.Text && c.Severity >= o.Reason.Severity
			}) {
				continue
			}
			if o.Reason.Code == "VolumeEmpty" && !q.hasReadyWriter(key, nodes[i]) {
				continue
			}
			perCode[o.Reason.Code]++
			cause := proto.CloneOf(o.Reason)
			setDefaultNode(cause, nodes[i])
			causes = append(causes, cause)
		}
	}
	return causes
}

// hasReadyWriter reports whether a pod, or a pod that mounts a PVC on node, is ready. Otherwise an empty volume is to be expected.
func (q *inquiry) hasReadyWriter(key api.Key, node string) bool {
	if p, ok := q.object(key).(*corev1.Pod); ok {
		return containersReady(p)
	}
	return slices.ContainsFunc(reconcile.NonTerminalPods(q.snapshot, api.OnNode(node)), func(p *corev1.Pod) bool { return containersReady(p) && slices.Contains(api.ClaimsOf(p), key) })
}

// observedObjects returns the objects of which any node measures a failure.
func (q *inquiry) observedObjects(ctx context.Context) map[api.Key]bool {
	keys := map[api.Key]bool{}
	for _, n := range q.observationsOnAll(ctx, q.nodeNames()) {
		for key := range n.byObject {
			keys[key] = true
		}
	}
	return keys
}

// countUnobserved counts the nodes that did not deliver all of their measurements.
func (q *inquiry) countUnobserved(ctx context.Context, nodes []string) int {
	count := 0
	for _, n := range q.observationsOnAll(ctx, nodes) {
		if n.incomplete {
			count++
		}
	}
	return count
}

func (q *inquiry) fullyObserved(ctx context.Context, key api.Key) bool {
	return q.countUnobserved(ctx, q.observingNodes(key)) == 0
}
