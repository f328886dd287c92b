// Package gatewayapi defines the parts of Gateway API that the built-in ingress reads, and the
// ConfigMaps in which the leader publishes each translated Gateway to the nodes. It does no I/O.
//
// The kinds are custom resources, which the API server has validated and defaulted by their CRDs.
// The types here are subsets that decode from every stored version.
package gatewayapi

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

const (
	// Group is the API group of Gateway API.
	Group = "gateway.networking.k8s.io"
	// Controller in a GatewayClass's spec assigns that class to the built-in ingress.
	Controller = "troupe.sh/gateway-controller"
)

// The resources, as in [api.Key].
const (
	Classes    = "gatewayclasses." + Group
	Gateways   = "gateways." + Group
	HTTPRoutes = "httproutes." + Group
	GRPCRoutes = "grpcroutes." + Group
	Grants     = "referencegrants." + Group
)

// The kinds of routes.
const (
	HTTPRoute = "HTTPRoute"
	GRPCRoute = "GRPCRoute"
)

// HasStatus reports whether the built-in ingress writes the status of a resource's objects.
func HasStatus(resource string) bool {
	return slices.Contains([]string{Classes, Gateways, HTTPRoutes, GRPCRoutes}, resource)
}

// Object is an object of Gateway API.
type Object[Spec any] struct {
	Key               api.Key `json:"-"`
	Kind              string
	metav1.ObjectMeta `json:"metadata"`
	Spec              Spec
}

// The kinds. A Route is an HTTPRoute or a GRPCRoute.
type (
	Class   = Object[ClassSpec]
	Gateway = Object[GatewaySpec]
	Route   = Object[RouteSpec]
	Grant   = Object[GrantSpec]
)

// Decode reads an object from JSON, without its managed fields and annotations.
func Decode[Spec any](key api.Key, data []byte) (*Object[Spec], error) {
	o := &Object[Spec]{Key: key}
	if err := json.Unmarshal(data, o); err != nil {
		return nil, fmt.Errorf("decode %s: %w", key, err)
	}
	o.ManagedFields, o.Annotations = nil, nil
	return o, nil
}

// Reference names an object or a kind. The defaults of Group and Kind depend on the field.
type Reference struct {
	Group, Kind     *string
	Namespace, Name string
}

// Is reports whether r has the given group and kind, which must be the field's defaults.
func (r Reference) Is(group, kind string) bool {
	return (r.Group == nil || *r.Group == group) && (r.Kind == nil || *r.Kind == kind)
}

// ClassSpec is the spec of a GatewayClass.
type ClassSpec struct {
	ControllerName string
	ParametersRef  *Reference
}

// GatewaySpec is the spec of a Gateway.
type GatewaySpec struct {
	GatewayClassName string
	Listeners        []Listener
	Addresses        []struct{ Type, Value string }
	Infrastructure   struct{ ParametersRef *Reference }
	TLS              map[string]any
}

// Listener is a listener of a Gateway.
type Listener struct {
	Name, Hostname, Protocol string
	Port                     uint16
	TLS                      struct{ CertificateRefs []Reference }
	AllowedRoutes            struct {
		Kinds      []Reference
		Namespaces struct {
			From     string
			Selector *metav1.LabelSelector
		}
	}
}

// GrantSpec is the spec of a ReferenceGrant.
type GrantSpec struct {
	From []struct{ Group, Kind, Namespace string }
	To   []struct{ Group, Kind, Name string }
}

// RouteSpec is the spec of an HTTPRoute or a GRPCRoute.
type RouteSpec struct {
	ParentRefs []ParentRef
	Hostnames  []string
	Rules      []Rule
}

// ParentRef names a route's parent. The route's status repeats it.
type ParentRef struct {
	Group       *string `json:"group,omitempty"`
	Kind        *string `json:"kind,omitempty"`
	Namespace   string  `json:"namespace,omitempty"`
	Name        string  `json:"name"`
	SectionName string  `json:"sectionName,omitempty"`
	Port        uint16  `json:"port,omitempty"`
}

// Rule is a rule of a route.
type Rule struct {
	Matches                   []Match
	Filters                   []Filter
	BackendRefs               []BackendRef
	Timeouts                  struct{ Request, BackendRequest string }
	Retry, SessionPersistence map[string]any
}

// Match selects requests.
type Match struct {
	Path                 struct{ Type, Value string }
	Method               Method
	Headers, QueryParams []struct{ Type, Name, Value string }
}

// Method is a string in an HTTPRoute, and an object in a GRPCRoute.
type Method struct {
	HTTP string
	GRPC struct{ Type, Service, Method string }
}

// UnmarshalJSON implements [json.Unmarshaler].
func (m *Method) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		return json.Unmarshal(data, &m.HTTP)
	}
	return json.Unmarshal(data, &m.GRPC)
}

// Filter changes requests or responses. Type says which other field is set.
type Filter struct {
	Type                                          string
	RequestHeaderModifier, ResponseHeaderModifier HeaderFilter
	RequestRedirect, URLRewrite                   URLFilter
}

// HeaderFilter changes headers.
type HeaderFilter struct {
	Set, Add []Header
	Remove   []string
}

// Header is an HTTP header.
type Header struct{ Name, Value string }

// URLFilter is a redirect, or a rewrite, which has only Hostname and Path.
type URLFilter struct {
	Scheme, Hostname string
	Port             uint16
	StatusCode       int
	Path             *struct{ Type, ReplaceFullPath, ReplacePrefixMatch string }
}

// BackendRef is a backend of a rule.
type BackendRef struct {
	Reference
	Port    int32
	Weight  *uint32
	Filters []Filter
}

// Covers reports whether pattern matches every name that hostname matches. "" matches all names,
// and "*.example.org" those with one or more further labels.
func Covers(pattern, hostname string) bool {
	suffix, wildcard := strings.CutPrefix(pattern, "*")
	return pattern == "" || pattern == hostname || wildcard && strings.HasSuffix(hostname, suffix)
}

// Intersect returns the more specific of two hostnames, and false if no name matches both.
func Intersect(a, b string) (string, bool) {
	if Covers(a, b) {
		return b, true
	}
	return a, Covers(b, a)
}

// Unsettled reports whether an object of Gateway API has no conditions yet, or one that reports a problem.
func Unsettled(o *api.Custom) bool {
	if !HasStatus(o.Resource) {
		return false
	}
	type part struct{ Conditions []metav1.Condition }
	var status struct {
		Conditions         []metav1.Condition
		Listeners, Parents []part
	}
	data, err := json.Marshal(o.Object["status"])
	if err != nil {
		return true
	}
	if err := json.Unmarshal(data, &status); err != nil {
		return true
	}
	all := status.Conditions
	for _, p := range append(status.Listeners, status.Parents...) {
		all = append(all, p.Conditions...)
	}
	return len(all) == 0 || slices.ContainsFunc(all, func(c metav1.Condition) bool {
		trueMeansProblem := c.Type == "Conflicted" || c.Type == "PartiallyInvalid"
		return (c.Status == metav1.ConditionTrue) == trueMeansProblem
	})
}
