// Package informers provides client-go informers for embedded Kubernetes code, backed
// by this node's replica of the journal. The informers share the replica's decoded
// objects, so nothing is fetched, decoded or cached twice. The informers of large or numerous
// objects have no cache at all, so those objects stay encoded while they are unused.
package informers

import (
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/informers/admissionregistration"
	"k8s.io/client-go/informers/apps"
	"k8s.io/client-go/informers/autoscaling"
	"k8s.io/client-go/informers/batch"
	"k8s.io/client-go/informers/certificates"
	"k8s.io/client-go/informers/coordination"
	"k8s.io/client-go/informers/core"
	"k8s.io/client-go/informers/discovery"
	"k8s.io/client-go/informers/flowcontrol"
	"k8s.io/client-go/informers/internalinterfaces"
	"k8s.io/client-go/informers/networking"
	"k8s.io/client-go/informers/node"
	"k8s.io/client-go/informers/policy"
	"k8s.io/client-go/informers/rbac"
	"k8s.io/client-go/informers/resource"
	"k8s.io/client-go/informers/scheduling"
	"k8s.io/client-go/informers/storage"
	"k8s.io/client-go/informers/storagemigration"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// New returns a factory whose informers read hub. An informer is created on first use. It runs from the next
// Start until that call's channel is closed, and keeps all its handlers, so a component that restarts needs
// its own factory. Objects are shared: copy one before changing it.
func New(hub *journal.Hub) informers.SharedInformerFactory {
	return &factory{SharedInformerFactory: informers.NewSharedInformerFactory(nil, 0), hub: hub}
}

type factory struct {
	informers.SharedInformerFactory // starts and stops the informers
	hub                             *journal.Hub
	newReader                       func(*api.Kind) cache.SharedIndexInformer // set by Listers; nil: real informers are created
	customs                         customFactories
}

// InformerFor implements [informers.SharedInformerFactory].
func (f *factory) InformerFor(o runtime.Object, _ internalinterfaces.NewInformerFunc) cache.SharedIndexInformer {
	kind := api.KindOf(o)
	if kind == nil { // a programming error, and the interface cannot return one
		panic(fmt.Errorf("informer for %T: objects are not stored in this API version", o))
	}
	return f.informer(f.SharedInformerFactory, kind)
}

func (f *factory) informer(owner informers.SharedInformerFactory, kind *api.Kind) cache.SharedIndexInformer {
	if f.newReader != nil {
		return f.newReader(kind)
	}
	o := kind.New()
	return owner.InformerFor(o, func(kubernetes.Interface, time.Duration) cache.SharedIndexInformer {
		if staysEncoded(kind.GroupResource().String()) {
			return newHubInformer(f.hub, kind)
		}
		return cache.NewSharedIndexInformer(&source{f.hub, kind}, o, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	})
}

// staysEncoded reports whether a resource gets a [hubInformer]. The others get client-go's informer, which supports
// any index but keeps every object decoded.
func staysEncoded(resource string) bool {
	switch resource {
	case podResource, api.Secrets, api.ConfigMaps:
		return true
	}
	return api.IsCustom(resource)
}

// ForResource implements [informers.SharedInformerFactory].
func (f *factory) ForResource(r schema.GroupVersionResource) (informers.GenericInformer, error) {
	resource := r.GroupResource().String()
	kind := f.hub.Snapshot().KindFor(resource)
	if kind != nil && api.IsCustom(resource) { // any version will do: these callers use only metadata
		return generic{f.informer(f.customs.factoryFor(kind), kind), r.GroupResource()}, nil
	}
	if kind == nil || kind.Version != r.Version {
		return nil, fmt.Errorf("informer for %s: objects are not stored in this API version", r)
	}
	return generic{f.InformerFor(kind.New(), nil), r.GroupResource()}, nil
}

type generic struct {
	informer cache.SharedIndexInformer
	resource schema.GroupResource
}

// Informer implements [informers.GenericInformer].
func (g generic) Informer() cache.SharedIndexInformer { return g.informer }

// Lister implements [informers.GenericInformer].
func (g generic) Lister() cache.GenericLister {
	return cache.NewGenericLister(g.informer.GetIndexer(), g.resource)
}

// These overrides make each API group get its informers from f instead of the embedded factory.
// The arguments "" and nil select all namespaces and the default list options.

func (f *factory) Admissionregistration() admissionregistration.Interface {
	return admissionregistration.New(f, "", nil)
}
func (f *factory) Apps() apps.Interface                 { return apps.New(f, "", nil) }
func (f *factory) Autoscaling() autoscaling.Interface   { return autoscaling.New(f, "", nil) }
func (f *factory) Batch() batch.Interface               { return batch.New(f, "", nil) }
func (f *factory) Certificates() certificates.Interface { return certificates.New(f, "", nil) }
func (f *factory) Coordination() coordination.Interface { return coordination.New(f, "", nil) }
func (f *factory) Core() core.Interface                 { return core.New(f, "", nil) }
func (f *factory) Discovery() discovery.Interface       { return discovery.New(f, "", nil) }
func (f *factory) Flowcontrol() flowcontrol.Interface   { return flowcontrol.New(f, "", nil) }
func (f *factory) Networking() networking.Interface     { return networking.New(f, "", nil) }
func (f *factory) Node() node.Interface                 { return node.New(f, "", nil) }
func (f *factory) Policy() policy.Interface             { return policy.New(f, "", nil) }
func (f *factory) Rbac() rbac.Interface                 { return rbac.New(f, "", nil) }
func (f *factory) Resource() resource.Interface         { return resource.New(f, "", nil) }
func (f *factory) Scheduling() scheduling.Interface     { return scheduling.New(f, "", nil) }
func (f *factory) Storage() storage.Interface           { return storage.New(f, "", nil) }

func (f *factory) Storagemigration() storagemigration.Interface {
	return storagemigration.New(f, "", nil)
}
