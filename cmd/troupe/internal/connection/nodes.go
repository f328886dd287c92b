package connection

import (
	"context"
	"fmt"
	"io"
	"sync"

	"golang.org/x/sync/errgroup"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	authorizationclient "k8s.io/client-go/kubernetes/typed/authorization/v1"

	"github.com/troupe-sh/troupe/sdk"
)

const maxConcurrentNodes = 32

// FromAllNodes runs query concurrently for every node and concatenates the results. A node that fails
// causes only a warning, in which what names the requested data.
func FromAllNodes[M any](ctx context.Context, c *sdk.Client, warn io.Writer, what string, query func(c *sdk.Client, node string) ([]M, error)) (all []M, err error) {
	// Version 0 reads the server's own replica, which works without a leader.
	nodes, err := sdk.For[*corev1.Node](c).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxConcurrentNodes)
	for _, n := range nodes.Items {
		group.Go(func() error {
			found, err := query(c.On(n.Name), n.Name)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				fmt.Fprintf(warn, "Node %s did not report %s: %v\n", n.Name, what, err)
			}
			all = append(all, found...)
			return nil
		})
	}
	_ = group.Wait() // the goroutines return no errors
	return all, ctx.Err()
}

// Restricted reports whether the user is not a cluster administrator. Such a user cannot query the
// nodes' agents, so trace, top and volume ls request only what RBAC authorizes per object.
func (a *Agent) Restricted(ctx context.Context) (bool, error) {
	config, err := a.ToRESTConfig()
	if err != nil {
		return false, err
	}
	client, err := authorizationclient.NewForConfig(config)
	if err != nil {
		return false, err
	}
	review, err := client.SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
		Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: "*", Group: "*", Resource: "*"}},
	}, metav1.CreateOptions{})
	if err != nil {
		return false, err
	}
	return !review.Status.Allowed, nil
}
