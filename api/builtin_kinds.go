package api

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"reflect"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	resourcev1 "k8s.io/api/resource/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
)

// kinds lists every built-in kind that Kubernetes stores and serves by default. The kinds that Troupe's actors
// implement come first. The others are handled by Kubernetes' own code, or have a note that nothing acts on them
// ([Kind.Idle]). The group troupe.sh comes last.
var kinds = append([]*Kind{
	ours[corev1.Namespace](corev1.SchemeGroupVersion, "namespaces", cluster),
	ours[corev1.Node](corev1.SchemeGroupVersion, "nodes", cluster),
	ours[corev1.Pod](corev1.SchemeGroupVersion, "pods", namespaced),
	ours[corev1.ReplicationController](corev1.SchemeGroupVersion, "replicationcontrollers", namespaced),
	ours[corev1.Event](corev1.SchemeGroupVersion, "events", namespaced),
	ours[corev1.ConfigMap](corev1.SchemeGroupVersion, "configmaps", namespaced),
	ours[corev1.Secret](corev1.SchemeGroupVersion, "secrets", namespaced),
	ours[corev1.Service](corev1.SchemeGroupVersion, "services", namespaced),
	ours[corev1.Endpoints](corev1.SchemeGroupVersion, "endpoints", namespaced),
	ours[discoveryv1.EndpointSlice](discoveryv1.SchemeGroupVersion, "endpointslices", namespaced),
	ours[appsv1.ReplicaSet](appsv1.SchemeGroupVersion, "replicasets", namespaced),
	ours[appsv1.Deployment](appsv1.SchemeGroupVersion, "deployments", namespaced),

	theirs[corev1.PodTemplate](corev1.SchemeGroupVersion, "podtemplates", namespaced, ""),
	theirs[corev1.LimitRange](corev1.SchemeGroupVersion, "limitranges", namespaced, ""),
	theirs[corev1.ResourceQuota](corev1.SchemeGroupVersion, "resourcequotas", namespaced, ""),
	theirs[corev1.ServiceAccount](corev1.SchemeGroupVersion, "serviceaccounts", namespaced, ""),
	theirs[corev1.PersistentVolume](corev1.SchemeGroupVersion, "persistentvolumes", cluster, ""),
	theirs[corev1.PersistentVolumeClaim](corev1.SchemeGroupVersion, "persistentvolumeclaims", namespaced, ""),
	theirs[appsv1.ControllerRevision](appsv1.SchemeGroupVersion, "controllerrevisions", namespaced, ""),
	theirs[appsv1.DaemonSet](appsv1.SchemeGroupVersion, "daemonsets", namespaced, ""),
	theirs[appsv1.StatefulSet](appsv1.SchemeGroupVersion, "statefulsets", namespaced, ""),
	theirs[batchv1.Job](batchv1.SchemeGroupVersion, "jobs", namespaced, ""),
	theirs[batchv1.CronJob](batchv1.SchemeGroupVersion, "cronjobs", namespaced, ""),
	theirs[autoscalingv2.HorizontalPodAutoscaler](autoscalingv2.SchemeGroupVersion, "horizontalpodautoscalers", namespaced, ""),
	theirs[policyv1.PodDisruptionBudget](policyv1.SchemeGroupVersion, "poddisruptionbudgets", namespaced, ""),
	theirs[networkingv1.NetworkPolicy](networkingv1.SchemeGroupVersion, "networkpolicies", namespaced, ""),
	theirs[networkingv1.Ingress](networkingv1.SchemeGroupVersion, "ingresses", namespaced, ""), // for controllers that users install
	theirs[networkingv1.IngressClass](networkingv1.SchemeGroupVersion, "ingressclasses", cluster, ""),
	theirs[networkingv1.IPAddress](networkingv1.SchemeGroupVersion, "ipaddresses", cluster, "cluster IP allocation does not use them"),
	theirs[networkingv1.ServiceCIDR](networkingv1.SchemeGroupVersion, "servicecidrs", cluster, "cluster IPs are not allocated from additional ranges"),
	theirs[nodev1.RuntimeClass](nodev1.SchemeGroupVersion, "runtimeclasses", cluster, ""),
	theirs[schedulingv1.PriorityClass](schedulingv1.SchemeGroupVersion, "priorityclasses", cluster, ""),
	theirs[coordinationv1.Lease](coordinationv1.SchemeGroupVersion, "leases", namespaced, ""),
	theirs[rbacv1.Role](rbacv1.SchemeGroupVersion, "roles", namespaced, ""),
	theirs[rbacv1.RoleBinding](rbacv1.SchemeGroupVersion, "rolebindings", namespaced, ""),
	theirs[rbacv1.ClusterRole](rbacv1.SchemeGroupVersion, "clusterroles", cluster, ""),
	theirs[rbacv1.ClusterRoleBinding](rbacv1.SchemeGroupVersion, "clusterrolebindings", cluster, ""),
	theirs[certificatesv1.CertificateSigningRequest](certificatesv1.SchemeGroupVersion, "certificatesigningrequests", cluster, ""),
	theirs[certificatesv1.ClusterTrustBundle](certificatesv1.SchemeGroupVersion, "clustertrustbundles", cluster, ""),
	theirs[certificatesv1.PodCertificateRequest](certificatesv1.SchemeGroupVersion, "podcertificaterequests", namespaced, ""),
	theirs[storagev1.StorageClass](storagev1.SchemeGroupVersion, "storageclasses", cluster, ""),
	theirs[storagev1.VolumeAttachment](storagev1.SchemeGroupVersion, "volumeattachments", cluster, ""),
	theirs[storagev1.VolumeAttributesClass](storagev1.SchemeGroupVersion, "volumeattributesclasses", cluster, ""),
	theirs[storagev1.CSIDriver](storagev1.SchemeGroupVersion, "csidrivers", cluster, ""),
	theirs[storagev1.CSINode](storagev1.SchemeGroupVersion, "csinodes", cluster, ""),
	theirs[storagev1.CSIStorageCapacity](storagev1.SchemeGroupVersion, "csistoragecapacities", namespaced, ""),
	theirs[admissionv1.ValidatingWebhookConfiguration](admissionv1.SchemeGroupVersion, "validatingwebhookconfigurations", cluster, ""),
	theirs[admissionv1.MutatingWebhookConfiguration](admissionv1.SchemeGroupVersion, "mutatingwebhookconfigurations", cluster, ""),
	theirs[admissionv1.ValidatingAdmissionPolicy](admissionv1.SchemeGroupVersion, "validatingadmissionpolicies", cluster, ""),
	theirs[admissionv1.ValidatingAdmissionPolicyBinding](admissionv1.SchemeGroupVersion, "validatingadmissionpolicybindings", cluster, ""),
	theirs[admissionv1.MutatingAdmissionPolicy](admissionv1.SchemeGroupVersion, "mutatingadmissionpolicies", cluster, ""),
	theirs[admissionv1.MutatingAdmissionPolicyBinding](admissionv1.SchemeGroupVersion, "mutatingadmissionpolicybindings", cluster, ""),
	theirs[apiextensionsv1.CustomResourceDefinition](apiextensionsv1.SchemeGroupVersion, "customresourcedefinitions", cluster, ""),
	theirs[apiregistrationv1.APIService](apiregistrationv1.SchemeGroupVersion, "apiservices", cluster, ""),
	theirs[flowcontrolv1.FlowSchema](flowcontrolv1.SchemeGroupVersion, "flowschemas", cluster, "the agent's limits setting controls request concurrency instead"),
	theirs[flowcontrolv1.PriorityLevelConfiguration](flowcontrolv1.SchemeGroupVersion, "prioritylevelconfigurations", cluster, "the agent's limits setting controls request concurrency instead"),
	theirs[resourcev1.DeviceClass](resourcev1.SchemeGroupVersion, "deviceclasses", cluster, ""),
	theirs[resourcev1.DeviceTaintRule](resourcev1.SchemeGroupVersion, "devicetaintrules", cluster, ""),
	theirs[resourcev1.ResourceClaim](resourcev1.SchemeGroupVersion, "resourceclaims", namespaced, ""),
	theirs[resourcev1.ResourceClaimTemplate](resourcev1.SchemeGroupVersion, "resourceclaimtemplates", namespaced, ""),
	theirs[resourcev1.ResourceSlice](resourcev1.SchemeGroupVersion, "resourceslices", cluster, ""),
	theirs[storagemigrationv1.StorageVersionMigration](storagemigrationv1.SchemeGroupVersion, "storageversionmigrations", cluster, ""),
}, troupeKinds()...)

// RuntimeClasses is the resource name of RuntimeClass objects.
const RuntimeClasses = "runtimeclasses.node.k8s.io"

// The scopes of a kind.
const (
	cluster    = false
	namespaced = true
)

// ours declares a kind that Troupe's actors implement.
func ours[T any](gv schema.GroupVersion, resource string, isNamespaced bool) *Kind {
	name := reflect.TypeFor[T]().Name()
	return &Kind{
		GroupVersionKind: gv.WithKind(name), Resource: resource, Singular: strings.ToLower(name), Namespaced: isNamespaced,
		New: func() Object { return any(new(T)).(Object) },
	}
}

// theirs declares a kind that is left to Kubernetes' code. idle is its [Kind.Idle].
func theirs[T any](gv schema.GroupVersion, resource string, isNamespaced bool, idle string) *Kind {
	k := ours[T](gv, resource, isNamespaced)
	k.Idle, k.upstream = idle, true
	return k
}
