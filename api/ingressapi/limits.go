package ingressapi

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/pattern"
)

// This file limits each namespace's share of the ingress route table, which every node holds in memory.

// Cost is what objects add to the route table of every node.
type Cost struct {
	Rules       int // paths, hosts, and pairs of a host and a certificate
	Bytes       int // of the text in the rules and filters
	Expressions int // the sum of [pattern.Size]
}

// NamespaceLimit bounds the cost of one namespace's Ingresses and Middlewares, and separately
// that of its Gateways' routes.
var NamespaceLimit = Cost{Rules: 20_000, Bytes: 4 << 20, Expressions: 50_000}

// Plus returns c with n times other added.
func (c Cost) Plus(other Cost, n int) Cost {
	return Cost{c.Rules + n*other.Rules, c.Bytes + n*other.Bytes, c.Expressions + n*other.Expressions}
}

// Excess describes the limit that c exceeds, or returns "".
func (c Cost) Excess() string {
	switch limit := NamespaceLimit; {
	case c.Rules > limit.Rules:
		return fmt.Sprintf("%d hosts, paths and certificates", limit.Rules)
	case c.Bytes > limit.Bytes:
		return fmt.Sprintf("%d MiB of rules", limit.Bytes>>20)
	case c.Expressions > limit.Expressions:
		return fmt.Sprintf("regular expressions with a total size of %d", limit.Expressions)
	}
	return ""
}

// AddExpression charges for an expression, and returns an error if the proxy cannot use it. Beyond
// the limit it parses nothing.
func (c *Cost) AddExpression(expression string) error {
	if excess := c.Excess(); excess != "" {
		return fmt.Errorf("the limit of %s is exceeded", excess)
	}
	size, err := pattern.Size(expression)
	c.Expressions += size
	return err
}

// copiedAnnotations begin the names of the annotations whose values every rule repeats.
var copiedAnnotations = []string{"permanent-redirect", "temporal-redirect", "app-root", "rewrite-target", "upstream-vhost", "session-cookie-"}

// CostOf returns the cost of an Ingress. It stops counting beyond [NamespaceLimit].
func CostOf(ing *networkingv1.Ingress) (c Cost) {
	c.Rules = len(Hosts(ing))
	for _, rule := range ing.Spec.Rules {
		for _, path := range PathsOf(rule) {
			c.Rules++
			c.Bytes += len(rule.Host) + len(path.Path)
		}
	}
	for key, value := range ing.Annotations {
		name, nginx := strings.CutPrefix(key, NginxPrefix)
		switch {
		case nginx && slices.ContainsFunc(copiedAnnotations, func(prefix string) bool { return strings.HasPrefix(name, prefix) }):
			c.Bytes += len(value) * c.Rules
		case nginx, strings.HasPrefix(key, TraefikPrefix):
			c.Bytes += len(value)
		}
	}
	for _, certificate := range Certificates(ing) {
		c.Rules += max(len(certificate.Hosts), 1)
	}
	for _, rule := range ing.Spec.Rules {
		for _, path := range PathsOf(rule) {
			if c.Excess() != "" {
				return c
			}
			if expression := Expression(ing, path); expression != "" {
				_ = c.AddExpression(expression) // an invalid path is reported as a problem
			}
		}
	}
	return c
}

// ledger adds up the costs of one namespace's objects.
type ledger struct {
	charges      map[api.Key]charge
	total        Cost
	passwords    map[string]map[api.Key]bool // the users of each Secret for basic authentication
	certificates map[string]map[api.Key]bool // the users of each TLS Secret
	refused      map[api.Key]string          // caches Index.Refused; nil after a change
}

// charge is the ledger's entry for one Ingress or Middleware.
type charge struct {
	created        time.Time
	cost           Cost
	passwordSecret string // the name of a Secret, or ""
	certificates   []Certificate
}

