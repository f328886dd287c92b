package ingress

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// A forwardAuth Middleware can give a visitor's token to the backend of any Ingress that uses it. If it has
// [ingressapi.ShareHeadersAnnotation], the translation enforces that list. Without the annotation, stored references
// keep working, and the admission checks in this file keep further namespaces from gaining one.

// profileHeader matches the headers that only describe a user, such as Remote-User and X-Auth-Request-Email.
var profileHeader = regexp.MustCompile(`(?i)(^|-)(user|username|user-id|uid|name|email|groups?|roles?)$`)

// forwardsCredentials reports whether m passes on a header or cookie of its authentication server that can be a credential.
func forwardsCredentials(m *ingressapi.Middleware) bool {
	auth := m.Spec.ForwardAuth
	if auth == nil {
		return false
	}
	otherHeader := slices.ContainsFunc(auth.AuthResponseHeaders, func(name string) bool { return !profileHeader.MatchString(name) })
	return otherHeader || auth.AuthResponseHeadersRegex != "" || len(auth.AddAuthCookiesToResponse) > 0
}

// lacksShareList reports whether m forwards credentials, and its owner has not specified to which namespaces.
func lacksShareList(m *ingressapi.Middleware) bool {
	return m != nil && m.SharedWith == nil && forwardsCredentials(m)
}

func errNotShared(m *ingressapi.Middleware, namespace string) error {
	return fmt.Errorf("the Middleware %s/%s sets headers that may be credentials: its annotation %s must list the namespace %s",
		m.Key.Namespace, m.Key.Name, ingressapi.ShareHeadersAnnotation, namespace)
}

// ReferenceCheck decides whether one write may change which namespaces use a Middleware.
type ReferenceCheck struct {
	Index *ingressapi.Index
	List  List
	// Can reports the writer's permissions. A user who can update a Middleware counts as its owner.
	Can func(verb, resource, namespace string) bool

	referrers map[string][]api.Key // the served Ingresses and the chains that name each Middleware ID; built on demand
}

// Ingress returns an error if storing ing would give its namespace another's credentials.
func (c *ReferenceCheck) Ingress(ing *networkingv1.Ingress) error {
	return c.checkWriter(ing.Namespace, c.unlistedTargets(ingressReferences(ing)))
}

// Middleware returns an error if storing m would give a namespace another's credentials, or make
// a reference of another namespace ambiguous.
func (c *ReferenceCheck) Middleware(m *ingressapi.Middleware) error {
	targets := c.unlistedTargets(chainReferences(m))
	if err := cmp.Or(c.checkName(m.Key), c.checkWriter(m.Key.Namespace, targets)); err != nil {
		return err
	}
	if lacksShareList(m) {
		targets = append(targets, m)
	}
	if len(targets) == 0 {
		return nil
	}
	// A reference can precede the Middleware, or the edit that makes it forward credentials.
	users := c.users(m.Key)
	delete(users, m.Key.Namespace)
	for _, target := range targets {
		if added := c.newRecipients(target.Key, slices.Sorted(maps.Keys(users))); len(added) > 0 {
			return fmt.Errorf(`the namespace %s refers to this Middleware, and would get headers that may be credentials: add the annotation "%s: %s" to the Middleware %[3]s/%s to refuse other namespaces, or list the permitted ones there`,
				added[0], ingressapi.ShareHeadersAnnotation, target.Key.Namespace, target.Key.Name)
		}
	}
	return nil
}

// checkWriter returns an error unless the writer may let namespace use the targets.
func (c *ReferenceCheck) checkWriter(namespace string, targets []*ingressapi.Middleware) error {
	for _, target := range targets {
		if !c.owns(target.Key) && len(c.newRecipients(target.Key, []string{namespace})) > 0 {
			return errNotShared(target, namespace)
		}
	}
	return nil
}

// checkName rejects a new a/b-c while a third namespace uses a-b/c, whose routes would then respond with status 503.
func (c *ReferenceCheck) checkName(key api.Key) error {
	if c.Index.Middleware(key) != nil {
		return nil
	}
	id := ingressapi.MiddlewareID(key)
	for _, other := range c.Index.Middlewares(id) {
		if other.Key.Namespace == key.Namespace || c.owns(other.Key) {
			continue
		}
		for namespace := range c.users(key) {
			if namespace != key.Namespace && namespace != other.Key.Namespace {
				return fmt.Errorf("%s%s already refers to a Middleware in another namespace: choose another name", id, crdProvider)
			}
		}
	}
	return nil
}

