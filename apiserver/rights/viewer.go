package rights

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const namespaces = "namespaces"

// Viewer decides what the user of one request can read, for responses that combine many objects:
// why, history, traces and the dashboard. It caches its decisions, so it must not outlive the
// request. It is safe for concurrent use. The zero Viewer can read nothing.
type Viewer struct {
	unrestricted bool
	user         user.Info
	objects      Objects // this node's replica of the cluster state
	calls        *callCounts
	authorize    func(authorizer.Attributes) bool // nil if no roles apply to the user

	mu      sync.Mutex
	decided map[access]bool
}

type access struct {
	verb, subresource string
	key               api.Key
}

// Unrestricted returns a Viewer that can read everything.
func Unrestricted() *Viewer { return &Viewer{unrestricted: true} }

// Viewer returns the Viewer of a user. Only RBAC roles count for a user who is not a cluster administrator.
func (j *Judge) Viewer(ctx context.Context, who user.Info) *Viewer {
	if j.Everything(ctx, who) == nil {
		return Unrestricted()
	}
	v := &Viewer{user: who, objects: j.config.Objects, calls: &j.calls, decided: map[access]bool{}}
	if j.roles != nil && HasRoles(who) {
		v.authorize = func(a authorizer.Attributes) bool {
			decision, _, _ := j.roles.Authorize(ctx, a) // an error is not an allow
			return decision == authorizer.DecisionAllow
		}
	}
	return v
}

// HasRoles reports whether per-object authorization applies to who: an authenticated user that is not a node.
func HasRoles(who user.Info) bool { return nameOf(who) != user.Anonymous && !IsMachine(who) }

// Unrestricted reports whether the user is a cluster administrator.
func (v *Viewer) Unrestricted() bool { return v.unrestricted }

// User returns the user of a restricted Viewer.
func (v *Viewer) User() user.Info { return v.user }

func (v *Viewer) can(a access) bool {
	if v.unrestricted || v.authorize == nil {
		return v.unrestricted
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	allowed, known := v.decided[a]
	if !known {
		resource, namespace := schema.ParseGroupResource(a.key.Resource), a.key.Namespace
		if a.key.Resource == namespaces { // a role in a namespace covers the Namespace itself
			namespace = a.key.Name
		}
		allowed = v.authorize(authorizer.AttributesRecord{
			User: v.user, Verb: a.verb, ResourceRequest: true,
			APIGroup: resource.Group, Resource: resource.Resource, Subresource: a.subresource, Namespace: namespace, Name: a.key.Name,
		})
		v.decided[a] = allowed
	}
	return allowed
}

// CanList reports whether the user can list a resource in a namespace, or in all if namespace is empty.
func (v *Viewer) CanList(resource, namespace string) bool {
	return v.can(access{verb: "list", key: api.Key{Resource: resource, Namespace: namespace}})
}

// CanListSome reports whether the user can list a resource in at least one namespace.
func (v *Viewer) CanListSome(resource string) bool {
	if v.CanList(resource, "") {
		return true
	}
	if k := api.KindFor(resource); v.objects == nil || k != nil && !k.Namespaced {
		return false
	}
	for _, namespace := range v.objects.List(namespaces, "") {
		if v.CanList(resource, namespace.Key.Name) {
			return true
		}
	}
	return false
}

// CanRead reports whether the user can get an object, or list its resource in its namespace.
func (v *Viewer) CanRead(key api.Key) bool {
	return v.CanList(key.Resource, key.Namespace) || key.Name != "" && v.can(access{verb: "get", key: key})
}

// CanReadLogs reports whether the user can get a pod's log.
func (v *Viewer) CanReadLogs(pod api.Key) bool {
	return v.can(access{verb: "get", subresource: "log", key: pod})
}

// CanReadPast reports whether the user can read what key selected at a past time. A role in a
// namespace does not extend to an earlier namespace of the same name, which may have been another team's.
func (v *Viewer) CanReadPast(key api.Key, at time.Time) bool {
	if v.CanList(key.Resource, "") {
		return true
	}
	name := key.Namespace
	if key.Resource == namespaces {
		name = key.Name
	}
	if !v.CanRead(key) {
		return false
	}
	if name == "" {
		return true
	}
	namespace := journal.GetOrSkip[*corev1.Namespace](v.objects, "", name)
	return namespace != nil && !at.Before(namespace.CreationTimestamp.Time)
}

// Require returns a gRPC error unless the user can read the object that key names. Without a name,
// the user must be able to list the resource. The error does not depend on whether the object exists.
func (v *Viewer) Require(key api.Key) error {
	if v.CanRead(key) {
		return nil
	}
	what := "list " + key.Resource
	if key.Name != "" {
		what = fmt.Sprintf("get %s %q", key.Resource, key.Name)
	}
	if key.Namespace != "" {
		return v.Deny(fmt.Sprintf("%s in the namespace %q", what, key.Namespace))
	}
	return v.Deny(what + " at the cluster scope")
}

// RequireSome returns a gRPC error unless [Viewer.CanListSome].
func (v *Viewer) RequireSome(resource string) error {
	if v.CanListSome(resource) {
		return nil
	}
	return v.Deny("list " + resource + " in any namespace")
}

// Deny returns the gRPC error for a user who cannot do what.
func (v *Viewer) Deny(what string) error {
	return status.Errorf(codes.PermissionDenied, "forbidden: user %q cannot %s: ask an administrator for a role that allows it", nameOf(v.user), what)
}

// UserName returns name, or a placeholder if name is a ServiceAccount of a namespace whose
// ServiceAccounts the user cannot list. Kubernetes' own controllers keep their names.
func (v *Viewer) UserName(name string) string {
	account, ok := strings.CutPrefix(name, "system:serviceaccount:")
	namespace, account, _ := strings.Cut(account, ":")
	isController := namespace == "kube-system" && strings.HasSuffix(account, "-controller")
	if !ok || v.CanList("serviceaccounts", namespace) || isController {
		return name
	}
	return "(a ServiceAccount of another namespace)"
}

// ActorPath returns an actor's path, and whether it is the actor of an object that the user can
// list as of a past time. The path of any other actor is cut off before the part that names an object.
func (v *Viewer) ActorPath(path string, at time.Time) (shown string, own bool) {
	if v.unrestricted {
		return path, true
	}
	parts := strings.Split(path, "/")
	nameIndex := 2 // node/pods/NAMESPACE.NAME
	if strings.HasPrefix(path, "control/controllers/") {
		nameIndex = 3 // control/controllers/RESOURCE/NAMESPACE.NAME
	}
	if len(parts) <= nameIndex {
		return path, false
	}
	namespace, _, named := strings.Cut(parts[nameIndex], ".")
	if named && slices.ContainsFunc(api.Kinds(), func(k *api.Kind) bool {
		return k.Namespaced && k.GroupResource().Resource == parts[nameIndex-1] && v.CanReadPast(api.Key{Resource: k.GroupResource().String(), Namespace: namespace}, at)
	}) {
		return path, true
	}
	return strings.Join(parts[:nameIndex], "/"), false
}
