// Package clusternetwork keeps a node and the cluster's ClusterNetwork object in step. A server
// publishes the options that it was started with. Every node saves the object's IPv6 ranges, and
// restarts its agent with them when the leader gives it the turn.
package clusternetwork

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/uuid"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	controller "github.com/troupe-sh/troupe/actors/control/clusternetwork"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/observe"
	"github.com/troupe-sh/troupe/cluster/restarts"
)

const (
	requestTimeout = 5 * time.Second
	retryEvery     = 500 * time.Millisecond
)

// Node synchronizes one node's network options with the ClusterNetwork object.
type Node struct {
	Name    string
	Pods4   netip.Prefix
	Running clusternet.Options // with which the agent was started
	Wanted  clusternet.Options // from its flags; only the IPv6 ranges count
	Server  bool

	Hub    *journal.Hub                // this node's replica of the cluster state
	Verify func(context.Context) error // returns once Hub is current
	Commit func(context.Context, *command.Commit) (*command.Committed, error)
	Save   func(clusternet.Options) error // for the next agent
	Exit   lifecycle.Exit
}

// Run follows the ClusterNetwork object until ctx ends. An error is one that an administrator must
// resolve, such as a node that is too old for IPv6.
func (n Node) Run(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var failure error
	observe.Aspect(ctx, n.Hub, troupev1.ClusterNetworks, api.Object.GetResourceVersion, func(*journal.State) {
		if failure == nil {
			failure = n.sync(ctx)
		}
		if failure != nil {
			stop(failure)
		}
	})
	return failure
}

func (n Node) sync(ctx context.Context) error {
	if err := n.adoptIPv6Ranges(ctx); err != nil {
		return err
	}
	if n.Server {
		return n.publish(ctx)
	}
	if n.Wanted.DualStack() && !n.Running.DualStack() && !n.stored().Spec.Options().DualStack() {
		return fmt.Errorf("the IPv6 ranges of worker node %s have no effect: set them on a server", n.Name)
	}
	return nil
}

// stored returns the ClusterNetwork object, or a new one without a resource version.
func (n Node) stored() *troupev1.ClusterNetwork {
	if network := journal.MustLookup[*troupev1.ClusterNetwork](n.Hub, controller.Key); network != nil {
		return network
	}
	return &troupev1.ClusterNetwork{
		TypeMeta:   metav1.TypeMeta{APIVersion: troupev1.GroupVersion.String(), Kind: "ClusterNetwork"},
		ObjectMeta: metav1.ObjectMeta{Name: controller.Key.Name},
	}
}

// adoptIPv6Ranges saves new IPv6 ranges, and restarts the agent when it is this node's turn.
func (n Node) adoptIPv6Ranges(ctx context.Context) error {
	spec := n.stored().Spec
	next := spec.Options()
	next.CNI = n.Running.CNI
	switch {
	case !next.DualStack() || next == n.Running:
		return nil
	case n.Running.DualStack():
		return fmt.Errorf("the cluster has the IPv6 ranges %s and %s, but this node has %s and %s; a snapshot must be restored on a node that was started with its ranges",
			next.Pods6, next.Services6, n.Running.Pods6, n.Running.Services6)
	}
	if err := next.Validate(n.Pods4); err != nil {
		return fmt.Errorf("cannot turn IPv6 on: %w", err)
	}
	if err := n.Save(next); err != nil {
		return fmt.Errorf("save the cluster's IPv6 ranges: %w", err)
	}
	if slices.Contains(spec.Restarting, n.Name) && n.awaitRestart(ctx) {
		n.Exit(lifecycle.RestartError("IPv6 was turned on; pods keep running"))
	}
	return nil
}

// awaitRestart waits until nothing blocks this node's restart. It returns false if the node loses its turn.
func (n Node) awaitRestart(ctx context.Context) (hasTurn bool) {
	err := n.Hub.Until(ctx, func(state *journal.State) bool {
		status := restarts.Read(state)
		hasTurn = status.WaitsFor(restarts.IPv6, n.Name)
		return !hasTurn || status.Blocker(restarts.IPv6, n.Name) == nil
	}, restarts.Resources...)
	return err == nil && hasTurn
}

// publish writes the server's options to the object. It retries while there is no leader.
func (n Node) publish(ctx context.Context) error {
	for {
		changes, err := n.pendingChanges()
		if len(changes) == 0 && err == nil {
			return nil
		}
		if done, err := n.commitNextChange(ctx); done {
			return err
		}
		if !lifecycle.Sleep(ctx, retryEvery) {
			return nil
		}
	}
}

// commitNextChange waits until the replica is current, and commits the first pending change. done is false
// if the caller must try again: after a transient failure, or because more changes may follow.
func (n Node) commitNextChange(ctx context.Context) (done bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if n.Verify(ctx) != nil {
		return false, nil
	}
	if _, ok := n.Hub.Get(features.Holder); !ok { // no kube-system namespace yet: the cluster is starting for the first time
		return false, nil
	}
	changes, err := n.pendingChanges()
	if err != nil || len(changes) == 0 {
		return true, err
	}
	// One at a time, so that the object is not written unless its features are recorded.
	committed, err := n.Commit(ctx, &command.Commit{ID: uuid.NewString(), Author: command.Author{Actor: "cluster-network"}, Changes: changes[:1]})
	if err != nil || committed.Err != nil {
		return false, nil
	}
	if err := committed.Results[0].Err; err != nil && !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) {
		return true, fmt.Errorf("store the cluster's network options: %w", err)
	}
	return false, nil
}

// pendingChanges returns the writes that are still needed, in their order.
func (n Node) pendingChanges() ([]command.Change, error) {
	stored := n.stored()
	published := stored.Spec.Options()
	// Take the first IPv6 ranges that are set: the running agent's, the object's, or those of the flags.
	want := n.Running
	for _, other := range []clusternet.Options{published, n.Wanted} {
		if !want.DualStack() {
			want.Pods6, want.Services6 = other.Pods6, other.Services6
		}
	}
	if want == published {
		return nil, nil
	}
	if err := want.Validate(n.Pods4); err != nil {
		return nil, fmt.Errorf("cannot turn IPv6 on: %w", err)
	}
	var changes []command.Change
	for _, gate := range requiredFeatures(want) {
		enable, err := features.Enable(n.Hub.Snapshot(), gate)
		if err != nil {
			return nil, err
		}
		changes = append(changes, enable...)
	}
	updated := stored.DeepCopyObject().(*troupev1.ClusterNetwork)
	updated.Spec.SetOptions(want)
	if stored.ResourceVersion == "" {
		return append(changes, command.Change{Op: command.Create, Key: controller.Key, Object: updated}), nil
	}
	return append(changes, command.Replace(stored, updated)), nil
}

func requiredFeatures(o clusternet.Options) (all []features.Feature) {
	if o.DualStack() {
		all = append(all, features.DualStack)
	}
	if o.CNI {
		all = append(all, features.PodNetworkCNI)
	}
	return all
}
