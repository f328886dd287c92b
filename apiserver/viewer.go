package apiserver

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/rights"
)

// Viewer returns what the request's user can read.
func (s *Server) Viewer(ctx context.Context) *rights.Viewer {
	who, _ := request.UserFrom(ctx)
	return s.authorizer.Viewer(ctx, who)
}

// authorizePast returns a 403 error unless the user can read the requested objects as they were at a time. A role
// in a namespace does not reach back before the namespace's creation, because an earlier namespace of the same
// name may have been another team's.
func (s *Server) authorizePast(ctx context.Context, info *request.RequestInfo, at time.Time) *apierrors.StatusError {
	resource := schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}
	key := api.Key{Resource: resource.String(), Namespace: info.Namespace, Name: info.Name}
	if key.Resource == "namespaces" {
		key.Namespace = "" // RequestInfo has a Namespace's own name there
	}
	switch v := s.Viewer(ctx); {
	case v.CanReadPast(key, at):
		return nil
	case v.CanRead(key):
		return apierrors.NewForbidden(resource, info.Name, fmt.Errorf("the namespace %q was created after %s: specify a later time", info.Namespace, at.Format(time.RFC3339)))
	}
	return s.Everything(ctx) // nil only for a cluster administrator
}
