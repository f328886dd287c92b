package feed

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A node that sees Ingresses also sees all of Traefik's Middlewares, and their Secrets for basic authentication.

func (v *view) seesMiddlewares(resource string) bool {
	return v.classes != nil && v.version > viewWithoutMiddlewares && ingressapi.IsMiddleware(resource)
}

func (v *view) middlewares(s *journal.State) (all []viewEvent) {
	for _, resource := range ingressapi.IndexResources {
		if v.seesMiddlewares(resource) {
			for _, r := range s.List(resource, "") {
				all = append(all, viewEvent{key: r.Key, record: r})
			}
		}
	}
	return all
}

func middlewareSecrets(r *journal.Record) []api.Key {
	o, _ := r.Object() // an unreadable Middleware must not cut the node off from its pods
	if custom, ok := o.(*api.Custom); ok {
		return ingressapi.DecodeMiddleware(custom).Sources()
	}
	return nil
}
