package apiserver

import (
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/registry/rest"
	_ "k8s.io/kubernetes/pkg/apis/authentication/install" // registers the kinds with kubescheme.Scheme
	_ "k8s.io/kubernetes/pkg/apis/authorization/install"  // the same
	"k8s.io/kubernetes/pkg/registry/authentication/selfsubjectreview"
	"k8s.io/kubernetes/pkg/registry/authentication/tokenreview"
	"k8s.io/kubernetes/pkg/registry/authorization/localsubjectaccessreview"
	"k8s.io/kubernetes/pkg/registry/authorization/selfsubjectaccessreview"
	"k8s.io/kubernetes/pkg/registry/authorization/selfsubjectrulesreview"
	"k8s.io/kubernetes/pkg/registry/authorization/subjectaccessreview"

	"github.com/troupe-sh/troupe/api/kubescheme"
)

// reviews returns the authentication and authorization review resources, which are not stored.
func (s *Server) reviews() map[schema.GroupVersion]map[string]rest.Storage {
	return map[schema.GroupVersion]map[string]rest.Storage{
		authenticationv1.SchemeGroupVersion: {
			"selfsubjectreviews": selfsubjectreview.NewREST(),
			"tokenreviews":       tokenreview.NewREST(s.tokens, s.audiences()),
		},
		authorizationv1.SchemeGroupVersion: {
			"localsubjectaccessreviews": localsubjectaccessreview.NewREST(s.authorizer, kubescheme.Scheme),
			"selfsubjectaccessreviews":  selfsubjectaccessreview.NewREST(s.authorizer, kubescheme.Scheme),
			"selfsubjectrulesreviews":   selfsubjectrulesreview.NewREST(s.authorizer),
			"subjectaccessreviews":      subjectaccessreview.NewREST(s.authorizer, kubescheme.Scheme),
		},
	}
}
