package ingress

import (
	"fmt"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// cluster is the view of the cluster's objects that a translation reads.
type cluster struct {
	index    *ingressapi.Index // the served Ingresses and the Middlewares
	lookup   Lookup
	policies func(namespace string) []*networkingv1.NetworkPolicy
	standard bool // see ingressnet.StandardAnnotation; no Problem depends on it
}

// translation is one Ingress or Traefik Middleware as entries of the proxy's route table. The nodes serve it and the
// leader reports its problems, so both come from the same code.
type translation struct {
	cluster
	key          api.Key
	dependencies map[api.Key]bool // what it depends on, besides its own object

	filters     []table.Filter
	uses        references // of the filters
	middlewares []*ingressapi.Middleware
	refused     bool // an access restriction cannot be enforced
	problems    []Problem

	// Only an Ingress has these. The maps are by host.
	ssoNamespaces []string // other namespaces that may serve its authentication server (single sign-on)
	rules         map[string][]rankedRule
	certificates  map[string][]string // names of Secrets
}

// references are the shared entries of the table that a host or a chain (an object's list of filters) needs.
type references struct {
	backends  []servicePort
	secrets   []api.Key // with certificates
	passwords []passwordSource
}

func (c cluster) newTranslation(key api.Key) *translation {
	t := &translation{cluster: c, key: key, dependencies: map[api.Key]bool{}}
	if excess := c.index.Refused(key.Namespace)[key]; excess != "" {
		t.refuse(catalog.LimitExceeded, fmt.Errorf("it does not fit into its namespace's limit of %s", excess))
	}
	return t
}

// translate returns nil unless key is that of a served Ingress or of a Middleware.
func (c cluster) translate(key api.Key) *translation {
	if ing := c.index.Ingress(key); ing != nil {
		return c.translateIngress(ing)
	}
	if m := c.index.Middleware(key); m != nil {
		return c.translateMiddleware(m)
	}
	return nil
}

// lookupDependency looks up an object on which the translation depends.
func (t *translation) lookupDependency(key api.Key) api.Object {
	t.dependencies[key] = true
	return t.lookup(key)
}

func (t *translation) addFilter(f table.Filter) { t.filters = append(t.filters, f) }

// refuse records a blocking problem, and makes the object's routes fail closed.
func (t *translation) refuse(reason catalog.Code, err error) {
	t.refused = true
	t.problems = append(t.problems, Problem{Reason: reason, Blocks: true, Message: phrase.Format("%s; the routes respond with status 503", phrase.Plain(err))})
}

// chain returns the table's entry for the filters, or nil. Rules that need a missing chain fail closed.
func (t *translation) chain() *table.Chain {
	if t == nil || t.refused {
		return nil
	}
	if len(t.filters) == 0 && t.key.Resource == ingressapi.Ingresses {
		return nil // unlike a Middleware's, an Ingress's empty chain is never referred to
	}
	return &table.Chain{Namespace: t.key.Namespace, Filters: t.filters, SSONamespaces: t.ssoNamespaces}
}

func chainName(key api.Key) string { return key.Resource + " " + key.Namespace + "/" + key.Name }
