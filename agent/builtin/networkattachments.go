package builtin

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"
	psadmission "k8s.io/pod-security-admission/admission"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// NetworkAttachments declares additional pod networks. The feature has no actor: a pod's worker
// resolves the pod's networks when it creates the sandbox.
func NetworkAttachments() agent.Feature {
	return agent.Feature{
		Gates: []features.Feature{features.NetworkAttachments},
		Admission: func(hub *journal.Hub) apiserver.Admission {
			a := attachmentAdmission{hub, reconcile.Lookup(hub)}
			return apiserver.Admission{Check: a.checkPod, Authorize: a.authorize, Validate: a.warn}
		},
		// Worker nodes receive the CRD and all NetworkAttachmentDefinitions, but only while the CRD enables the
		// feature.
		Feed: feed.Selector{
			Scopes:    []api.Key{{Resource: api.Definitions}, {Resource: netattach.Resource}},
			Candidate: func(key api.Key) bool { return key == netattach.CRD || key.Resource == netattach.Resource },
			ForNode: func(s *journal.State, _ string, _ uint32) func(*journal.Record) bool {
				if crd, _ := s.Get(netattach.CRD); !enablesAttachments(crd) {
					return nil // selects nothing
				}
				// The feature gate guarantees that no agent is too old for these objects.
				return func(*journal.Record) bool { return true }
			},
			Sources: func(*journal.Record) []api.Key { return nil },
			Invalidates: func(key api.Key, c journal.Changed) bool {
				return key == netattach.CRD && enablesAttachments(c.Old) != enablesAttachments(c.New)
			},
		},
	}
}

func enablesAttachments(crd *journal.Record) bool { return netattach.Enables(reconcile.Object(crd)) }

type attachmentAdmission struct {
	hub *journal.Hub
	get netattach.Lookup
}

func (a attachmentAdmission) enabled() bool { return netattach.Enables(a.get(netattach.CRD)) }

// authorize protects the NetworkAttachmentDefinitions and their CRD. It ignores Roles and RoleBindings,
// which a namespace's owner controls, because such a definition runs plugins as root on the nodes.
func (a attachmentAdmission) authorize(req kadmission.Attributes, can apiserver.Permissions) error {
	switch r := req.GetResource(); {
	case r.Resource == "customresourcedefinitions" && req.GetOperation() != kadmission.Delete:
		return a.authorizeCRD(req, can)
	case r.Group != netattach.Group || r.Resource != netattach.Plural || !a.enabled():
		return nil
	}
	verbs := map[kadmission.Operation][]string{kadmission.Create: {"create"}, kadmission.Update: {"update", "patch"}, kadmission.Delete: {"delete"}}
	if !slices.ContainsFunc(verbs[req.GetOperation()], func(verb string) bool { return can(verb, netattach.Resource, "") }) {
		return kadmission.NewForbidden(req, errors.New("a network runs CNI plugins as root on the nodes, so a namespace's roles cannot grant this: ask a cluster administrator"))
	}
	if definition, ok := req.GetObject().(*unstructured.Unstructured); ok {
		if errs := netattach.Validate(definition); len(errs) > 0 {
			return apierrors.NewInvalid(req.GetKind().GroupKind(), definition.GetName(), errs)
		}
	}
	return nil
}

// authorizeCRD restricts who can enable or disable the feature, or change the CRD while it is enabled.
func (a attachmentAdmission) authorizeCRD(req kadmission.Attributes, can apiserver.Permissions) error {
	updated, _ := req.GetObject().(api.Object)
	stored, _ := req.GetOldObject().(api.Object)
	enabled, wasEnabled := netattach.Enables(updated), netattach.Enables(stored)
	staysDisabled := !enabled && !wasEnabled
	statusOnly := enabled == wasEnabled && req.GetSubresource() != ""
	switch {
	case staysDisabled, statusOnly:
		return nil
	case !can("create", netattach.Resource, ""):
		return kadmission.NewForbidden(req, errors.New("this CRD controls which CNI plugins run as root on the nodes: ask a cluster administrator"))
	case enabled && !wasEnabled && a.hub.Snapshot().Any(netattach.Resource):
		return kadmission.NewForbidden(req, fmt.Errorf(
			"NetworkAttachmentDefinitions exist that any user may have written: export, review and delete them before you set %s, then create them again", netattach.EnableAnnotation))
	}
	return nil
}