// addCost enters an object in its namespace's ledger.
func (x *Index) addCost(key api.Key, c charge) {
	l := x.ledgers[key.Namespace]
	if l == nil {
		l = &ledger{charges: map[api.Key]charge{}, passwords: map[string]map[api.Key]bool{}, certificates: map[string]map[api.Key]bool{}}
		x.ledgers[key.Namespace] = l
	}
	l.charges[key] = c
	l.total = l.total.Plus(c.cost, 1)
	l.refused = nil
	for _, certificate := range c.certificates {
		addMember(l.certificates, certificate.Secret, key)
	}
	if c.passwordSecret != "" {
		addMember(l.passwords, c.passwordSecret, key)
	}
}

func (x *Index) removeCost(key api.Key) {
	l := x.ledgers[key.Namespace]
	l.total = l.total.Plus(l.charges[key].cost, -1)
	l.refused = nil
	removeMember(l.passwords, l.charges[key].passwordSecret, key)
	for _, certificate := range l.charges[key].certificates {
		removeMember(l.certificates, certificate.Secret, key)
	}
	delete(l.charges, key)
	if len(l.charges) == 0 {
		delete(x.ledgers, key.Namespace)
	}
}

// MaxPasswordBytes returns the size limit for each of a namespace's Secrets with passwords. It halves
// as their number grows, so that they stay within 4 MiB together, and rarely changes.
func (x *Index) MaxPasswordBytes(namespace string) int {
	const maxEach = 128 << 10
	l := cmp.Or(x.ledgers[namespace], &ledger{})
	return halveToFit(maxEach, len(l.passwords), NamespaceLimit.Bytes)
}

// MaxCertificateBytes is like [Index.MaxPasswordBytes] for TLS Secrets, which stay within 64 MiB together.
func (x *Index) MaxCertificateBytes(namespace string) int {
	const maxEach, maxTotal = 64 << 10, 64 << 20
	l := cmp.Or(x.ledgers[namespace], &ledger{})
	return halveToFit(maxEach, len(l.certificates), maxTotal)
}

// halveToFit halves size until n items of that size fit into total.
func halveToFit(size, n, total int) int {
	for n > total/size && size > 1 {
		size /= 2
	}
	return size
}

// Refused returns the Ingresses and Middlewares of a namespace that do not fit into its limit
// beside the older ones, each with its [Cost.Excess]. The caller must not modify the result.
func (x *Index) Refused(namespace string) map[api.Key]string {
	l := x.ledgers[namespace]
	if l == nil || l.total.Excess() == "" {
		return nil
	}
	if l.refused != nil {
		return l.refused
	}
	l.refused = map[api.Key]string{}
	byAge := func(a, b api.Key) int {
		return cmp.Or(l.charges[a].created.Compare(l.charges[b].created), a.Compare(b))
	}
	var used Cost
	for _, key := range slices.SortedFunc(maps.Keys(l.charges), byAge) {
		if with := used.Plus(l.charges[key].cost, 1); with.Excess() != "" {
			l.refused[key] = with.Excess()
		} else {
			used = with
		}
	}
	return l.refused
}

// CheckLimit returns an error if storing ing would raise its namespace's cost beyond the limit.
func (x *Index) CheckLimit(ing *networkingv1.Ingress) error {
	var total, oldCost Cost
	if l := x.ledgers[ing.Namespace]; l != nil {
		total, oldCost = l.total, l.charges[KeyOf(ing)].cost
	}
	newCost := CostOf(ing)
	excess := total.Plus(oldCost, -1).Plus(newCost, 1).Excess()
	noIncrease := newCost.Rules <= oldCost.Rules && newCost.Bytes <= oldCost.Bytes && newCost.Expressions <= oldCost.Expressions
	if excess == "" || noIncrease {
		return nil
	}
	return fmt.Errorf("the Ingresses of the namespace %s would exceed its limit of %s: simplify this Ingress, delete others, or use another namespace", ing.Namespace, excess)
}
