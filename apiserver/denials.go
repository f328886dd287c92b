package apiserver

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/repeats"
	"github.com/troupe-sh/troupe/messages"
)

// This file tells "troupe why" which API requests of pods RBAC denies, and which pods get any request through.

const (
	// maxRequestLength bounds the text that a pod can make the server remember for one request.
	maxRequestLength = 400
	// bindingTime is how long a new pod can normally wait for the RoleBinding that was deployed with it.
	bindingTime = time.Minute
	// minSweepSize is the number of pods below which those that were deleted are not worth searching for.
	minSweepSize = 64
)

// podDenials counts the API requests of pods that RBAC has denied.
type podDenials = repeats.Counter[podIdentity, podRequest]

type podIdentity struct{ namespace, account, name, uid string }

func (p podIdentity) key() api.Key {
	return api.Key{Resource: "pods", Namespace: p.namespace, Name: p.name}
}

type podRequest struct{ verb, group, resource, subresource, namespace, name string }

// clone copies the fields, which are substrings of the whole request line.
func (r podRequest) clone() podRequest {
	c := strings.Clone
	return podRequest{c(r.verb), c(r.group), c(r.resource), c(r.subresource), c(r.namespace), c(r.name)}
}

// podRequestOf returns false unless a is a request for a resource that came with a pod's token.
func podRequestOf(a authorizer.Attributes) (podIdentity, podRequest, bool) {
	if a.GetUser() == nil || !a.IsResourceRequest() || len(a.GetPath())+len(a.GetName()) > maxRequestLength {
		return podIdentity{}, podRequest{}, false
	}
	name, uid := a.GetUser().GetExtra()[serviceaccount.PodNameKey], a.GetUser().GetExtra()[serviceaccount.PodUIDKey]
	if len(name) != 1 || len(uid) != 1 {
		return podIdentity{}, podRequest{}, false
	}
	namespace, account, err := serviceaccount.SplitUsername(a.GetUser().GetName())
	request := podRequest{a.GetVerb(), a.GetAPIGroup(), a.GetResource(), a.GetSubresource(), a.GetNamespace(), a.GetName()}
	return podIdentity{namespace, account, name[0], uid[0]}, request, err == nil
}

func (s *Server) recordDenial(a authorizer.Attributes) {
	if pod, request, ok := podRequestOf(a); ok {
		s.denials.Add(pod, request.clone(), time.Now())
	}
}

// recordAllowed ignores the reviews of a client's own permissions, which every user can create.
func (s *Server) recordAllowed(a authorizer.Attributes) {
	if pod, request, ok := podRequestOf(a); ok && !strings.HasPrefix(request.resource, "selfsubject") {
		s.allowed.add(pod, request, s.podExists)
	}
}

func (s *Server) podExists(pod podIdentity) bool {
	if s.config.Store == nil {
		return false
	}
	p := journal.MustGet[*corev1.Pod](s.config.Store.Hub(), pod.namespace, pod.name)
	return p != nil && string(p.UID) == pod.uid
}

// allowedRequests holds the last allowed request of each pod. It does not expire, because one request can be all that
// an app needs. The zero value is empty.
type allowedRequests struct {
	mu        sync.Mutex
	byPod     map[podIdentity]podRequest
	sweepSize int // at which deleted pods are dropped
}

func (r *allowedRequests) add(pod podIdentity, request podRequest, exists func(podIdentity) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byPod[pod] == request {
		return
	}
	if len(r.byPod) >= r.sweepSize {
		r.sweep(exists)
	}
	r.byPod[pod] = request.clone()
}

// list returns the requests of the pods that exist.
func (r *allowedRequests) list(exists func(podIdentity) bool) map[podIdentity]podRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sweep(exists)
	return maps.Clone(r.byPod)
}

func (r *allowedRequests) sweep(exists func(podIdentity) bool) {
	kept := map[podIdentity]podRequest{}
	for pod, request := range r.byPod {
		if exists(pod) {
			kept[pod] = request
		}
	}
	r.byPod, r.sweepSize = kept, max(2*len(kept), minSweepSize)
}

// isAllowed authorizes an earlier request again, because the pod's permissions may have changed since.
func (s *Server) isAllowed(ctx context.Context, pod podIdentity, r podRequest) bool {
	who := &user.DefaultInfo{
		Name:   serviceaccount.MakeUsername(pod.namespace, pod.account),
		Groups: append(serviceaccount.MakeGroupNames(pod.namespace), user.AllAuthenticated),
	}
	decision, _, _ := s.authorizer.Authorize(ctx, authorizer.AttributesRecord{ // an error is no permission
		User: who, ResourceRequest: true, Verb: r.verb, APIGroup: r.group, Resource: r.resource, Subresource: r.subresource, Namespace: r.namespace, Name: r.name,
	})
	return decision == authorizer.DecisionAllow
}

// ObserveDenials reports to "troupe why", for each pod, its most frequent request that is still forbidden. It also
// reports the pods with a request that is still allowed, because another server may have seen only their denials.
func (s *Server) ObserveDenials(ctx context.Context) (found []*messages.Observation, _ error) {
	for pod, request := range s.allowed.list(s.podExists) {
		if s.isAllowed(ctx, pod, request) {
			found = append(found, why.Observation(view.AllowedRequestsKey(types.UID(pod.uid)), "", &messages.Reason{}))
		}
	}
	for pod, failures := range s.denials.Recent(time.Now()) {
		if i := slices.IndexFunc(failures, func(f repeats.Failure[podRequest]) bool { return !s.isAllowed(ctx, pod, f.Key) }); i >= 0 {
			found = append(found, why.Observation(pod.key(), types.UID(pod.uid), denialReason(pod, failures[i])))
		}
	}
	return found, nil
}

// denialReason explains a denied request and how to grant it. It is a warning if the denials persist.
func denialReason(pod podIdentity, f repeats.Failure[podRequest]) *messages.Reason {
	d := f.Key
	resource := strings.TrimSuffix(d.resource+"."+d.group, ".")    // RESOURCE[.GROUP]
	resource = strings.TrimSuffix(resource+"/"+d.subresource, "/") // and [/SUBRESOURCE]
	scope, grant := "at the cluster scope", "a ClusterRole and a ClusterRoleBinding"
	if d.namespace != "" {
		scope, grant = "in the namespace "+d.namespace, "a Role and a RoleBinding there"
	}
	r := why.Waiting(catalog.APIRequestsForbidden, "is forbidden to %s %s %s: grant that to the ServiceAccount %s with %s", d.verb, resource, scope, pod.account, grant)
	if f.Persistent() {
		r = why.Warn(r)
	}
	if f.Persistent() && f.Last.Sub(f.First) >= bindingTime {
		r = why.As(catalog.KeepsTrying, r)
	}
	r = why.Since(r, f.First, time.Time{})
	return why.Of("its app", r) // the subject of the sentence
}
