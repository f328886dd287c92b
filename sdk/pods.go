package sdk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/messages"
)

// RestartOptions selects what [Client.RestartPod] restarts.
type RestartOptions struct {
	// Container names one container, sidecar or init container. By default, all restart that have
	// started or failed to start, and have not finished.
	Container string
	// UID, if set, makes the call fail with [ErrConflict] if another pod has taken the name.
	UID types.UID
}

// PodRestart is a restart that the cluster has accepted.
type PodRestart struct {
	client    *Client
	namespace string
	name      string
	record    podrestart.Record
}

// RestartPod restarts a pod's containers in place, with their hooks and grace period, and ends a
// back-off. It returns once the request is stored. The user must be allowed to delete the pod, also
// by admission. PodDisruptionBudgets do not apply.
//
// The error is [ErrConflict] if there is nothing to restart, as in a pod that has finished.
func (c *Client) RestartPod(ctx context.Context, namespace, name string, options RestartOptions) (*PodRestart, error) {
	pods := For[*corev1.Pod](c).Namespace(namespace)
	body, err := json.Marshal(podrestart.Options(options))
	if err != nil {
		return nil, err
	}
	m, err := writeIdempotently(ctx, c, pods.describeCall("restart", name), [][]byte{body},
		func(ctx context.Context, id string, _ bool, callOptions ...grpc.CallOption) (*messages.Object, error) {
			return c.objects.CreateObject(ctx, &messages.CreateObject{Place: pods.objectRef(name, podrestart.Subresource), Object: body, Id: id}, callOptions...)
		})
	if lacksRestart(err) {
		return nil, classifiedf(errors.ErrUnsupported, "the agent at %s does not support restarting pods in place: upgrade Troupe there first", c.target)
	}
	if err != nil {
		return nil, err
	}
	warn(ctx, m.Warnings)
	restart := &PodRestart{client: c, namespace: namespace, name: name}
	if err := json.Unmarshal(m.Object, &restart.record); err != nil {
		return nil, fmt.Errorf("decode a restart from the agent: %w", err)
	}
	return restart, nil
}

// lacksRestart reports whether err is from a server without pods/restart. Only such a server names the
// subresource when it refuses a request, and no field of its Status does.
func lacksRestart(err error) bool {
	refused := errors.Is(err, ErrNotFound) || errors.Is(err, ErrForbidden)
	return refused && strings.Contains(err.Error(), "pods/"+podrestart.Subresource)
}

// Containers returns the names of the containers that restart.
func (r *PodRestart) Containers() []string { return r.record.Selected() }

// Wait returns the pod once the containers have started again, which does not mean that they are ready.
// It returns [ErrConflict] if the pod is deleted or a container finishes first. Timeouts and permissions
// are as for [Objects.Wait]. A timeout does not cancel the restart.
func (r *PodRestart) Wait(ctx context.Context) (*corev1.Pod, error) {
	pods := For[*corev1.Pod](r.client).Namespace(r.namespace)
	return pods.waitFor(ctx, r.name, func(pod *corev1.Pod, exists bool) (string, error) {
		if !exists {
			return "", classifiedf(ErrConflict, "pod %s was deleted during its restart", r.name)
		}
		obstacle, err := r.record.Progress(pod)
		if err != nil {
			return "", classifiedf(ErrConflict, "restart pod %s: %w", r.name, err)
		}
		return obstacle, nil
	})
}

// EvictPod deletes a pod, unless that would violate a PodDisruptionBudget. The error is then
// [ErrTooManyRequests], and the call can be repeated later. The user must be able to create
// pods/eviction. Use [Objects.WaitDeleted] to wait until the pod is gone.
func (c *Client) EvictPod(ctx context.Context, namespace, name string, options metav1.DeleteOptions) error {
	eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, DeleteOptions: &options}
	_, err := For[*policyv1.Eviction](c).Create(ctx, eviction, metav1.CreateOptions{})
	return err
}

// createEviction sends an encoded Eviction to the subresource of its pod. Evictions have no collection.
func (c *Client) createEviction(ctx context.Context, namespace, name string, eviction, options []byte) error {
	pods := For[*corev1.Pod](c).Namespace(namespace)
	m, err := writeIdempotently(ctx, c, pods.describeCall("evict", name), [][]byte{eviction, options},
		func(ctx context.Context, id string, again bool, callOptions ...grpc.CallOption) (*messages.Object, error) {
			m, err := c.objects.CreateObject(ctx, &messages.CreateObject{Place: pods.objectRef(name, "eviction"), Object: eviction, Options: options, Id: id}, callOptions...)
			if again && errors.Is(c.translateError(ctx, err), ErrNotFound) {
				return &messages.Object{}, nil // assume that an earlier attempt evicted it
			}
			return m, err
		})
	warn(ctx, m.GetWarnings())
	return err
}
