// Package admission runs Kubernetes' admission plugins in their standard order: limit ranges,
// quotas, classes, webhooks and policies. A plugin that has no objects to enforce adds no
// cost.
package admission

import (
	"context"
	"fmt"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/initializer"
	"k8s.io/apiserver/pkg/admission/plugin/resourcequota"
	webhook "k8s.io/apiserver/pkg/admission/plugin/webhook/initializer"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	serverstorage "k8s.io/apiserver/pkg/server/storage"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	kinformers "k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/quota/v1/install"

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/apiserver/admission/internal/wakeprobe"
	"github.com/troupe-sh/troupe/apiserver/admission/internal/webhookfailures"
	"github.com/troupe-sh/troupe/apiserver/reach"
	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Config holds the dependencies of a Chain.
type Config struct {
	Hub        *journal.Hub // the local replica of the cluster's state
	API        *rest.Config // the API server's loopback client
	Authorizer authorizer.Authorizer
	Done       <-chan struct{} // stops the informers; nil: they run until the process exits
	// BuiltIn is the API server's own validation, such as Pod Security. [Chain.Pods] calls it
	// after mutation and before the validating plugins.
	BuiltIn func(context.Context, kadmission.Attributes) error
}

// Chain runs the admission plugins. It is safe for concurrent use.
type Chain struct {
	config  Config
	plugins []*lazyPlugin

	failures webhookfailures.Tracker
}

var (
	_ kadmission.MutationInterface   = (*Chain)(nil)
	_ kadmission.ValidationInterface = (*Chain)(nil)
)

// lazyPlugin is a plugin's description (see parts.go) with its instance, which is created on first use.
type lazyPlugin struct {
	pluginSpec
	plugin func() (kadmission.Interface, error)
}

// New returns a Chain. Each plugin is created on first use.
func New(c Config) *Chain {
	if c.Done == nil {
		c.Done = make(chan struct{})
	}
	chain := &Chain{config: c}
	sharedInformers := sync.OnceValue(func() kinformers.SharedInformerFactory { return informers.New(c.Hub) })
	for _, p := range pluginSpecs {
		chain.plugins = append(chain.plugins, &lazyPlugin{p, sync.OnceValues(func() (kadmission.Interface, error) {
			if !p.needsInformers {
				return initPlugin(chain, p, informers.Listers(c.Hub))
			}
			plugin, err := initPlugin(chain, p, sharedInformers())
			sharedInformers().Start(c.Done)
			return plugin, err
		})})
	}
	return chain
}

// initPlugin creates and initializes a plugin. As a method, it would make importers compile client-go's generic informers.
func initPlugin(c *Chain, p pluginSpec, objects kinformers.SharedInformerFactory) (kadmission.Interface, error) {
	client, err := kubernetes.NewForConfig(c.config.API)
	if err != nil {
		return nil, err
	}
	unstructured, err := dynamic.NewForConfig(c.config.API)
	if err != nil {
		return nil, err
	}
	evaluators, err := install.NewQuotaConfigurationForAdmission(objects, quotaResources)
	if err != nil {
		return nil, err
	}
	plugins := kadmission.NewPlugins()
	p.register(plugins)
	mapper := restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(client.Discovery()))
	return plugins.InitPlugin(p.name, nil, kadmission.PluginInitializers{
		initializer.New(client, unstructured, objects, c.config.Authorizer, utilfeature.DefaultFeatureGate,
			kubescheme.EffectiveVersion(), c.config.Done, mapper),
		webhook.NewPluginInitializer(reach.GuardRedirects, reach.New(c.config.Hub)), // reach resolves a webhook's Service to an address
		quotaInitializer{evaluators},
		exclusionInitializer{},
	})
}

// quotaResources are the resources for which quotas track more than an object count.
var quotaResources = func() *serverstorage.ResourceConfig {
	r := serverstorage.NewResourceConfig()
	r.EnableVersions(corev1.SchemeGroupVersion)
	return r
}()

// appliesTo reports whether the plugin applies to a resource in the given state.
func (p *pluginSpec) appliesTo(resource string, state *journal.State) bool {
	if len(p.resources) > 0 && !slices.Contains(p.resources, resource) {
		return false
	}
	configured := len(p.enabledBy) == 0 || slices.ContainsFunc(p.enabledBy, state.Any)
	return configured && (p.enabledIf == nil || p.enabledIf(state))
}

// forEachPlugin calls yield for each plugin that applies to a request, until one fails.
func (c *Chain) forEachPlugin(ctx context.Context, a kadmission.Attributes, yield func(kadmission.Interface) error) error {
	resource, state := a.GetResource().GroupResource().String(), c.config.Hub.Snapshot()
	for _, m := range c.plugins {
		skipped := m.name == resourcequota.PluginName && a.IsDryRun() && skipsQuotas(ctx)
		if skipped || !m.appliesTo(resource, state) {
			continue
		}
		plugin, err := m.plugin()
		if err != nil {
			return apierrors.NewInternalError(fmt.Errorf("admission by %s: %w", m.name, err))
		}
		if !plugin.Handles(a.GetOperation()) {
			continue
		}
		// Some plugins need objects that a controller may not have created yet.
		if m.wait != nil {
			m.wait(ctx, c.config.Hub, a)
		}
		if err := yield(plugin); err != nil {
			return err
		}
	}
	return nil
}

// Handles implements [kadmission.Interface].
func (c *Chain) Handles(kadmission.Operation) bool { return true }

// Admit implements [kadmission.MutationInterface]. It runs the plugins a second time if one requests reinvocation.
// Before that, it gives a new pod of a scale-to-zero workload a TCP readiness probe if it has none, so that held
// connections are not released before the pod listens.
func (c *Chain) Admit(ctx context.Context, a kadmission.Attributes, o kadmission.ObjectInterfaces) error {
	if pod, ok := a.GetObject().(*core.Pod); ok && a.GetOperation() == kadmission.Create {
		wakeprobe.Add(c.config.Hub.Snapshot(), a.GetNamespace(), pod)
	}
	admit := func() error {
		return c.forEachPlugin(ctx, a, func(p kadmission.Interface) error {
			if m, ok := p.(kadmission.MutationInterface); ok {
				err := m.Admit(ctx, a, o)
				// recordCall keeps track of failing webhooks, and returns err unchanged.
				return c.recordCall(ctx, p, a, err)
			}
			return nil
		})
	}
	err := admit()
	if again := a.GetReinvocationContext(); err == nil && again.ShouldReinvoke() {
		again.SetIsReinvoke()
		return admit()
	}
	return err
}

// Validate implements [kadmission.ValidationInterface].
func (c *Chain) Validate(ctx context.Context, a kadmission.Attributes, o kadmission.ObjectInterfaces) error {
	return c.forEachPlugin(ctx, a, func(p kadmission.Interface) error {
		if v, ok := p.(kadmission.ValidationInterface); ok {
			err := v.Validate(ctx, a, o)
			return c.recordCall(ctx, p, a, err)
		}
		return nil
	})
}
