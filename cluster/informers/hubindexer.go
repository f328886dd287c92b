package informers

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/deviceclaims"
)

// podTerms maps each pod index that Kubernetes' controllers add to the journal's index. The
// journal term must find at least the pods that have the indexed value.
var podTerms = map[string]func(value string) (term string){
	"spec.nodeName": api.OnNode,
	"podController": func(value string) string { // NAMESPACE/KIND/NAME/UID, or NAMESPACE for pods without a controller
		parts := strings.SplitN(value, "/", 4)
		if len(parts) < 4 {
			return api.Orphans(value)
		}
		return api.OwnedBy(types.UID(parts[3]))
	},
	"pod-pvc-index": func(value string) string { // NAMESPACE/NAME
		namespace, name, _ := strings.Cut(value, "/")
		return api.Claiming(api.Key{Resource: api.Claims, Namespace: namespace, Name: name})
	},
	"podResourceClaim":         deviceclaims.ClaimTerm,
	"podResourceClaimTemplate": deviceclaims.TemplateTerm,
}

// hubIndexer is the store of a [hubInformer]. It reads the hub and its indexes, and decodes only
// the objects that a lookup finds.
type hubIndexer struct {
	indexer

	mu    sync.RWMutex
	funcs cache.Indexers
}

// LastStoreSyncResourceVersion implements [cache.Store].
func (x *hubIndexer) LastStoreSyncResourceVersion() string {
	return strconv.FormatUint(x.hub.Seq(), 10)
}

// GetIndexers implements [cache.Indexer].
func (x *hubIndexer) GetIndexers() cache.Indexers {
	x.mu.RLock()
	defer x.mu.RUnlock()
	all := x.indexer.GetIndexers()
	maps.Copy(all, x.funcs)
	return all
}

// AddIndexers implements [cache.Indexer]. It rejects an index that the journal cannot serve,
// because each lookup would have to decode all objects.
func (x *hubIndexer) AddIndexers(added cache.Indexers) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	for name := range added {
		if x.kind.GroupResource().String() != podResource {
			return fmt.Errorf("index %q of %s needs a cache: remove the resource from staysEncoded in cluster/informers", name, x.kind.Resource)
		}
		if podTerms[name] == nil {
			return fmt.Errorf("pod index %q has no counterpart in the journal: add it to podTerms in cluster/informers", name)
		}
	}
	maps.Copy(x.funcs, added)
	return nil
}

// ByIndex implements [cache.Indexer]. The journal supplies the candidates, and the controller's
// own index function decides which of them match.
func (x *hubIndexer) ByIndex(name, value string) ([]any, error) {
	if name == cache.NamespaceIndex {
		return x.list(value)
	}
	x.mu.RLock()
	valuesOf := x.funcs[name]
	x.mu.RUnlock()
	if valuesOf == nil {
		return nil, fmt.Errorf("pod index %q was not added, or is missing from podTerms in cluster/informers", name)
	}
	var pods []any
	for _, r := range x.hub.Index(podTerms[name](value), podResource) {
		pod, err := r.Object()
		if err != nil {
			return nil, err
		}
		values, err := valuesOf(pod)
		if err != nil {
			return nil, err
		}
		if slices.Contains(values, value) {
			pods = append(pods, pod)
		}
	}
	return pods, nil
}
