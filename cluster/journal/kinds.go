package journal

import (
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
)

// customKinds lazily caches the kinds of custom resources. Successive states share the cache. It is
// replaced when a CRD changes, or when a custom object whose CRD is missing changes.
type customKinds struct {
	once       sync.Once
	all        []*api.Kind
	byResource map[string]*api.Kind
	byKind     map[schema.GroupKind]*api.Kind
}

// Kinds lists the built-in kinds and then the custom kinds, in a fixed order.
func (s *State) Kinds() []*api.Kind {
	builtin := api.Kinds()
	custom := s.customKinds().all
	return append(slices.Clip(builtin), custom...) // Clip keeps append from writing to the shared array
}

// KindFor returns the kind of an [api.Key]'s resource, or nil.
func (s *State) KindFor(resource string) *api.Kind {
	if k := api.KindFor(resource); k != nil {
		return k
	}
	return s.customKinds().byResource[resource]
}

// KindNamed returns the kind with that group and name, as used in object references, or nil.
func (s *State) KindNamed(name schema.GroupKind) *api.Kind {
	for _, k := range api.Kinds() {
		if k.Kind == name.Kind && k.Group == name.Group {
			return k
		}
	}
	return s.customKinds().byKind[name]
}

func (s *State) hasCRD(resource string) bool {
	_, ok := s.Get(api.Key{Resource: api.Definitions, Name: resource})
	return ok
}

func (s *State) customKinds() *customKinds {
	s.kindCache.once.Do(func() { s.kindCache.load(s) })
	return s.kindCache
}

func (c *customKinds) load(s *State) {
	c.byResource = map[string]*api.Kind{}
	c.byKind = map[schema.GroupKind]*api.Kind{}
	for _, r := range s.List(api.Definitions, "") {
		if outline := r.Outline(); outline != nil { // the CRD without its schemas
			c.add(r.Key.Name, api.Defined(outline))
		}
	}
	// Objects can outlive a CRD that was force-deleted. Every resource that was written has a watch history, so
	// s.histories includes the resources of such objects.
	for history := range s.histories.all {
		if resource := history.resource; api.IsCustom(resource) && c.byResource[resource] == nil {
			if all := s.List(resource, ""); len(all) > 0 {
				if o, err := all[0].Peek(); err == nil { // any of the objects shows the kind
					c.add(resource, api.KindOf(o))
				}
			}
		}
	}
}

func (c *customKinds) add(resource string, k *api.Kind) {
	if k == nil {
		return
	}
	c.all = append(c.all, k)
	c.byResource[resource] = k
	if c.byKind[k.GroupKind()] == nil { // on a name conflict the first CRD wins
		c.byKind[k.GroupKind()] = k
	}
}
