package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	maxConcurrentNodes = 32

	slowNode    = 2 * time.Second  // after this time, a node is reported, or skipped if it is unreachable
	nodeTimeout = 20 * time.Second // without a leader, a node that is down stays Ready
)

var (
	errUnreachable = errors.New("the node is unreachable")
	errNodeTimeout = fmt.Errorf("no response within %s", nodeTimeout)
)

// nodeQuery requests data from node, to which c forwards its calls.
type nodeQuery[M any] func(ctx context.Context, c *sdk.Client, node string) ([]M, error)

// listNodeNames reads the server's own replica, which works without a leader.
func listNodeNames(ctx context.Context, c *sdk.Client) (names []string, err error) {
	nodes, err := sdk.For[*corev1.Node](c).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil, err
	}
	for _, n := range nodes.Items {
		names = append(names, n.Name)
	}
	return names, nil
}

// fromAllNodes is [fromNodes] for every node.
func fromAllNodes[M any](ctx context.Context, c *sdk.Client, warn io.Writer, what string, query nodeQuery[M]) ([]M, error) {
	nodes, err := listNodeNames(ctx, c)
	if err != nil {
		return nil, err
	}
	return fromNodes(ctx, c, warn, what, nodes, query)
}

// fromNodes runs query concurrently for each node and concatenates the results. A node that fails or is too slow causes
// only a warning, in which what names the requested data.
func fromNodes[M any](ctx context.Context, c *sdk.Client, warn io.Writer, what string, nodes []string, query nodeQuery[M]) ([]M, error) {
	var mu sync.Mutex
	report := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(warn, format, args...)
	}
	results := make([][]M, len(nodes))
	var group errgroup.Group
	group.SetLimit(maxConcurrentNodes)
	for i, node := range nodes {
		whenSlow := func(ctx context.Context) error {
			if n, err := sdk.For[*corev1.Node](c).Get(ctx, node, metav1.GetOptions{ResourceVersion: "0"}); err == nil && nodecondition.IsUnreachable(n) {
				return errUnreachable
			}
			if ctx.Err() == nil {
				report("Waiting for node %s to report %s...\n", node, what)
			}
			return nil
		}
		group.Go(func() (err error) {
			if results[i], err = awaitNode(ctx, func(ctx context.Context) ([]M, error) { return query(ctx, c.On(node), node) }, whenSlow); err != nil {
				report("Node %s did not report %s: %v\n", node, what, err)
			}
			return nil
		})
	}
	_ = group.Wait() // the goroutines return no errors
	return slices.Concat(results...), ctx.Err()
}

// awaitNode runs query for at most nodeTimeout. After slowNode it calls whenSlow, whose error cancels the query.
func awaitNode[T any](ctx context.Context, query func(context.Context) (T, error), whenSlow func(context.Context) error) (T, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer time.AfterFunc(nodeTimeout, func() { cancel(errNodeTimeout) }).Stop()
	var watcher sync.WaitGroup
	watcher.Go(func() {
		select {
		case <-ctx.Done():
		case <-time.After(slowNode):
			if err := whenSlow(ctx); err != nil {
				cancel(err)
			}
		}
	})
	result, err := query(ctx)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	cancel(nil)
	watcher.Wait()
	return result, err
}
