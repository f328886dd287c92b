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

// Pods admits the pods that Troupe's own controllers create, which bypass the REST API, with the same steps as a
// client's create request. refusals[i] holds the error for refused[i].
//
// Pods of one owner come from one template, so the first result is reused for all of them unless a webhook, policy
// or quota could tell them apart.
//
// In a namespace with a quota, only one pod is admitted per call, and the actor retries the others. A recount of
// the quota's usage would miss pods that are admitted but not yet written.
func (c *Chain) Pods(ctx context.Context, changes []command.Change) (admitted, refused []command.Change, refusals []command.Result) {
	state := c.config.Hub.Snapshot()
	admitEach := slices.ContainsFunc(c.plugins, func(m *lazyPlugin) bool { return m.perPod && m.appliesTo("pods", state) })
	var cached struct {
		input  *corev1.Pod
		result *corev1.Pod
		err    error
	}
	quotaCharged := map[string]bool{} // namespaces with a quota in which a pod has been processed
	for _, change := range changes {
		pod, ok := change.Object.(*corev1.Pod)
		if !ok || change.Op != command.Create {
			admitted = append(admitted, change)
			continue
		}
		if quotaCharged[pod.Namespace] {
			continue // neither admitted nor refused, so the controller retries it
		}
		quotaCharged[pod.Namespace] = admitEach && len(state.List("resourcequotas", pod.Namespace)) > 0
		sameTemplate := cached.input != nil && pod.Name == "" && sameOwner(cached.input, pod)
		if admitEach || !sameTemplate {
			cached.input = pod
			cached.result, cached.err = c.admitPod(ctx, pod)
			if !admitEach && cached.err == nil && pod.Name == "" {
				// The registry, the actor that orders all writes, gives each copy its own name and UID.
				cached.result.Name, cached.result.UID = "", ""
			}
		}
		if cached.err != nil {
			refused = append(refused, change)
			refusals = append(refusals, command.Result{Err: cached.err})
			continue
		}
		change.Key = api.KeyOf(cached.result)
		change.Object = cached.result // safe to share: the registry does not modify it
		admitted = append(admitted, change)
	}
	return admitted, refused, refusals
}

func sameOwner(a, b *corev1.Pod) bool {
	ownerA, ownerB := metav1.GetControllerOfNoCopy(a), metav1.GetControllerOfNoCopy(b)
	return ownerA != nil && ownerB != nil && ownerA.UID == ownerB.UID
}

// objectInterfaces gives plugins the scheme for converting objects.
var objectInterfaces = kadmission.NewObjectInterfacesFromScheme(kubescheme.Scheme)

// admitPod returns the pod to store. It follows Kubernetes' create handler: mutating admission,
// name generation, the pod strategy, then validating admission.
func (c *Chain) admitPod(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	internal := &core.Pod{}
	if err := kubescheme.Scheme.Convert(pod.DeepCopy(), internal, nil); err != nil {
		return nil, err
	}
	ctx = request.WithRequestInfo(request.WithNamespace(ctx, pod.Namespace), &request.RequestInfo{
		IsResourceRequest: true, Verb: "create", APIVersion: "v1", Resource: "pods", Namespace: pod.Namespace,
	})
	attributes := func() kadmission.Attributes { // built for each step, because the name may be generated in between
		return kadmission.NewAttributesRecord(internal, nil, corev1.SchemeGroupVersion.WithKind("Pod"), pod.Namespace, internal.Name,
			corev1.SchemeGroupVersion.WithResource("pods"), "", kadmission.Create, &metav1.CreateOptions{}, false, controllerUser(pod))
	}
	if err := c.Admit(ctx, attributes(), objectInterfaces); err != nil {
		return nil, err
	}
	rest.FillObjectMetaSystemFields(internal)
	generated := internal.Name == "" && internal.GenerateName != ""
	if generated {
		internal.Name = podregistry.Strategy.GenerateName(internal.GenerateName)
	}
	err := rest.BeforeCreate(podregistry.Strategy, ctx, internal)
	if err == nil {
		err = c.config.BuiltIn(ctx, attributes())
	}
	if err == nil {
		err = c.Validate(ctx, attributes(), objectInterfaces)
	}
	if err != nil && generated {
		return nil, withoutGeneratedName(err, internal)
	} else if err != nil {
		return nil, err
	}
	out := &corev1.Pod{}
	if err := kubescheme.Scheme.Convert(internal, out, nil); err != nil {
		return nil, err
	}
	kubescheme.Scheme.Default(out)
	out.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("Pod"))
	out.CreationTimestamp = metav1.Time{} // the registry sets it, in whole seconds
	return out, nil
}

// controllerUser returns the user that would create pod in Kubernetes.
func controllerUser(pod *corev1.Pod) user.Info {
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
