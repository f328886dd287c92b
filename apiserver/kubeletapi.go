package apiserver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net/http"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/troupe-sh/troupe/apiserver/kubelet"
)

// KubeletPages returns the endpoints of a node's kubelet API, by path. They read only the
// local replica, so they work without a leader.
func (s *Server) KubeletPages(node string) map[string]http.Handler {
	pages := map[string]http.Handler{healthzPath: http.HandlerFunc(serveOK)}
	for _, path := range kubelet.Paths {
		if page := s.config.Metrics[path]; page != nil {
			pages[path] = page
		}
	}
	for path, include := range podLists {
		pages[path] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			list, err := podsOn(s.config.Store.Hub().Snapshot(), node, include)
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			list.Kind, list.APIVersion = "PodList", "v1"
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(list) // fails only if the client is gone
		})
	}
	return pages
}

// ReviewKubelet authenticates a request to a node's kubelet API like one to the API server, and
// authorizes it on the subresources of that Node. Only server nodes can review.
func (s *Server) ReviewKubelet(ctx context.Context, node string, q kubelet.Request) kubelet.Decision {
	r := (&http.Request{Header: http.Header{"Authorization": {q.Authorization}}, TLS: &tls.ConnectionState{}}).WithContext(ctx)
	if q.Certificate != nil {
		c, err := x509.ParseCertificate(q.Certificate)
		if err != nil {
			return kubelet.Decision{Reason: "invalid client certificate: " + err.Error()}
		}
		r.TLS.PeerCertificates = []*x509.Certificate{c}
	}
	who, err := s.authenticate(r)
	switch {
	case err != nil:
		return kubelet.Decision{Reason: err.Error()}
	case userName(who) == user.Anonymous:
		return kubelet.Decision{Reason: "the request has no valid bearer token or client certificate"}
	}
	for _, subresource := range q.Subresources {
		decision, _, _ := s.authorizer.Authorize(ctx, authorizer.AttributesRecord{
			User: who, Verb: q.Verb, APIVersion: "v1", Resource: "nodes", Subresource: subresource, Name: node, ResourceRequest: true,
		})
		if decision == authorizer.DecisionAllow {
			return kubelet.Decision{User: who.GetName(), Allowed: true}
		}
	}
	return kubelet.Decision{User: who.GetName()}
}