func (c *ReferenceCheck) owns(key api.Key) bool { return c.Can("update", key.Resource, key.Namespace) }

// newRecipients returns the namespaces that do not get the credentials of the stored target yet.
// It modifies namespaces.
func (c *ReferenceCheck) newRecipients(target api.Key, namespaces []string) []string {
	namespaces = slices.DeleteFunc(namespaces, func(namespace string) bool { return namespace == target.Namespace })
	if len(namespaces) == 0 || !lacksShareList(c.Index.Middleware(target)) {
		return namespaces
	}
	recipients := c.users(target)
	return slices.DeleteFunc(namespaces, func(namespace string) bool { return recipients[namespace] })
}

// unlistedTargets returns the Middlewares that [lacksShareList] among those to which ids lead, also through chains.
// It follows every Middleware that an ID fits, because deleting one makes the ID refer to another.
func (c *ReferenceCheck) unlistedTargets(ids []string) (targets []*ingressapi.Middleware) {
	visit(ids, func(id string) (members []string) {
		for _, m := range c.Index.Middlewares(id) {
			members = append(members, chainReferences(m)...)
			if lacksShareList(m) {
				targets = append(targets, m)
			}
		}
		return members
	})
	return targets
}

// users returns the namespaces whose stored objects refer to a Middleware, also through chains.
func (c *ReferenceCheck) users(middleware api.Key) map[string]bool {
	if c.referrers == nil {
		c.findReferrers()
	}
	namespaces := map[string]bool{}
	visit([]string{ingressapi.MiddlewareID(middleware)}, func(id string) (chains []string) {
		for _, key := range c.referrers[id] {
			namespaces[key.Namespace] = true
			if ingressapi.IsMiddleware(key.Resource) {
				chains = append(chains, ingressapi.MiddlewareID(key))
			}
		}
		return chains
	})
	return namespaces
}

func (c *ReferenceCheck) findReferrers() {
	c.referrers = map[string][]api.Key{}
	for _, resource := range ingressapi.IndexResources {
		for _, o := range c.List(resource, "") {
			key := api.KeyOf(o)
			var ids []string
			if ing := c.Index.Ingress(key); ing != nil {
				ids = ingressReferences(ing)
			} else if m := c.Index.Middleware(key); m != nil {
				ids = chainReferences(m)
			}
			for _, id := range ids {
				c.referrers[id] = append(c.referrers[id], key)
			}
		}
	}
}

// visit calls next once for each ID in queue, and for each ID that next returns.
func visit(queue []string, next func(id string) []string) {
	for seen := map[string]bool{}; len(queue) > 0; queue = queue[1:] {
		if id := queue[0]; !seen[id] {
			seen[id] = true
			queue = append(queue, next(id)...)
		}
	}
}

// ingressReferences returns the IDs of the Middlewares that ing names, up to the number that can work.
func ingressReferences(ing *networkingv1.Ingress) (ids []string) {
	names := splitList(ing.Annotations[ingressapi.MiddlewaresAnnotation])
	for _, name := range names[:min(len(names), ingressapi.MaxMiddlewares)] {
		ids = append(ids, strings.TrimSuffix(name, crdProvider))
	}
	return ids
}

// chainReferences is like [ingressReferences] for the members of m, if it is a chain.
func chainReferences(m *ingressapi.Middleware) (ids []string) {
	if m.Spec.Chain == nil {
		return nil
	}
	members := m.Spec.Chain.Middlewares
	for _, ref := range members[:min(len(members), ingressapi.MaxMiddlewares)] {
		id, qualified := strings.CutSuffix(ref.Name, crdProvider)
		if !qualified {
			id = ingressapi.MiddlewareID(api.Key{Namespace: cmp.Or(ref.Namespace, m.Key.Namespace), Name: ref.Name})
		}
		ids = append(ids, id)
	}
	return ids
}
