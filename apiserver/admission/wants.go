package admission

import (
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/initializer"
	quota "k8s.io/apiserver/pkg/quota/v1"
	"k8s.io/dynamic-resource-allocation/deviceclass/extendedresourcecache"
	"k8s.io/klog/v2"
	evaluators "k8s.io/kubernetes/pkg/quota/v1/evaluator/core"
)

// quotas tells a plugin what objects count for.
type quotas struct{ quota.Configuration }

// Initialize implements [kadmission.PluginInitializer].
func (q quotas) Initialize(p kadmission.Interface) {
	if wants, ok := p.(initializer.WantsQuotaConfiguration); ok {
		wants.SetQuotaConfiguration(q)
	}
}

// Evaluators implements [quota.Configuration]. That of resource claims is one that
// follows nothing: no device class stands for an extended resource here.
func (q quotas) Evaluators() []quota.Evaluator {
	return append(q.Configuration.Evaluators(), evaluators.NewResourceClaimEvaluator(nil, extendedresourcecache.NewExtendedResourceCache(klog.Background()), nil, nil))
}
