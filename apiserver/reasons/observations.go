package reasons

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// An observation is a failure that a node measures and that no API object records, such as a full volume or
// failing HTTP requests. This file serves this node's observations, and requests those of other nodes.

const (
	observerTimeout = 2 * time.Second
	// observationTTL bounds the work that clients can cause on a node.
	observationTTL = time.Second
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

// Observations implements [view.Sources].
func (q *inquiry) Observations(node string) (*messages.ObservationList, error) {
	if node == q.deps.Node {
		return q.ListObservations(q.ctx, nil)
	}
	// An unreachable node is reported as such, and would only delay the response.
	if n := view.Get[*corev1.Node](q.view.Public(), view.NodeKey(node)); n == nil || nodecondition.IsUnreachable(n) || q.deps.Agent == nil {
		return nil, nil
	}
	list, err := callAgent(q, node, observationLister.ListObservations, &messages.ListObservations{})
	if status.Code(err) == codes.Unimplemented { // an older agent
		return nil, nil
	}
	q.recordTimeout(view.GapMeasurements, err)
	return list, err
}
