package compose

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/troupe-sh/troupe/api/podimage"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// errCannotResolve means that no node has tried to provide an image. The service may run all the same.
var errCannotResolve = errors.New("cannot check for a new image")

// slowQuery is how long a query takes before the command reports that it is waiting.
const slowQuery = 2 * time.Second

// queryImage completes request with a service's pod and credentials, and sends it.
func (u *up) queryImage(ctx context.Context, s convert.Service, request podimage.Request, namespaceIsNew bool) (_ *podimage.Image, err error) {
	template := templateOf(s.Workload)
	if request.Pod, err = json.Marshal(corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}); err != nil {
		return nil, err
	}
	request.Container = template.Spec.Containers[0].Name
	if secret := indexByKey(u.plan.Shared)[u.pullSecretKey()]; secret != nil {
		request.PullSecrets = map[string][]byte{secret.GetName(): decode[corev1.Secret](secret).Data[corev1.DockerConfigJsonKey]}
	}
	namespace := u.namespace
	if namespaceIsNew {
		namespace = standInNamespace
	}
	notice := time.AfterFunc(slowQuery, func() { u.report("%s: waiting for the image %s", s.Name, plannedImage(s)) })
	defer notice.Stop()
	defer output.Await(u.ErrOut, "a node to pull %s", plannedImage(s))()
	switch response, err := u.postImageQuery(ctx, namespace, request); {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("%w: the server needs an upgrade", errCannotResolve)
	case isRefusal(err):
		// An admission policy or webhook may reject only pods without a controller.
		return nil, fmt.Errorf("%w, which needs an upgraded server and permission to create the pod: %w", errCannotResolve, err)
	case err != nil:
		return nil, err
	case response.PullError != "":
		return nil, explainPullError(response.PullError)
	case response.Image == nil:
		return nil, fmt.Errorf("%w: %s", errCannotResolve, response.NoNode)
	default:
		return response.Image, nil
	}
}

func isRefusal(err error) bool {
	return apierrors.IsForbidden(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err)
}

// registryError means that a registry has not provided an image.
type registryError struct{ error }

// explainPullError adds the next step to a node's message. containerd passes on the kernel's errors only as text.
func explainPullError(message string) error {
	if strings.Contains(message, syscall.ENOSPC.Error()) {
		return fmt.Errorf("%s\nthe node's disk is full: %s", message, fullDiskAdvice)
	}
	return registryError{fmt.Errorf("%s\ncheck the name; %s", message, loginAdvice)}
}

func (t *target) postImageQuery(ctx context.Context, namespace string, request podimage.Request) (response podimage.Response, _ error) {
	if t.waitTimeout > 0 {
		// A short --wait-timeout is meant for the containers. Here it would cancel each attempt at a large image.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, max(t.waitTimeout, defaultWaitTimeout))
		defer cancel()
	}
	body, err := json.Marshal(request)
	if err != nil {
		return response, err
	}
	result := t.kube.CoreV1().RESTClient().Post().Namespace(namespace).
		Resource("pods").Name(request.Container+"-"+rand.String(8)).SubResource(podimage.Subresource).
		SetHeader("Content-Type", runtime.ContentTypeJSON).Body(body).Do(ctx)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return response, errors.New(`the pull timed out: run "troupe compose pull", which waits longer`)
	}
	if err := result.Error(); err != nil {
		return response, err
	}
	body, _ = result.Raw() // its error is that of result.Error, with less detail
	err = json.Unmarshal(body, &response)
	return response, err
}
