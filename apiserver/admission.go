package apiserver

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubescheme"
	rules "github.com/troupe-sh/troupe/apiserver/admission"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/storage"
)

// admission checks what Kubernetes' strategies do not: namespace lifecycle, Pod Security, fields that Troupe does
// not support, and the admission plugins (quotas, webhooks, policies).
type admission struct {
	store      *storage.Store
	plugins    *rules.Chain
	log        *slog.Logger
	authorizer authorizer.Authorizer
	audiences  []string // of tokens for this API

	network     clusternet.Options // decides which addresses and plugins have an effect
	externalIPs ExternalIPs
	features    []Admission // hooks that Troupe's features register
}

var (
	_ kadmission.MutationInterface   = admission{}
	_ kadmission.ValidationInterface = admission{}
)

// Handles implements [kadmission.Interface].
func (admission) Handles(kadmission.Operation) bool { return true }

// Admit implements [kadmission.MutationInterface].
func (a admission) Admit(ctx context.Context, req kadmission.Attributes, o kadmission.ObjectInterfaces) error {
	if readsLog(req) || a.isReplay(ctx, req) {
		return nil
	}
	if createsInNamespace(req) && !a.namespaceActive(req.GetNamespace()) { // check first, or the plugins would report a missing object in the namespace
		if _, err := a.requireActiveNamespace(ctx, req); err != nil {
			return err
		}
	}
	if err := a.plugins.Admit(ctx, req, o); err != nil {
		return err
	}
	keepRequiredFeatures(req)
	keepClusterDefaults(req)
	keepAgentAddresses(req)
	keepRestartRequests(req)
	for _, f := range a.features {
		if f.Mutate != nil {
			f.Mutate(ctx, req)
		}
	}
	return a.joinComposeNetworks(ctx, req)
}

// readsLog reports whether req is for pods/log. Troupe serves that as a connection, but in Kubernetes it is a read,
// which no webhook or policy sees.
func readsLog(req kadmission.Attributes) bool {
	_, ok := req.GetObject().(*core.PodLogOptions)
	return ok
}

// isReplay reports whether req repeats a create that was committed under the same Idempotency-Key. Such a request
// skips admission, so that quotas do not count it twice. The store then returns the first result and never writes
// the request's object.
func (a admission) isReplay(ctx context.Context, req kadmission.Attributes) bool {
	o, ok := req.GetObject().(api.Object)
	kind := api.KindFor(req.GetResource().GroupResource().String())
	isRealCreate := req.GetOperation() == kadmission.Create && req.GetSubresource() == "" && !req.IsDryRun()
	return ok && kind != nil && isRealCreate &&
		a.store.CarriedOut(ctx, o, kind.Key(req.GetNamespace(), req.GetName()))
}

func createsInNamespace(req kadmission.Attributes) bool {
	return req.GetOperation() == kadmission.Create && req.GetNamespace() != "" && req.GetResource().Resource != "namespaces"
}

// namespaceActive reports whether the namespace exists in the local replica and is not terminating.
func (a admission) namespaceActive(namespace string) bool {
	ns := journal.GetOrSkip[*corev1.Namespace](a.store.Hub(), "", namespace)
	return ns != nil && ns.DeletionTimestamp == nil
}

// Validate implements [kadmission.ValidationInterface].
func (a admission) Validate(ctx context.Context, req kadmission.Attributes, o kadmission.ObjectInterfaces) error {
	if readsLog(req) {
		return nil
	}
	object, err := a.checkBuiltIn(ctx, req)
	if a.isReplay(ctx, req) { // checkBuiltIn comes first: it brings a stale replica up to date
		return nil
	}
	if err == nil {
		err = a.plugins.Validate(ctx, req, o)
	}
	if err == nil && req.IsDryRun() {
		err = a.checkNetworkLimits(ctx, req)
	}
	if err != nil || object == nil {
		return err
	}
	return a.gateFeatures(ctx, req, object) // last, because it records the use of a feature
}

// validateBuiltIn is [admission.Validate] without the admission plugins.
func (a admission) validateBuiltIn(ctx context.Context, req kadmission.Attributes) error {
	object, err := a.checkBuiltIn(ctx, req)
	if err != nil || object == nil {
		return err
	}
	return a.gateFeatures(ctx, req, object)
}

