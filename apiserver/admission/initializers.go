package admission

import (
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/initializer"
	quota "k8s.io/apiserver/pkg/quota/v1"
	"k8s.io/dynamic-resource-allocation/deviceclass/extendedresourcecache"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/kubeapiserver/admission/exclusion"
	evaluators "k8s.io/kubernetes/pkg/quota/v1/evaluator/core"
)

// quotaInitializer passes the quota configuration to the plugins that want it.
type quotaInitializer struct{ quota.Configuration }

// Initialize implements [kadmission.PluginInitializer].
func (q quotaInitializer) Initialize(p kadmission.Interface) {
	if wants, ok := p.(initializer.WantsQuotaConfiguration); ok {
		wants.SetQuotaConfiguration(q)
	}
}

// Evaluators implements [quota.Configuration]. The ResourceClaim evaluator needs no informers, because no
// DeviceClass maps to an extended resource in Troupe.
func (q quotaInitializer) Evaluators() []quota.Evaluator {
	return append(q.Configuration.Evaluators(), evaluators.NewResourceClaimEvaluator(nil, extendedresourcecache.NewExtendedResourceCache(klog.Background()), nil, nil))
}

// exclusionInitializer keeps admission policies and webhooks from intercepting authentication and authorization
// reviews, which a broken one would block for the whole cluster.
type exclusionInitializer struct{}

// Initialize implements [kadmission.PluginInitializer].
func (exclusionInitializer) Initialize(p kadmission.Interface) {
	if wants, ok := p.(initializer.WantsExcludedAdmissionResources); ok {
		wants.SetExcludedAdmissionResources(exclusion.Excluded())
	}
}
