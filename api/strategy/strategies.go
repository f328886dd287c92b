// Package strategy defaults and validates the objects that actors create, with the create
// strategies of Kubernetes' API server. It is separate from package api because the strategies
// import most of that server.
package strategy

//lint:file-ignore SA1019 Endpoints are deprecated, but clients still use them

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apiserver/pkg/registry/rest"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/registry/apiservice"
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

	"github.com/troupe-sh/troupe/api"
)

// strategies has an entry for each kind that actors create.
var strategies = map[*api.Kind]rest.RESTCreateStrategy{
	api.KindOf(&corev1.Namespace{}):             namespace.Strategy,
	api.KindOf(&corev1.Node{}):                  node.Strategy,
	api.KindOf(&corev1.Pod{}):                   pod.Strategy,
	api.KindOf(&corev1.ReplicationController{}): replicationcontroller.Strategy,
	api.KindOf(&corev1.Event{}):                 event.Strategy,
	api.KindOf(&corev1.ConfigMap{}):             configmap.Strategy,
	api.KindOf(&corev1.Secret{}):                secret.Strategy,
	api.KindOf(&corev1.Service{}):               service.Strategy,
	api.KindOf(&corev1.Endpoints{}):             endpoint.Strategy,
	api.KindOf(&discoveryv1.EndpointSlice{}):    endpointslice.Strategy,
	api.KindOf(&appsv1.ReplicaSet{}):            replicaset.Strategy,
	api.KindOf(&appsv1.Deployment{}):            deployment.Strategy,
	api.KindOf(&corev1.ServiceAccount{}):        serviceaccount.Strategy,
	api.KindOf(&corev1.PersistentVolume{}):      persistentvolume.Strategy,
	api.KindOf(&networkingv1.ServiceCIDR{}):     servicecidr.Strategy,
	api.KindOf(&schedulingv1.PriorityClass{}):   priorityclass.Strategy,
	api.KindOf(&rbacv1.Role{}):                  role.Strategy,
	api.KindOf(&rbacv1.RoleBinding{}):           rolebinding.Strategy,
	api.KindOf(&rbacv1.ClusterRole{}):           clusterrole.Strategy,
	api.KindOf(&rbacv1.ClusterRoleBinding{}):    clusterrolebinding.Strategy,
	api.KindOf(&storagev1.StorageClass{}):       storageclass.Strategy,
	api.KindOf(&apiregistrationv1.APIService{}): apiservice.Strategy,
}