// checkBuiltIn applies the rules that hold in every cluster. It returns the request's object if that is of a
// built-in kind.
func (a admission) checkBuiltIn(ctx context.Context, req kadmission.Attributes) (api.Object, error) {
	switch req.GetOperation() {
	case kadmission.Delete:
		return nil, cmp.Or(protectSystemNamespaces(req), a.protectNodeWithLongLease(req), a.runFeatureChecks(ctx, req), protectRevocation(req))
	case kadmission.Connect:
		return nil, nil
	}
	if err := a.externalIPs.validate(ctx, req); err != nil {
		return nil, err
	}
	kind := api.KindFor(req.GetResource().GroupResource().String())
	var o api.Object // nil for other subresources, and for anything but a stored built-in kind
	if kind != nil && (req.GetSubresource() == "" || req.GetSubresource() == ephemeralContainers) {
		o = kind.New()
		if err := kubescheme.Scheme.Convert(req.GetObject(), o, nil); err != nil {
			return nil, apierrors.NewInternalError(err)
		}
	}
	var namespace *corev1.Namespace
	var err error
	creates := req.GetOperation() == kadmission.Create
	if createsInNamespace(req) {
		namespace, err = a.requireActiveNamespace(ctx, req)
	}
	if err == nil {
		err = a.restrictNodeTokenRequest(ctx, req)
	}
	if err == nil {
		// All checks run, and the first error is reported.
		err = cmp.Or(
			rejectNodeIdentityCSR(req),
			restrictNodeWrites(req),
			a.restrictNodeCertificateRequest(ctx, req, o),
			protectAtMostOnce(req),
			checkNodeAnnotations(req),
			a.keepOffWitnesses(req),
			a.checkRequiredFeatures(ctx, req),
			a.runFeatureChecks(ctx, req),
			protectRevocation(req),
			protectTroupeGroup(req),
			a.authorizeBackupHooks(ctx, req),
			a.protectHostPathRecords(ctx, req),
			a.checkControllerSelector(req),
		)
	}
	if err == nil && o != nil {
		err = a.checkPodSecurity(ctx, req, o, namespace)
	}
	warnAboutAnnotations(ctx, req, o)
	if err != nil || o == nil {
		return nil, err
	}
	if p, ok := o.(*corev1.Pod); ok && req.GetSubresource() == ephemeralContainers {
		// The rest was checked at creation. Annotations may name the omitted containers and volumes.
		p.Spec = corev1.PodSpec{EphemeralContainers: p.Spec.EphemeralContainers}
		p.Annotations = nil
	}
	warnings, err := a.validateObject(ctx, req, kind, o)
	if err != nil {
		return nil, err
	}
	if creates && kind.Idle != "" && req.GetSubresource() == "" {
		warnings = append(warnings, fmt.Sprintf("Troupe stores %s but does not act on them: %s", kind.Resource, kind.Idle))
	}
	for _, w := range warnings {
		warning.AddWarning(ctx, "", w)
	}
	return o, nil
}

// ephemeralContainers is the subresource that adds ephemeral containers to a pod.
const ephemeralContainers = "ephemeralcontainers"

// undeletable are the namespaces that the cluster itself needs.
var undeletable = map[string]bool{metav1.NamespaceDefault: true, metav1.NamespaceSystem: true, metav1.NamespacePublic: true}

func protectSystemNamespaces(req kadmission.Attributes) error {
	if req.GetResource().Resource == "namespaces" && req.GetSubresource() == "" && undeletable[req.GetName()] {
		return apierrors.NewForbidden(req.GetResource().GroupResource(), req.GetName(), fmt.Errorf("this namespace may not be deleted"))
	}
	return nil
}

// protectAtMostOnce forbids turning off at-most-once on a scheduled pod with PVCs: the pod may have been given a volume
// only because it runs under a lease.
func protectAtMostOnce(req kadmission.Attributes) error {
	old, _ := req.GetOldObject().(*core.Pod)
	updated, _ := req.GetObject().(*core.Pod)
	if old == nil || updated == nil || old.Spec.NodeName == "" {
		return nil
	}
	turnsOff := old.Annotations[api.AtMostOnceAnnotation] == "true" && updated.Annotations[api.AtMostOnceAnnotation] != "true"
	if !turnsOff ||
		!slices.ContainsFunc(old.Spec.Volumes, func(v core.Volume) bool { return v.PersistentVolumeClaim != nil }) {
		return nil
	}
	return kadmission.NewForbidden(req, fmt.Errorf("the annotation %s of a scheduled pod with PVCs must remain \"true\", or the pod could run twice: re-create the pod instead", api.AtMostOnceAnnotation))
}

// requireActiveNamespace returns the request's namespace, and an error if it is missing or terminating. The registry (the actor
// that orders all writes) checks this too, but a dry run does not reach it.
func (a admission) requireActiveNamespace(ctx context.Context, req kadmission.Attributes) (*corev1.Namespace, error) {
	namespace, err := storage.Get[*corev1.Namespace](ctx, a.store, "", req.GetNamespace())
	if err != nil {
		return nil, err
	}
	if req.GetSubresource() != "" || namespace.DeletionTimestamp == nil {
		return namespace, nil
	}
	refused := kadmission.NewForbidden(req, fmt.Errorf("unable to create new content in namespace %s because it is being terminated", req.GetNamespace()))
	if s, ok := refused.(*apierrors.StatusError); ok {
		s.ErrStatus.Details.Causes = append(s.ErrStatus.Details.Causes, metav1.StatusCause{
			Type: corev1.NamespaceTerminatingCause, Message: fmt.Sprintf("namespace %s is being terminated", req.GetNamespace()), Field: "metadata.namespace",
		})
	}
	return namespace, refused
}

// AdmitPods runs the pods that actors are about to create through the same admission as a
// client's pods.
func (s *Server) AdmitPods(ctx context.Context, changes []command.Change) (admitted, refused []command.Change, reasons []command.Result) {
	return s.admission.plugins.Pods(ctx, changes)
}
