package admission

import (
	"context"
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core"
	podregistry "k8s.io/kubernetes/pkg/registry/core/pod"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

// Pods admits the pods that an actor creates, with the same steps as a client's create request. Pods of one owner
// come from one template, so the first result is reused for all of them unless a webhook, policy or quota could
// tell them apart.
//
// In a namespace with a quota, only one pod is admitted per call, and the actor retries the others. A recount of
// the quota's usage would miss pods that are admitted but not yet written.
func (c *Chain) Pods(ctx context.Context, changes []command.Change) (may, refused []command.Change, why []command.Result) {
	now := c.config.Hub.Snapshot()
	each := slices.ContainsFunc(c.members, func(m *member) bool { return m.perPod && m.concerns("pods", now) })
	var first struct {
		like *corev1.Pod
		is   *corev1.Pod
		err  error
	}
	counted := map[string]bool{} // namespaces with a quota in which a pod has been processed
	for _, change := range changes {
		pod, ok := change.Object.(*corev1.Pod)
		if !ok || change.Op != command.Create {
			may = append(may, change)
			continue
		}
		if counted[pod.Namespace] {
			continue
		}
		counted[pod.Namespace] = each && len(now.List("resourcequotas", pod.Namespace)) > 0
		if each || first.like == nil || pod.Name != "" || !sameOwner(first.like, pod) {
			first.like = pod
			first.is, first.err = c.pod(ctx, pod)
			if !each && first.err == nil && pod.Name == "" { // the registry gives each copy its identity
				first.is.Name, first.is.UID = "", ""
			}
		}
		if first.err != nil {
			refused, why = append(refused, change), append(why, command.Result{Err: first.err})
			continue
		}
		change.Key, change.Object = api.KeyOf(first.is), first.is // safe to share: the registry does not modify it
		may = append(may, change)
	}
	return may, refused, why
}

func sameOwner(a, b *corev1.Pod) bool {
	of, is := metav1.GetControllerOfNoCopy(a), metav1.GetControllerOfNoCopy(b)
	return of != nil && is != nil && of.UID == is.UID
}

// objects gives plugins the scheme for converting objects.
var objects = kadmission.NewObjectInterfacesFromScheme(kubescheme.Scheme)

// pod returns the pod to store. It follows Kubernetes' create handler: mutating admission,
// name generation, the pod strategy, then validating admission.
func (c *Chain) pod(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	in := &core.Pod{}
	if err := kubescheme.Scheme.Convert(pod.DeepCopy(), in, nil); err != nil {
		return nil, err
	}
	ctx = request.WithRequestInfo(request.WithNamespace(ctx, pod.Namespace), &request.RequestInfo{
		IsResourceRequest: true, Verb: "create", APIVersion: "v1", Resource: "pods", Namespace: pod.Namespace,
	})
	attributes := func() kadmission.Attributes {
		return kadmission.NewAttributesRecord(in, nil, corev1.SchemeGroupVersion.WithKind("Pod"), pod.Namespace, in.Name,
			corev1.SchemeGroupVersion.WithResource("pods"), "", kadmission.Create, &metav1.CreateOptions{}, false, controllerOf(pod))
	}
	if err := c.Admit(ctx, attributes(), objects); err != nil {
		return nil, err
	}
	rest.FillObjectMetaSystemFields(in)
	generated := in.Name == "" && in.GenerateName != ""
	if generated {
		in.Name = podregistry.Strategy.GenerateName(in.GenerateName)
	}
	err := rest.BeforeCreate(podregistry.Strategy, ctx, in)
	if err == nil {
		err = c.config.BuiltIn(ctx, attributes())
	}
	if err == nil {
		err = c.Validate(ctx, attributes(), objects)
	}
	if err != nil && generated {
		return nil, withoutGeneratedName(err, in)
	} else if err != nil {
		return nil, err
	}
	out := &corev1.Pod{}
	if err := kubescheme.Scheme.Convert(in, out, nil); err != nil {
		return nil, err
	}
	kubescheme.Scheme.Default(out)
	out.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("Pod"))
	out.CreationTimestamp = metav1.Time{} // the registry sets it, in whole seconds
	return out, nil
}

// controllerOf returns the user that would create pod in Kubernetes.
func controllerOf(pod *corev1.Pod) user.Info {
	account := "replicaset-controller"
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == "ReplicationController" {
		account = "replication-controller"
	}
	return &user.DefaultInfo{
		Name:   serviceaccount.MakeUsername(metav1.NamespaceSystem, account),
		Groups: append(serviceaccount.MakeGroupNames(metav1.NamespaceSystem), user.AllAuthenticated),
	}
}

// withoutGeneratedName replaces pod's random name in err with its generateName. A controller
// writes its status and an event whenever the message changes, so retries must get the same one.
func withoutGeneratedName(err error, pod *core.Pod) error {
	var refusal apierrors.APIStatus
	if !errors.As(err, &refusal) {
		return err
	}
	status := refusal.Status()
	status.Message = strings.ReplaceAll(status.Message, pod.Name, pod.GenerateName)
	return &apierrors.StatusError{ErrStatus: status}
}
