package connection

import (
	"context"
	"fmt"
	"io"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/sdk"
)

const nodesAtOnce = 32 // that are asked

// FromAllNodes is what the agents of all nodes answer. Who does not answer is told of, and
// does not hide the others.
func FromAllNodes[M any](ctx context.Context, c *sdk.Client, warn io.Writer, what string, ask func(c *sdk.Client, node string) ([]M, error)) (all []M, err error) {
	nodes, err := sdk.For[*corev1.Node](c).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var asking errgroup.Group
	asking.SetLimit(nodesAtOnce)
	for _, n := range nodes.Items {
		asking.Go(func() error {
			found, err := ask(c.On(n.Name), n.Name)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				fmt.Fprintf(warn, "Node %s did not report %s: %v\n", n.Name, what, err)
			}
			all = append(all, found...)
			return nil
		})
	}
	_ = asking.Wait() // none fails
	return all, ctx.Err()
}
