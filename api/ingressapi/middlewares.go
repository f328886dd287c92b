package ingressapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/api"
)

// The resources of Traefik's Middlewares, as in [api.Key].
const (
	Middlewares       = "middlewares.traefik.io"
	LegacyMiddlewares = "middlewares.traefik.containo.us"
)

const (
	// MiddlewaresAnnotation of an Ingress lists its Middlewares.
	MiddlewaresAnnotation = TraefikPrefix + "router.middlewares"
	// ShareHeadersAnnotation of a Middleware that sets request headers lists the other namespaces
	// that may use it, like [ShareAnnotation].
	ShareHeadersAnnotation = "troupe.sh/share-headers-with"

	// MaxMiddlewares limits the Middlewares of one Ingress, including those in chains.
	MaxMiddlewares = 32

	maxMiddlewareBytes = 64 << 10
)

// MiddlewareIDKey stands for all Middlewares with an ID, such as in [Index.Users].
func MiddlewareIDKey(id string) api.Key { return api.Key{Resource: Middlewares, Name: id} }

// IsMiddleware reports whether a resource holds Middlewares.
func IsMiddleware(resource string) bool {
	return resource == Middlewares || resource == LegacyMiddlewares
}

// Middleware is a decoded Middleware of Traefik.
type Middleware struct {
	Key        api.Key
	Spec       MiddlewareSpec
	SharedWith NamespaceSet // from [ShareHeadersAnnotation]
	Err        error        // why it cannot be used

	created time.Time
	cost    Cost // its share of the route table, which counts against [NamespaceLimit]
}

// DecodeMiddleware reads a Middleware. Any type or field that is not implemented is an error,
// because it may control access.
func DecodeMiddleware(o *api.Custom) *Middleware {
	m := &Middleware{Key: api.KeyOf(o), created: o.GetCreationTimestamp().Time, SharedWith: parseNamespaces(o.GetAnnotations()[ShareHeadersAnnotation])}
	types, _ := o.Object["spec"].(map[string]any)
	data, _ := json.Marshal(types) // it was decoded from JSON
	switch {
	case len(types) != 1:
		m.Err = errors.New("its spec must have exactly one type")
	case len(data) > maxMiddlewareBytes:
		m.Err = fmt.Errorf("its spec exceeds %d KiB", maxMiddlewareBytes>>10)
	default:
		m.cost = Cost{Rules: 1, Bytes: len(data)}
		m.Err = decodeMiddlewareSpec(data, &m.Spec)
	}
	return m
}

// decodeMiddlewareSpec decodes JSON into spec, and reports an unknown field as unsupported.
func decodeMiddlewareSpec(data []byte, spec *MiddlewareSpec) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(spec)
	if err == nil {
		return nil
	}
	if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // this error has no type
		return fmt.Errorf("%.80s is not supported", name)
	}
	return err
}

// Sources returns the key of the Secret that a node needs for m, if any.
func (m *Middleware) Sources() []api.Key {
	if m.Err != nil || m.Spec.BasicAuth == nil {
		return nil
	}
	return []api.Key{{Resource: api.Secrets, Namespace: m.Key.Namespace, Name: m.Spec.BasicAuth.Secret}}
}

// MiddlewareID returns the name by which Traefik refers to a Middleware, without "@kubernetescrd".
// Different keys can have the same ID.
func MiddlewareID(key api.Key) string {
	return strings.Join(strings.FieldsFunc(key.Namespace+"-"+key.Name, func(r rune) bool { return r == '-' || r == '.' }), "-")
}

// Middlewares returns the Middlewares with an ID, oldest first. The caller must not modify the result.
func (x *Index) Middlewares(id string) []*Middleware { return x.middlewares[id] }

// Middleware returns the Middleware with a key, or nil.
func (x *Index) Middleware(key api.Key) *Middleware {
	for _, m := range x.middlewares[MiddlewareID(key)] {
		if m.Key == key {
			return m
		}
	}
	return nil
}

// seeMiddleware replaces a Middleware and its cost in the index, or removes both if o is nil.
func (x *Index) seeMiddleware(key api.Key, o api.Object) {
	id := MiddlewareID(key)
	all := x.middlewares[id]
	if was := x.Middleware(key); was != nil {
		all = slices.DeleteFunc(all, func(m *Middleware) bool { return m == was })
		x.removeCost(key)
	}
	if custom, ok := o.(*api.Custom); ok {
		m := DecodeMiddleware(custom)
		for _, expression := range m.Spec.expressions() {
			err := m.cost.AddExpression(expression)
			if m.Err == nil {
				m.Err = err
			}
		}
		all = append(all, m)
		slices.SortFunc(all, func(a, b *Middleware) int { return cmp.Or(a.created.Compare(b.created), a.Key.Compare(b.Key)) })
		c := charge{created: m.created, cost: m.cost}
		if m.Spec.BasicAuth != nil {
			c.passwordSecret = m.Spec.BasicAuth.Secret
		}
		x.addCost(key, c)
	}
	x.middlewares[id] = all
	if len(all) == 0 {
		delete(x.middlewares, id)
	}
}
