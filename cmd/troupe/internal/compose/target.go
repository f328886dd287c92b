package compose

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/inspect"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// target is one project in one namespace of a cluster.
type target struct {
	*options
	client      *sdk.Client
	kube        kubernetes.Interface
	dynamic     dynamic.Interface
	projectName string
	namespace   string
	selector    labels.Set    // of the project's objects and pods
	waitTimeout time.Duration // of each wait; 0: none

	// The namespace's objects when the command began, and those of them that belong to the project.
	existing map[key]*object
	owned    []*object
}

// connect opens the clients and reads the project's namespace. The caller closes target.client.
func (o *options) connect(ctx context.Context, projectName string, waitTimeout time.Duration) (*target, error) {
	t := &target{options: o, projectName: projectName, waitTimeout: waitTimeout}
	t.namespace, _ = o.namespaceOf(projectName)
	config, err := o.agent.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	if t.selector, err = labels.ConvertSelectorToLabelsMap(convert.Selector(projectName)); err != nil {
		return nil, err
	}
	if t.kube, err = kubernetes.NewForConfig(config); err != nil {
		return nil, err
	}
	if t.dynamic, err = dynamic.NewForConfig(config); err != nil {
		return nil, err
	}
	if t.client, err = o.agent.Client(); err != nil {
		return nil, err
	}
	if err := t.readNamespace(ctx); err != nil {
		return nil, errors.Join(err, t.client.Close())
	}
	return t, nil
}

func (t *target) readNamespace(ctx context.Context) error {
	var all []*object
	for _, kind := range slices.Sorted(maps.Keys(resources)) {
		list, err := t.objects(kind).List(ctx, metav1.ListOptions{})
		if apierrors.IsForbidden(err) {
			return fmt.Errorf("%w: select a namespace that you can edit with --namespace; on a worker node, use --kubeconfig", err)
		} else if err != nil {
			return err
		}
		for i := range list.Items {
			all = append(all, &list.Items[i])
		}
	}
	t.existing, t.owned = indexByKey(all), filter(all, t.owns)
	return nil
}

func (t *target) objects(kind string) dynamic.ResourceInterface {
	return t.dynamic.Resource(resources[kind]).Namespace(t.namespace)
}

func (t *target) hasProjectLabels(o metav1.Object) bool {
	return o.GetNamespace() == t.namespace && t.selector.AsSelector().Matches(labels.Set(o.GetLabels()))
}

// owns reports whether the project created o. Controllers can copy the labels to their own objects.
func (t *target) owns(o *object) bool {
	return t.hasProjectLabels(o) && metav1.GetControllerOf(o) == nil
}

// selectorOf selects the pods and ReplicaSets of a workload.
func (t *target) selectorOf(workload *object) metav1.ListOptions {
	return metav1.ListOptions{LabelSelector: labels.Merge(t.selector, labels.Set{convert.ServiceLabel: workload.GetName()}).String()}
}

// why returns nil if the cluster has no explanation at the moment.
func (t *target) why(ctx context.Context, o *object) *messages.Reason {
	reason, _ := t.client.Why(ctx, resources[o.GetKind()].GroupResource().String(), t.namespace, o.GetName())
	return reason
}

// withCause appends the explanation of "troupe why" to err.
func withCause(err error, reason *messages.Reason) error {
	if reason == nil {
		return err
	}
	return fmt.Errorf("%w\n%s", err, strings.TrimSpace(inspect.FormatReason(reason)))
}

const pollInterval = 250 * time.Millisecond

var errTimeout = errors.New("timed out")

// poll calls check until it is done, and returns its error. An error before that, as during an election, is
// retried unless it is a refusal. A timeout of 0 means none.
func poll(ctx context.Context, timeout time.Duration, check func(context.Context) (done bool, err error)) error {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w after %s", errTimeout, timeout))
		defer cancel()
	}
	var lastErr error
	for {
		done, err := check(ctx)
		if done || apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) {
			return err
		}
		if ctx.Err() == nil {
			lastErr = err
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), lastErr)
		case <-time.After(pollInterval):
		}
	}
}

// concurrently calls f for all items at once, and joins the errors in the items' order.
func concurrently[T any](items []T, f func(T) error) error {
	errs := make([]error, len(items))
	var group sync.WaitGroup
	for i, item := range items {
		group.Go(func() { errs[i] = f(item) })
	}
	group.Wait()
	return errors.Join(errs...)
}