// checkPod rejects a pod that is created or updated with networks that it cannot attach.
func (a attachmentAdmission) checkPod(req kadmission.Attributes) error {
	updated, _ := req.GetObject().(*core.Pod)
	if updated == nil || updated.Annotations[netattach.Annotation] == "" || !changesNetworks(req, updated) {
		return nil
	}
	pod := &corev1.Pod{}
	if err := kubescheme.Scheme.Convert(updated, pod, nil); err != nil {
		return apierrors.NewInternalError(err)
	}
	if _, err := a.resolve(pod); err != nil {
		return kadmission.NewForbidden(req, err)
	}
	return nil
}

// resolve returns a pod's additional interfaces, unless it requests a reserved address. The pod's node checks again.
func (a attachmentAdmission) resolve(pod *corev1.Pod) ([]container.Attachment, error) {
	attachments, err := netattach.Resolve(pod, a.get)
	if len(attachments) == 0 {
		return nil, err
	}
	reserved := netattach.Reserved{Nodes: journal.MustList[*corev1.Node](a.hub, "")}
	for _, attachment := range attachments {
		if err := reserved.Check(netattach.Requested(attachment)); err != nil {
			return nil, catalog.BadAnnotation.Wrap(fmt.Errorf("annotation %s: %w", netattach.Annotation, err))
		}
	}
	return attachments, nil
}

// changesNetworks reports whether req creates an object, or changes the annotation of a pod.
func changesNetworks(req kadmission.Attributes, updated api.Object) bool {
	stored, ok := req.GetOldObject().(*core.Pod)
	return !ok || stored.Annotations[netattach.Annotation] != updated.GetAnnotations()[netattach.Annotation]
}

const unfilteredInterfaces = "NetworkPolicies do not filter the traffic of additional pod interfaces"

// warn warns about pods, pod templates and NetworkPolicies.
func (a attachmentAdmission) warn(req kadmission.Attributes, o api.Object, found *apiserver.Findings) error {
	namespace := req.GetNamespace()
	if policy, ok := o.(*networkingv1.NetworkPolicy); ok {
		if a.enabled() && found.Can("list", "pods", namespace) && a.selectsAttachedPod(namespace, policy) {
			found.Warnings = append(found.Warnings, fmt.Sprintf("this policy selects pods with the annotation %s, but %s", netattach.Annotation, unfilteredInterfaces))
		}
		return nil
	}
	extractor := psadmission.DefaultPodSpecExtractor{}
	if !extractor.HasPodSpec(req.GetResource().GroupResource()) {
		return nil
	}
	meta, spec, _ := extractor.ExtractPodSpec(o) // an error: o has no pod template
	if meta == nil || spec == nil || meta.Annotations[netattach.Annotation] == "" || !changesNetworks(req, o) {
		return nil
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Labels: meta.Labels, Annotations: meta.Annotations}, Spec: *spec}
	_, isPod := o.(*corev1.Pod)
	var warning string
	switch attachments, err := a.resolve(pod); {
	case a.get(netattach.CRD) == nil:
		warning = fmt.Sprintf("the annotation %s has no effect: an administrator has not enabled additional pod networks", netattach.Annotation)
	case err != nil:
		warning = "the pods of this template will be rejected: " + err.Error()
	case len(attachments) == 0:
		return nil
	case isPod && req.GetOperation() == kadmission.Update:
		warning = fmt.Sprintf("a change of the annotation %s does not change the interfaces of a running pod: re-create the pod", netattach.Annotation)
	case found.Can("list", api.NetworkPolicies, namespace) && a.isSelected(pod):
		warning = "a NetworkPolicy selects this pod, but " + unfilteredInterfaces
	default:
		return nil
	}
	found.Warnings = append(found.Warnings, warning)
	return nil
}

func (a attachmentAdmission) selectsAttachedPod(namespace string, policy *networkingv1.NetworkPolicy) bool {
	return slices.ContainsFunc(a.hub.List("pods", namespace), func(r *journal.Record) bool {
		if !r.Mentions(netattach.Annotation) {
			return false
		}
		pod := journal.MustDecode[*corev1.Pod](r)
		return pod.Annotations[netattach.Annotation] != "" && policySelects(policy, pod)
	})
}

func (a attachmentAdmission) isSelected(pod *corev1.Pod) bool {
	return slices.ContainsFunc(a.hub.List(api.NetworkPolicies, pod.Namespace), func(r *journal.Record) bool {
		return policySelects(journal.MustDecode[*networkingv1.NetworkPolicy](r), pod)
	})
}

func policySelects(policy *networkingv1.NetworkPolicy, pod *corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(&policy.Spec.PodSelector)
	return err == nil && selector.Matches(labels.Set(pod.Labels))
}
