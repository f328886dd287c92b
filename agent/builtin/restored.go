package builtin

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/kube-aggregator/pkg/controllers/autoregister"
	"k8s.io/kubernetes/pkg/apis/core"
	storageutil "k8s.io/kubernetes/pkg/apis/storage/util"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// restoredObjects declares the warnings about writes that one of Troupe's controllers undoes. ServiceAccounts get them
// too, because Flux and Argo CD would otherwise rewrite such an object forever without a hint.
func restoredObjects(services api.ServiceRange) agent.Feature {
	return agent.Feature{Admission: func(hub *journal.Hub) apiserver.Admission {
		// Mutate changes nothing here. Unlike Validate, it sees deletions, and the writes that validation rejects next.
		return apiserver.Admission{Mutate: func(ctx context.Context, req kadmission.Attributes) {
			if req.GetSubresource() != "" {
				return
			}
			key := api.Key{Resource: req.GetResource().GroupResource().String(), Namespace: req.GetNamespace(), Name: req.GetName()}
			if key.Resource == "namespaces" { // a request for a Namespace is also in that namespace
				key.Namespace = ""
			}
			switch undo := undoneWrite(hub, services.DNS(), key, req); {
			case undo != "":
				warning.AddWarning(ctx, "", fmt.Sprintf("Troupe maintains this %s, and %s", req.GetKind().Kind, undo))
			case req.GetOperation() == kadmission.Delete && isRecreated(hub, key):
				warning.AddWarning(ctx, "", fmt.Sprintf("Troupe maintains this %s, and re-creates it", req.GetKind().Kind))
			}
		}}
	}}
}

// undoneWrite says what a controller does after the object at key is changed or deleted, or returns "".
func undoneWrite(hub *journal.Hub, dns netip.Addr, key api.Key, req kadmission.Attributes) string {
	switch key.Resource {
	case "services":
		return undoneServiceWrite(hub, dns, key, req)
	case "endpoints":
		if key.Namespace == api.APIService.Namespace && key.Name == api.APIService.Name {
			return "restores its addresses, which are those of the servers"
		}
	case "endpointslices.discovery.k8s.io":
		if key.Namespace == ingressnet.Service.Namespace && storedLabel(hub, key, discoveryv1.LabelManagedBy) == ingressnet.Service.Name {
			return "restores its endpoints, which are the proxies of the built-in ingress"
		}
	case api.ConfigMaps:
		isAuthentication := key.Namespace == metav1.NamespaceSystem && key.Name == "extension-apiserver-authentication"
		isControllerState := key == floating.Key || key == ingressapi.Challenges
		if key.Name == "kube-root-ca.crt" || isAuthentication || isControllerState {
			return "overwrites its data"
		}
	case api.ClusterTrustBundles:
		if b, ok := storedObject(hub, key).(*certificatesv1.ClusterTrustBundle); ok && b.Spec.SignerName == api.ServingSigner {
			return "restores its certificates"
		}
	case "clusterroles." + rbacv1.GroupName, "clusterrolebindings." + rbacv1.GroupName, "roles." + rbacv1.GroupName, "rolebindings." + rbacv1.GroupName:
		if storedLabel(hub, key, "kubernetes.io/bootstrapping") != "rbac-defaults" {
			return ""
		}
		updated, isWrite := req.GetObject().(metav1.Object)
		if optsOut := isWrite && updated.GetAnnotations()[rbacv1.AutoUpdateAnnotationKey] == "false"; !optsOut {
			return fmt.Sprintf("each new leader restores what you remove from it, unless it has the annotation %s=false", rbacv1.AutoUpdateAnnotationKey)
		}
	}
	return ""
}

// undoneServiceWrite is undoneWrite for Services. The controllers leave a user's Service of the same name alone.
func undoneServiceWrite(hub *journal.Hub, dns netip.Addr, key api.Key, req kadmission.Attributes) string {
	if key != api.DNSService && key != api.APIService && key != ingressnet.Service {
		return ""
	}
	const restoresSpec = "restores its spec: for other settings, create a Service of your own"
	switch svc, exists := storedObject(hub, key).(*corev1.Service); {
	case !exists:
	case key == api.DNSService && svc.Spec.ClusterIP == dns.String():
		return "restores its spec: cluster DNS is built in, so remove CoreDNS (docs/apps/dns.md)"
	case key == api.APIService && svc.Labels["component"] == "apiserver":
		return restoresSpec
	case key == ingressnet.Service && ingressnet.IsManaged(svc):
		if !keepsServiceSpec(req) { // administrators hand ports to another controller with an annotation
			return restoresSpec
		}
	}
	return ""
}

func keepsServiceSpec(req kadmission.Attributes) bool {
	updated, _ := req.GetObject().(*core.Service)
	stored, _ := req.GetOldObject().(*core.Service)
	isUpdate := updated != nil && stored != nil
	return isUpdate && equality.Semantic.DeepEqual(updated.Spec, stored.Spec)
}

// isRecreated reports whether a controller re-creates the object at key after its deletion, but keeps changes to it.
func isRecreated(hub *journal.Hub, key api.Key) bool {
	switch key.Resource {
	case "serviceaccounts":
		return key.Name == "default"
	case "namespaces":
		return key.Name == corev1.NamespaceNodeLease
	case "leases.coordination.k8s.io":
		return key.Namespace == corev1.NamespaceNodeLease && storedObject(hub, api.Key{Resource: "nodes", Name: key.Name}) != nil
	case "servicecidrs.networking.k8s.io":
		return key.Name == "kubernetes"
	case api.APIServices:
		return storedLabel(hub, key, autoregister.AutoRegisterManagedLabel) != ""
	case api.StorageClasses:
		return key.Name == persistent.DefaultClass && !hasOtherDefaultClass(hub)
	}
	return false
}

func hasOtherDefaultClass(hub *journal.Hub) bool {
	return slices.ContainsFunc(journal.ListOrSkip[*storagev1.StorageClass](hub, ""), func(class *storagev1.StorageClass) bool {
		return class.Name != persistent.DefaultClass && storageutil.IsDefaultAnnotation(class.ObjectMeta)
	})
}

// storedObject returns nil if the object is missing or cannot be decoded, which must not prevent its deletion.
func storedObject(hub *journal.Hub, key api.Key) api.Object {
	return journal.LookupOrSkip[api.Object](hub, key)
}

func storedLabel(hub *journal.Hub, key api.Key, name string) string {
	if o := storedObject(hub, key); o != nil {
		return o.GetLabels()[name]
	}
	return ""
}
