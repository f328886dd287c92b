package agent

import (
	"context"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/loopback"
)

const (
	logTailLines   = 10
	logTailBytes   = 256 << 10
	logTailTimeout = 5 * time.Second
	evictTimeout   = 30 * time.Second
)

// podSubresources gives the control tree of one leadership term the pod operations that only the
// API server implements.
type podSubresources struct {
	agent *Agent
	term  journal.Epoch
}

// addTo returns d with these operations, unless a test has supplied its own.
func (p podSubresources) addTo(d actors.ControlDeps) actors.ControlDeps {
	if d.Logs == nil {
		d.Logs = p.logTail
	}
	if d.Evict == nil {
		d.Evict = p.evict
	}
	return d
}

// pods returns a client that appears as the named controller in audit logs and in the history.
func (p podSubresources) pods(ctx context.Context, controller, namespace string) (corev1client.PodInterface, error) {
	who := &user.DefaultInfo{Name: "system:troupe:" + controller, Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}
	handler := p.agent.termHandler(ctx, p.term.String())
	client, err := corev1client.NewForConfig(loopback.Config(func() http.Handler { return handler }, who, controller))
	if err != nil {
		return nil, err
	}
	return client.Pods(namespace), nil
}

// logTail returns the last lines of a container's log.
func (p podSubresources) logTail(ctx context.Context, pod api.Key, container string, previous bool) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, logTailTimeout)
	defer cancel()
	pods, err := p.pods(ctx, "rollout-controller", pod.Namespace)
	if err != nil {
		return "", err
	}
	options := &corev1.PodLogOptions{Container: container, Previous: previous, TailLines: new(int64(logTailLines)), LimitBytes: new(int64(logTailBytes))}
	text, err := pods.GetLogs(pod.Name, options).DoRaw(ctx)
	if err != nil {
		return "", err
	}
	return string(text), nil
}

// evict deletes a pod through the Eviction API, which enforces PodDisruptionBudgets.
func (p podSubresources) evict(ctx context.Context, pod *corev1.Pod) error {
	ctx, cancel := context.WithTimeout(ctx, evictTimeout)
	defer cancel()
	pods, err := p.pods(ctx, "rebalancer", pod.Namespace)
	if err != nil {
		return err
	}
	return pods.EvictV1(ctx, &policyv1.Eviction{
		ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
		DeleteOptions: &metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(pod.UID))},
	})
}
