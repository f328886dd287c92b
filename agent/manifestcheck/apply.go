package manifestcheck

import (
	"cmp"
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/checkreport"
)

// applier sends objects to a cluster, one at a time, and records the responses in their items.
type applier struct {
	cluster   *cluster
	client    dynamic.Interface
	discovery discovery.DiscoveryInterface
	mapper    meta.RESTMapper
	namespace string // the default

	skipUnknown, serverSide bool // see [checkreport.Request]

	warnings          []string           // of the current request
	sources           map[api.Key]string // where in the input each applied object was defined
	assumedNamespaces []string           // the namespaces that were created although the input lacks them
}

func newApplier(c *cluster, r checkreport.Request) (a *applier, err error) {
	a = &applier{cluster: c, namespace: cmp.Or(r.Namespace, metav1.NamespaceDefault), skipUnknown: r.SkipUnknown, serverSide: r.ServerSide, sources: map[api.Key]string{}}
	config := rest.CopyConfig(c.client)
	config.WarningHandlerWithContext = a
	if a.client, err = dynamic.NewForConfig(config); err != nil {
		return nil, err
	}
	a.discovery, err = discovery.NewDiscoveryClientForConfig(c.client)
	return a, err
}

// HandleWarningHeaderWithContext implements [rest.WarningHandlerWithContext].
func (a *applier) HandleWarningHeaderWithContext(_ context.Context, _ int, _, text string) {
	if !slices.Contains(a.warnings, text) {
		a.warnings = append(a.warnings, text)
	}
}

// applyAll applies objects, which are sorted by compareOrder.
func (a *applier) applyAll(ctx context.Context, objects []*object) error {
	if err := errors.Join(a.cluster.createDefaults(ctx), a.cluster.allocateAddresses(ctx), a.discover()); err != nil {
		return err
	}
	// Namespaces and CRDs come first, because the other objects need them.
	afterCRDs := slices.IndexFunc(objects, func(o *object) bool { return o.phase() > definitions })
	if afterCRDs < 0 {
		afterCRDs = len(objects)
	}
	for _, o := range objects[:afterCRDs] {
		a.apply(ctx, o)
	}
	if err := a.awaitDefinitions(ctx, objects[:afterCRDs]); err != nil {
		return err
	}
	a.createNamespaces(ctx, objects[afterCRDs:])
	if err := a.cluster.createDefaults(ctx); err != nil {
		return err
	}
	for _, o := range objects[afterCRDs:] {
		a.apply(ctx, o)
	}
	for _, o := range objects {
		if len(o.item.Warnings) > 0 && slices.Contains([]schema.GroupKind{storageClassKind, ingressClassKind, policyKind}, o.kind()) {
			a.recheck(ctx, o)
		}
		if o.item.Addon != "" && a.skipUnknown {
			a.passUnknownKind(o)
		}
	}
	return nil
}

// locate returns the client and the key of o, and sets or clears its namespace.
func (a *applier) locate(o *object) (dynamic.ResourceInterface, api.Key, error) {
	mapping, err := a.mapper.RESTMapping(o.kind(), o.GroupVersionKind().Version)
	if err != nil {
		return nil, api.Key{}, a.unknownKind(o.GroupVersionKind())
	}
	o.item.Namespace = ""
	if mapping.Scope.Name() == meta.RESTScopeNameNamespace {
		o.item.Namespace = cmp.Or(o.GetNamespace(), a.namespace)
	}
	o.SetNamespace(o.item.Namespace)
	key := api.Key{Resource: mapping.Resource.GroupResource().String(), Namespace: o.item.Namespace, Name: o.item.Name}
	return a.client.Resource(mapping.Resource).Namespace(key.Namespace), key, nil
}

// createNamespaces creates the namespaces that objects are in, unless they exist.
func (a *applier) createNamespaces(ctx context.Context, objects []*object) {
	var names []string
	for _, o := range objects {
		if _, key, err := a.locate(o); err == nil && key.Namespace != "" {
			names = append(names, key.Namespace)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		ns := &unstructured.Unstructured{}
		ns.SetGroupVersionKind(namespaceKind.WithVersion("v1"))
		ns.SetName(name)
		// An invalid name is reported for the objects in that namespace.
		_, err := a.client.Resource(corev1.SchemeGroupVersion.WithResource("namespaces")).Create(ctx, ns, metav1.CreateOptions{})
		if _, inInput := a.sources[api.Key{Resource: "namespaces", Name: name}]; err == nil && !inInput {
			a.assumedNamespaces = append(a.assumedNamespaces, name)
		}
	}
}

// onlyValidated reports whether objects of a kind are sent as a dry run. Stored webhooks and APIServices
// would make the API server open connections, policies and quotas take effect only after a delay, and the
// Nodes of an export will not exist.
func onlyValidated(kind schema.GroupKind) bool {
	extendsAPI := kind.Group == "admissionregistration.k8s.io" || kind.Group == "apiregistration.k8s.io"
	quotaOrNode := kind.Group == "" && (kind.Kind == "ResourceQuota" || kind.Kind == "Node")
	return extendsAPI || quotaOrNode
}

// apply creates o or, like "troupe apply", patches the object of that name.
func (a *applier) apply(ctx context.Context, o *object) {
	client, key, err := a.locate(o)
	if err != nil {
		o.item.Errors, o.item.Addon = []string{err.Error()}, a.addonOf(o.kind())
		return
	}
	o.key = key
	a.warnings = nil
	if other, repeated := a.sources[key]; repeated && key.Name != "" {
		o.alsoIn = other
	}
	a.sources[key] = o.item.Source
	callsWebhook := hasConversionWebhook(o)
	err = a.send(ctx, client, key, &o.Unstructured, callsWebhook || onlyValidated(o.kind()))
	if err == nil && callsWebhook { // its custom resources can still be validated
		offline := o.DeepCopy()
		unstructured.RemoveNestedField(offline.Object, "spec", "conversion")
		err = a.send(ctx, client, key, offline, false)
	}
	o.item.Errors, o.item.Warnings = errorMessages(err), a.warnings
}

// recheck replaces the warnings about a class or a policy, now that the workloads exist. One of them can be the
// controller that it names.
func (a *applier) recheck(ctx context.Context, o *object) {
	client, key, err := a.locate(o)
	if err != nil || len(o.item.Errors) > 0 {
		return
	}
	a.warnings = nil
	if runAdmission(ctx, client, key) == nil {
		o.item.Warnings = a.warnings
	}
}

// errorMessages returns one message for each invalid field, or else the error's own.
func errorMessages(err error) (messages []string) {
	if err == nil {
		return nil
	}
	var status *apierrors.StatusError
	if errors.As(err, &status) && apierrors.IsInvalid(err) && status.ErrStatus.Details != nil {
		for _, cause := range status.ErrStatus.Details.Causes {
			if cause.Field != "" && cause.Field != "<nil>" { // a nil field.Path prints as "<nil>"
				cause.Message = cause.Field + ": " + cause.Message
			}
			messages = append(messages, cause.Message)
		}
	}
	if len(messages) == 0 {
		return []string{err.Error()}
	}
	slices.Sort(messages)
	return slices.Compact(messages)
}
