package api

//lint:file-ignore SA1019 Endpoints are deprecated, and what clients of Kubernetes go on using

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
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/registry/rest"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/registry/apiservice"
	_ "k8s.io/kubernetes/pkg/apis/admissionregistration/install" // registers its kinds with Scheme, as do those below
	_ "k8s.io/kubernetes/pkg/apis/apps/install"
	_ "k8s.io/kubernetes/pkg/apis/autoscaling/install"
	_ "k8s.io/kubernetes/pkg/apis/batch/install"
	_ "k8s.io/kubernetes/pkg/apis/certificates/install"
	_ "k8s.io/kubernetes/pkg/apis/coordination/install"
	_ "k8s.io/kubernetes/pkg/apis/core/install"
	_ "k8s.io/kubernetes/pkg/apis/discovery/install"
	_ "k8s.io/kubernetes/pkg/apis/events/install"
	_ "k8s.io/kubernetes/pkg/apis/flowcontrol/install"
	_ "k8s.io/kubernetes/pkg/apis/networking/install"
	_ "k8s.io/kubernetes/pkg/apis/node/install"
	_ "k8s.io/kubernetes/pkg/apis/policy/install"
	_ "k8s.io/kubernetes/pkg/apis/rbac/install"
	_ "k8s.io/kubernetes/pkg/apis/resource/install"
	_ "k8s.io/kubernetes/pkg/apis/scheduling/install"
	_ "k8s.io/kubernetes/pkg/apis/storage/install"
	"k8s.io/kubernetes/pkg/registry/apps/deployment"
	"k8s.io/kubernetes/pkg/registry/apps/replicaset"
	"k8s.io/kubernetes/pkg/registry/core/configmap"
	"k8s.io/kubernetes/pkg/registry/core/endpoint"
	"k8s.io/kubernetes/pkg/registry/core/event"
	"k8s.io/kubernetes/pkg/registry/core/namespace"
	"k8s.io/kubernetes/pkg/registry/core/node"
	"k8s.io/kubernetes/pkg/registry/core/persistentvolume"
	"k8s.io/kubernetes/pkg/registry/core/pod"
	"k8s.io/kubernetes/pkg/registry/core/replicationcontroller"
	"k8s.io/kubernetes/pkg/registry/core/secret"
	"k8s.io/kubernetes/pkg/registry/core/service"
	"k8s.io/kubernetes/pkg/registry/core/serviceaccount"
	"k8s.io/kubernetes/pkg/registry/discovery/endpointslice"
	"k8s.io/kubernetes/pkg/registry/networking/servicecidr"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrole"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrolebinding"
	"k8s.io/kubernetes/pkg/registry/rbac/role"
	"k8s.io/kubernetes/pkg/registry/rbac/rolebinding"
	"k8s.io/kubernetes/pkg/registry/scheduling/priorityclass"
	"k8s.io/kubernetes/pkg/registry/storage/storageclass"
)

