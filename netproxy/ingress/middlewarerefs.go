package ingress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// crdProvider ends a reference to a Traefik Middleware object in the annotation router.middlewares.
const crdProvider = "@kubernetescrd"

// includeMiddlewares adds the Middlewares that an Ingress's annotation lists.
func (t *translation) includeMiddlewares(names []string) {
	for _, name := range names {
		m, err := t.middlewareByName(name)
		if err == nil {
			err = t.include(m)
		}
		if err != nil {
			t.refuse(InvalidMiddleware, err)
			return
		}
	}
}

// include adds a reference to m's filters and, if m is a chain, to those of its members.
func (t *translation) include(m *ingressapi.Middleware) error {
	switch {
	case len(t.middlewares) == ingressapi.MaxMiddlewares:
		return fmt.Errorf("there are more than %d Middlewares, or a chain contains itself", ingressapi.MaxMiddlewares)
	case m.Key.Namespace == t.key.Namespace, m.SharedWith.Has(t.key.Namespace):
	case lacksShareList(m): // see consent.go
		t.problems = append(t.problems, Problem{Reason: InvalidMiddleware, Message: phrase.Format(
			"%s; this existing reference still works", phrase.Plain(errNotShared(m, t.key.Namespace)))})
	case setsRequestHeaders(m), forwardsCredentials(m):
		return errNotShared(m, t.key.Namespace)
	}
	t.middlewares = append(t.middlewares, m)
	t.addFilter(table.Filter{Include: chainName(m.Key)})
	if m.Spec.Chain == nil {
		return nil
	}
	for _, ref := range m.Spec.Chain.Middlewares {
		next, err := t.chainedMiddleware(cmp.Or(ref.Namespace, m.Key.Namespace), ref.Name)
		if err == nil {
			err = t.include(next)
		}
		if err != nil {
			return t.redactIfForeign(m.Key, phrase.Plain(err))
		}
	}
	return nil
}

// redactIfForeign marks text, which can quote the spec of a Middleware, as confidential if that is in another
// namespace. Readers without access to the Middleware get a generic message.
func (t *translation) redactIfForeign(key api.Key, text phrase.Text) phrase.Text {
	if key.Namespace == t.key.Namespace {
		return text
	}
	return text.Restrict(key, "a Middleware in another namespace does not work")
}

// controlsAccess reports whether m may restrict access. A Middleware that cannot be parsed is assumed to.
func controlsAccess(m *ingressapi.Middleware) bool {
	s := m.Spec
	return m.Err != nil || s.BasicAuth != nil || s.ForwardAuth != nil || s.IPAllowList != nil || s.IPWhiteList != nil
}

// setsRequestHeaders reports whether m sets a request header other than those for the scheme and port.
func setsRequestHeaders(m *ingressapi.Middleware) bool {
	if m.Spec.Headers == nil {
		return false
	}
	for name, value := range m.Spec.Headers.CustomRequestHeaders {
		if value != "" && !slices.Contains([]string{"x-forwarded-proto", "x-forwarded-port", "x-forwarded-ssl", "x-forwarded-scheme"}, strings.ToLower(name)) {
			return true
		}
	}
	return false
}

// middlewareByName resolves NAMESPACE-NAME@kubernetescrd. The name a-b-c fits a/b-c and a-b/c, and
// one namespace must not stand in for another.
func (t *translation) middlewareByName(name string) (*ingressapi.Middleware, error) {
	id, ok := strings.CutSuffix(name, crdProvider)
	if !ok {
		return nil, fmt.Errorf("the middleware %.100q is not a Middleware object: create one, and refer to it as NAMESPACE-NAME%s", name, crdProvider)
	}
	if own := t.middlewareIn(t.key.Namespace, id); own != nil {
		return own, nil
	}
	switch all := t.index.Middlewares(id); {
	case len(all) == 0:
		return nil, fmt.Errorf("the Middleware %.100s does not exist: create it, or correct the name, whose form is NAMESPACE-NAME%s", name, crdProvider)
	case slices.ContainsFunc(all, func(m *ingressapi.Middleware) bool { return m.Key.Namespace != all[0].Key.Namespace }):
		return nil, fmt.Errorf("the name %s fits Middlewares in several namespaces: rename one", name)
	default:
		return all[0], nil // all matches are in one namespace
	}
}

func (t *translation) chainedMiddleware(namespace, name string) (*ingressapi.Middleware, error) {
	if strings.Contains(name, "@") {
		return t.middlewareByName(name)
	}
	if m := t.middlewareIn(namespace, ingressapi.MiddlewareID(api.Key{Namespace: namespace, Name: name})); m != nil {
		return m, nil
	}
	return nil, fmt.Errorf("the Middleware %.63s/%.100s of a chain does not exist", namespace, name)
}

// middlewareIn returns a namespace's Middleware whose NAMESPACE-NAME is id, or nil. It records the dependency either way.
func (t *translation) middlewareIn(namespace, id string) *ingressapi.Middleware {
	t.dependencies[ingressapi.MiddlewareIDKey(id)] = true
	for _, m := range t.index.Middlewares(id) {
		if m.Key.Namespace == namespace {
			return m
		}
	}
	return nil
}
