package apiserver

import (
	"context"
	"net/http"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// firstCRDTimeout limits how long withFirstCRD delays a response.
const firstCRDTimeout = 10 * time.Second

// withFirstCRD delays the response to a CRD's creation while the custom resource server starts, until the CRD has
// conditions. Kubernetes sets them within milliseconds, and "kubectl wait" up to 1.34 fails without them.
func (s *Server) withFirstCRD(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.customResources.Handler() != nil || !mayCreateCRD(r) {
			h.ServeHTTP(w, r)
			return
		}
		response := &responseRecorder{header: w.Header()}
		h.ServeHTTP(response, r)
		if response.code == http.StatusCreated {
			ctx, cancel := context.WithTimeout(r.Context(), firstCRDTimeout)
			defer cancel()
			_ = s.config.Store.Hub().Until(ctx, allCRDsHaveConditions, api.Definitions) // the CRD is stored in any case
		}
		w.WriteHeader(response.code)
		_, _ = w.Write(response.body) // fails only if the client has disconnected
	})
}

// mayCreateCRD includes patches because of server-side apply.
func mayCreateCRD(r *http.Request) bool {
	info, ok := request.RequestInfoFrom(r.Context())
	if !ok || info.Verb != "create" && info.Verb != "patch" {
		return false
	}
	return schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}.String() == api.Definitions
}

func allCRDsHaveConditions(state *journal.State) bool {
	return !slices.ContainsFunc(state.List(api.Definitions, ""), func(record *journal.Record) bool {
		crd := record.Outline()
		return crd != nil && len(crd.Status.Conditions) == 0
	})
}
