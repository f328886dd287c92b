package informers_test

import (
	"runtime"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/internal/must"
)

// A single ResourceQuota starts informers for these resources in all namespaces.
func TestInformersDoNotKeepSecretsOrConfigMapsDecoded(t *testing.T) {
	meta := metav1.ObjectMeta{Namespace: "a", Name: "release"}
	for _, object := range []api.Object{&corev1.Secret{ObjectMeta: meta}, &corev1.ConfigMap{ObjectMeta: meta}} {
		synctest.Test(t, func(t *testing.T) {
			resource := api.KeyOf(object).Resource
			h := newPodHub(t)
			factory := informers.New(h.Hub)
			informer := must.Get(factory.ForResource(corev1.SchemeGroupVersion.WithResource(resource)))(t)
			added := 0
			must.Get(informer.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: func(any) { added++ }}))(t)
			factory.StartWithContext(t.Context())
			t.Cleanup(factory.Shutdown)
			synctest.Wait()
			h.apply(h.put(object), h.put(namedPod("unrelated")))
			synctest.Wait()
			if added != 1 {
				t.Errorf("%s: got %d additions, want 1", resource, added)
			}

			h.Snapshot().TidyAll()
			h.Snapshot().TidyAll()
			runtime.GC()
			h.decodes.Store(0)
			must.Get(informer.Lister().ByNamespace(meta.Namespace).Get(meta.Name))(t)
			if h.decodes.Load() != 1 {
				t.Errorf("%s: the unused object stayed decoded", resource)
			}
		})
	}
}