// kinds is every built-in kind that Kubernetes stores and serves by default. Those
// that Troupe's actors act on come first; of the others Kubernetes' own code knows
// every field, and where nothing acts on them yet, that is said.
var kinds = []*Kind{
	ours[corev1.Namespace](corev1.SchemeGroupVersion, "namespaces", cluster, namespace.Strategy),
	ours[corev1.Node](corev1.SchemeGroupVersion, "nodes", cluster, node.Strategy),
	ours[corev1.Pod](corev1.SchemeGroupVersion, "pods", namespaced, pod.Strategy),
	ours[corev1.ReplicationController](corev1.SchemeGroupVersion, "replicationcontrollers", namespaced, replicationcontroller.Strategy),
	ours[corev1.Event](corev1.SchemeGroupVersion, "events", namespaced, event.Strategy),
	ours[corev1.ConfigMap](corev1.SchemeGroupVersion, "configmaps", namespaced, configmap.Strategy),
	ours[corev1.Secret](corev1.SchemeGroupVersion, "secrets", namespaced, secret.Strategy),
	ours[corev1.Service](corev1.SchemeGroupVersion, "services", namespaced, service.Strategy),
	ours[corev1.Endpoints](corev1.SchemeGroupVersion, "endpoints", namespaced, endpoint.Strategy),
	ours[discoveryv1.EndpointSlice](discoveryv1.SchemeGroupVersion, "endpointslices", namespaced, endpointslice.Strategy),
	ours[appsv1.ReplicaSet](appsv1.SchemeGroupVersion, "replicasets", namespaced, replicaset.Strategy),
	ours[appsv1.Deployment](appsv1.SchemeGroupVersion, "deployments", namespaced, deployment.Strategy),

	theirs[corev1.PodTemplate](corev1.SchemeGroupVersion, "podtemplates", namespaced, ""),
	theirs[corev1.LimitRange](corev1.SchemeGroupVersion, "limitranges", namespaced, ""),
	theirs[corev1.ResourceQuota](corev1.SchemeGroupVersion, "resourcequotas", namespaced, ""),
	made(theirs[corev1.ServiceAccount](corev1.SchemeGroupVersion, "serviceaccounts", namespaced, ""), serviceaccount.Strategy),
	made(theirs[corev1.PersistentVolume](corev1.SchemeGroupVersion, "persistentvolumes", cluster, ""), persistentvolume.Strategy),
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
	made(theirs[networkingv1.ServiceCIDR](networkingv1.SchemeGroupVersion, "servicecidrs", cluster, "cluster IPs are not allocated from additional ranges"), servicecidr.Strategy),
	theirs[nodev1.RuntimeClass](nodev1.SchemeGroupVersion, "runtimeclasses", cluster, ""),
	made(theirs[schedulingv1.PriorityClass](schedulingv1.SchemeGroupVersion, "priorityclasses", cluster, ""), priorityclass.Strategy),
	theirs[coordinationv1.Lease](coordinationv1.SchemeGroupVersion, "leases", namespaced, ""),
	made(theirs[rbacv1.Role](rbacv1.SchemeGroupVersion, "roles", namespaced, ""), role.Strategy),
	made(theirs[rbacv1.RoleBinding](rbacv1.SchemeGroupVersion, "rolebindings", namespaced, ""), rolebinding.Strategy),
	made(theirs[rbacv1.ClusterRole](rbacv1.SchemeGroupVersion, "clusterroles", cluster, ""), clusterrole.Strategy),
	made(theirs[rbacv1.ClusterRoleBinding](rbacv1.SchemeGroupVersion, "clusterrolebindings", cluster, ""), clusterrolebinding.Strategy),
	theirs[certificatesv1.CertificateSigningRequest](certificatesv1.SchemeGroupVersion, "certificatesigningrequests", cluster, ""),
	made(theirs[storagev1.StorageClass](storagev1.SchemeGroupVersion, "storageclasses", cluster, ""), storageclass.Strategy),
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
	made(theirs[apiregistrationv1.APIService](apiregistrationv1.SchemeGroupVersion, "apiservices", cluster, ""), apiservice.Strategy),
	theirs[flowcontrolv1.FlowSchema](flowcontrolv1.SchemeGroupVersion, "flowschemas", cluster, "the agent's limits setting controls request concurrency instead"),
	theirs[flowcontrolv1.PriorityLevelConfiguration](flowcontrolv1.SchemeGroupVersion, "prioritylevelconfigurations", cluster, "the agent's limits setting controls request concurrency instead"),
	theirs[resourcev1.DeviceClass](resourcev1.SchemeGroupVersion, "deviceclasses", cluster, "Dynamic Resource Allocation is not implemented"),
	theirs[resourcev1.ResourceClaim](resourcev1.SchemeGroupVersion, "resourceclaims", namespaced, "Dynamic Resource Allocation is not implemented"),
	theirs[resourcev1.ResourceClaimTemplate](resourcev1.SchemeGroupVersion, "resourceclaimtemplates", namespaced, "Dynamic Resource Allocation is not implemented"),
	theirs[resourcev1.ResourceSlice](resourcev1.SchemeGroupVersion, "resourceslices", cluster, "Dynamic Resource Allocation is not implemented"),
}

// RuntimeClasses is their resource.
const RuntimeClasses = "runtimeclasses.node.k8s.io"

// Where objects stand.
const (
	cluster    = false
	namespaced = true
)

func ours[T any](gv schema.GroupVersion, resource string, in bool, strategy rest.RESTCreateStrategy) *Kind {
	name := reflect.TypeFor[T]().Name()
	return &Kind{
		GroupVersionKind: gv.WithKind(name), Resource: resource, Singular: strings.ToLower(name), Namespaced: in,
		New: func() Object { return any(new(T)).(Object) }, strategy: strategy,
	}
}

func theirs[T any](gv schema.GroupVersion, resource string, in bool, idle string) *Kind {
	k := ours[T](gv, resource, in, nil)
	k.Idle, k.theirs = idle, true
	return k
}

// made is a kind of which actors make objects, too.
func made(k *Kind, strategy rest.RESTCreateStrategy) *Kind {
	k.strategy = strategy
	return k
}
