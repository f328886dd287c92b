package guests

import (
	"context"
	"sync"
	"time"

	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/cel/openapi/resolver"
	"k8s.io/apiserver/pkg/quota/v1/generic"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/restmapper"
	"k8s.io/kubernetes/pkg/controller"
	"k8s.io/kubernetes/pkg/controller/disruption"
	"k8s.io/kubernetes/pkg/controller/resourcequota"
	"k8s.io/kubernetes/pkg/controller/ttlafterfinished"
	"k8s.io/kubernetes/pkg/controller/validatingadmissionpolicystatus"
	"k8s.io/kubernetes/pkg/quota/v1/install"

	"github.com/troupe-sh/troupe/cluster/informers"
)

// policies lists the guests (embedded Kubernetes controllers) for disruption budgets, Job TTLs, quotas and
// admission policies. The number passed to each Run is the controller's worker count.
var policies = []Guest{
	{
		Name: "disruption", Why: "computes the disruptions that each PodDisruptionBudget allows", Kinds: []string{"poddisruptionbudgets.policy"},
		Account: "disruption-controller", Package: controllers + "disruption",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			// The controller reads a custom workload's replicas through scales, whose discovery is refreshed to find
			// new CRDs. ByLabels finds a budget's pods in the label index, where upstream scans the namespace.
			scales, err := newScales(h)
			if err != nil {
				return nil, err
			}
			core, apps := h.Informers.Core().V1(), h.Informers.Apps().V1()
			c := disruption.NewDisruptionController(ctx, informers.ByLabels(h.Hub, core.Pods()), h.Informers.Policy().V1().PodDisruptionBudgets(), core.ReplicationControllers(),
				apps.ReplicaSets(), apps.Deployments(), apps.StatefulSets(), h.Client, scales.mapper, scales, scales.discovery)
			return scales.withRediscovery(func(ctx context.Context) { c.Run(ctx, 1) }), nil
		},
	},
	{
		Name: "ttl", Why: "deletes finished Jobs when their TTL expires", Kinds: []string{"jobs.batch"},
		Account: "ttl-after-finished-controller", Package: controllers + "ttlafterfinished",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			// The controller compares TTLs with the wall clock. Its informer and client are wrapped, so that a jump
			// of that clock does not delete Jobs early.
			jobs, err := newTimedJobs(h)
			if err != nil {
				return nil, err
			}
			c := ttlafterfinished.New(ctx, jobs, timedClient{h.Client, jobs})
			return func(ctx context.Context) { c.Run(ctx, 5) }, nil
		},
	},
	{
		Name: "quota", Why: "tracks the usage of each ResourceQuota", Kinds: []string{"resourcequotas"},
		Account: "resourcequota-controller", Package: controllers + "resourcequota",
		New: newQuota,
	},
	{
		Name: "typecheck", Why: "type-checks the expressions of ValidatingAdmissionPolicies",
		Kinds:   []string{"validatingadmissionpolicies.admissionregistration.k8s.io"},
		Account: "validatingadmissionpolicy-status-controller", Package: controllers + "validatingadmissionpolicystatus",
		New: func(_ context.Context, h Host) (func(context.Context), error) {
			c, err := validatingadmissionpolicystatus.NewController(h.Informers.Admissionregistration().V1().ValidatingAdmissionPolicies(),
				h.Client.AdmissionregistrationV1().ValidatingAdmissionPolicies(), &validating.TypeChecker{
					SchemaResolver: &resolver.ClientDiscoveryResolver{Discovery: h.Client.Discovery()},
					RestMapper:     restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(h.Client.Discovery())),
				})
			return func(ctx context.Context) { c.Run(ctx, 5) }, err
		},
	},
}

const (
	quotaResyncPeriod = 5 * time.Minute  // full recalculation of quota usage
	discoveryPeriod   = 30 * time.Second // refresh of API discovery
)

func newQuota(ctx context.Context, h Host) (func(context.Context), error) {
	counts, err := install.NewQuotaConfigurationForControllers(generic.ListerFuncForResourceFunc(h.Informers.ForResource), h.Informers)
	if err != nil {
		return nil, err
	}
	started := make(chan struct{}) // informers start on first use
	close(started)
	resources := h.Client.Discovery().ServerPreferredNamespacedResources
	c, err := resourcequota.NewController(ctx, &resourcequota.ControllerOptions{
		QuotaClient: h.Client.CoreV1(), ResourceQuotaInformer: h.Informers.Core().V1().ResourceQuotas(),
		ResyncPeriod: controller.StaticResyncPeriodFunc(quotaResyncPeriod), ReplenishmentResyncPeriod: controller.StaticResyncPeriodFunc(0),
		Registry: generic.NewRegistry(counts.Evaluators()), DiscoveryFunc: resources, IgnoredResourcesFunc: counts.IgnoredResources,
		InformersStarted: started, InformerFactory: h.Informers, UpdateFilter: install.DefaultUpdateFilter(),
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) {
		var wg sync.WaitGroup
		wg.Go(func() { c.Sync(ctx, resources, discoveryPeriod) })
		c.Run(ctx, 5)
		wg.Wait()
	}, nil
}
