package ingressapi

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// Path is a path of a host, or the default backend of an Ingress without rules. Of the Ingresses
// that have equal Paths, only the oldest gets the requests.
type Path struct {
	host, path       string
	exact, isDefault bool
}

// DefaultPath is the [Path] of an Ingress that has only a default backend.
var DefaultPath = Path{isDefault: true}

// Host returns the path's host.
func (p Path) Host() string { return p.host }

// String describes the path for messages.
func (p Path) String() string {
	if p.isDefault {
		return "the default backend"
	}
	return "path " + p.host + cmp.Or(p.path, "/")
}

// PathOf returns the identity of a path of host.
func PathOf(host string, p networkingv1.HTTPIngressPath) Path {
	if ptr.Deref(p.PathType, "") == networkingv1.PathTypeExact {
		return Path{host: host, path: p.Path, exact: true}
	}
	return Path{host: host, path: strings.TrimRight(p.Path, "/")}
}

// Paths returns the distinct paths of ing.
func Paths(ing *networkingv1.Ingress) (all []Path) {
	if ing.Spec.DefaultBackend != nil && len(ing.Spec.Rules) == 0 {
		return []Path{DefaultPath}
	}
	listed := map[Path]bool{}
	for _, rule := range ing.Spec.Rules {
		for _, p := range PathsOf(rule) {
			if path := PathOf(rule.Host, p); !listed[path] {
				listed[path] = true
				all = append(all, path)
			}
		}
	}
	return all
}

// Sharers yields the served Ingresses that have a path, oldest first.
func (x *Index) Sharers(p Path) iter.Seq[*networkingv1.Ingress] {
	return func(yield func(*networkingv1.Ingress) bool) {
		for _, key := range x.paths[p] {
			if !yield(x.ingresses[key]) {
				return
			}
		}
	}
}

// Contested reports whether a served Ingress outside a namespace claims exactly host.
func (x *Index) Contested(host, namespace string) bool {
	return x.namespaceClaims[hostClaim{host, namespace}] < len(x.claims[host])
}

type hostClaim struct{ host, namespace string }

// searchByAge finds ing among keys, which are sorted by age.
func (x *Index) searchByAge(keys []api.Key, ing *networkingv1.Ingress) (int, bool) {
	return slices.BinarySearchFunc(keys, ing, func(k api.Key, ing *networkingv1.Ingress) int { return CompareAge(x.ingresses[k], ing) })
}

// addByAge inserts the key of an Ingress into lists[list], which is sorted oldest first.
func addByAge[K comparable](x *Index, lists map[K][]api.Key, list K, key api.Key) {
	if i, found := x.searchByAge(lists[list], x.ingresses[key]); !found {
		lists[list] = slices.Insert(lists[list], i, key)
	}
}

func removeByAge[K comparable](x *Index, lists map[K][]api.Key, list K, key api.Key) {
	if i, found := x.searchByAge(lists[list], x.ingresses[key]); found {
		lists[list] = slices.Delete(lists[list], i, i+1)
	}
	if len(lists[list]) == 0 {
		delete(lists, list)
	}
}
