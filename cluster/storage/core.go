package storage

import (
	"cmp"
	"time"

	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/kubelet/client"
	configmap "k8s.io/kubernetes/pkg/registry/core/configmap/storage"
	endpoint "k8s.io/kubernetes/pkg/registry/core/endpoint/storage"
	event "k8s.io/kubernetes/pkg/registry/core/event/storage"
	limitrange "k8s.io/kubernetes/pkg/registry/core/limitrange/storage"
	namespace "k8s.io/kubernetes/pkg/registry/core/namespace/storage"
	node "k8s.io/kubernetes/pkg/registry/core/node/storage"
	persistentvolume "k8s.io/kubernetes/pkg/registry/core/persistentvolume/storage"
	persistentvolumeclaim "k8s.io/kubernetes/pkg/registry/core/persistentvolumeclaim/storage"
	pod "k8s.io/kubernetes/pkg/registry/core/pod/storage"
	podtemplate "k8s.io/kubernetes/pkg/registry/core/podtemplate/storage"
	replicationcontroller "k8s.io/kubernetes/pkg/registry/core/replicationcontroller/storage"
	resourcequota "k8s.io/kubernetes/pkg/registry/core/resourcequota/storage"
	secret "k8s.io/kubernetes/pkg/registry/core/secret/storage"
	service "k8s.io/kubernetes/pkg/registry/core/service/storage"
	serviceaccount "k8s.io/kubernetes/pkg/registry/core/serviceaccount/storage"
	tokens "k8s.io/kubernetes/pkg/serviceaccount"
)

// core builds the storages of the core group. Kubernetes' provider is not used because it brings its own IP
// and port allocators, and here the registry actor, which orders all writes, allocates. The nil arguments
// are for connections to kubelets and for proxying, which these storages do not serve.
func (s *Store) core(o options, a Around) (map[string]rest.Storage, error) {
	var failed error
	keepFirstError := func(err error) { failed = cmp.Or(failed, err) }
	configMaps, err := configmap.NewREST(o)
	keepFirstError(err)
	endpoints, err := endpoint.NewREST(o)
	keepFirstError(err)
	events, err := event.NewREST(o, 0) // no TTL: the registry expires Events
	keepFirstError(err)
	limits, err := limitrange.NewREST(o)
	keepFirstError(err)
	namespaces, namespaceStatus, finalize, err := namespace.NewREST(o)
	keepFirstError(err)
	nodes, err := node.NewStorage(o, client.KubeletClientConfig{}, nil)
	keepFirstError(err)
	volumes, volumeStatus, err := persistentvolume.NewREST(o)
	keepFirstError(err)
	claims, claimStatus, err := persistentvolumeclaim.NewREST(o)
	keepFirstError(err)
	pods, err := pod.NewStorage(o, nil, nil, a.Client.PolicyV1(), authorizerfactory.NewAlwaysAllowAuthorizer())
	keepFirstError(err)
	templates, err := podtemplate.NewREST(o)
	keepFirstError(err)
	controllers, err := replicationcontroller.NewStorage(o)
	keepFirstError(err)
	quotas, quotaStatus, err := resourcequota.NewREST(o)
	keepFirstError(err)
	secrets, err := secret.NewREST(o)
	keepFirstError(err)
	const noMaxExpiration, extendExpiration = 0, true
	webhooks := a.Client.AdmissionregistrationV1()
	accounts, err := serviceaccount.NewREST(o, a.Tokens, a.Audiences, a.Authorizer, noMaxExpiration, pods.Pod, secrets, nodes.Node,
		webhooks.ValidatingWebhookConfigurations(), webhooks.MutatingWebhookConfigurations(), extendExpiration, tokens.ExpirationExtensionSeconds*time.Second)
	keepFirstError(err)
	if failed != nil {
		return nil, failed
	}
	// An at-most-once pod's object stays until its node confirms the stop, even if the pod's grace period is 0.
	pods.Pod.DeleteStrategy = atMostOnceStrategy{pods.Pod.DeleteStrategy}
	services, serviceStatus, _, err := service.NewREST(o, core.IPv4Protocol, s.allocators(), portAllocator{store: s}, nil, pods.Pod, nil)
	if err != nil {
		return nil, err
	}
	services.AfterDelete = deletingEndpoints(endpoints, services.AfterDelete)
	all := map[string]rest.Storage{
		"bindings":                      pods.LegacyBinding,
		"configmaps":                    configMaps,
		"endpoints":                     endpoints,
		"events":                        events,
		"limitranges":                   limits,
		"namespaces":                    namespaces,
		"namespaces/finalize":           finalize,
		"namespaces/status":             namespaceStatus,
		"nodes":                         nodes.Node,
		"nodes/status":                  nodes.Status,
		"persistentvolumeclaims":        claims,
		"persistentvolumeclaims/status": claimStatus,
		"persistentvolumes":             volumes,
		"persistentvolumes/status":      volumeStatus,
		"pods":                          pods.Pod,
		"pods/binding":                  pods.Binding,
		"pods/ephemeralcontainers":      pods.EphemeralContainers,
		"pods/eviction":                 pods.Eviction,
		"pods/resize":                   pods.Resize,
		"pods/status":                   pods.Status,
		"podtemplates":                  templates,
		"replicationcontrollers":        controllers.Controller,
		"replicationcontrollers/scale":  controllers.Scale,
		"replicationcontrollers/status": controllers.Status,
		"resourcequotas":                quotas,
		"resourcequotas/status":         quotaStatus,
		"secrets":                       secrets,
		"serviceaccounts":               accounts,
		"services":                      services,
		"services/status":               serviceStatus,
	}
	if accounts.Token != nil {
		all["serviceaccounts/token"] = accounts.Token
	}
	return all, nil
}
