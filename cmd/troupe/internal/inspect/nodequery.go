package inspect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	slowNode    = 2 * time.Second  // after this time, a node is reported, or skipped if it is unreachable
	nodeTimeout = 20 * time.Second // without a leader, a node that is down stays Ready
)

var (
	errUnreachable = errors.New("the node is unreachable")
	errNodeTimeout = fmt.Errorf("no response within %s", nodeTimeout)
)

// fromAllNodes is [connection.FromAllNodes] with a limit on the wait for each node.
func fromAllNodes[M any](ctx context.Context, c *sdk.Client, warn io.Writer, what string, query func(ctx context.Context, c *sdk.Client, node string) ([]M, error)) ([]M, error) {
	warn = &lockedWriter{w: warn}
	return connection.FromAllNodes(ctx, c, warn, what, func(c *sdk.Client, node string) ([]M, error) {
		return awaitNode(ctx, func(ctx context.Context) ([]M, error) { return query(ctx, c, node) }, func(ctx context.Context) error {
			// Version 0 reads the server's own replica, which works without a leader.
			if n, err := sdk.For[*corev1.Node](c).Get(ctx, node, metav1.GetOptions{ResourceVersion: "0"}); err == nil && nodecondition.IsUnreachable(n) {
				return errUnreachable
			}
			if ctx.Err() == nil {
				fmt.Fprintf(warn, "Waiting for node %s to report %s...\n", node, what)
			}
			return nil
		})
	})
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

type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

// Write implements [io.Writer].
func (l *lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}
