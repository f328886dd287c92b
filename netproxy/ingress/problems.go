package ingress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/netproxy/ingress/certcheck"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// The reasons of a [Problem] that often lasts only while manifests are being applied.
var (
	MissingService        = catalog.ServiceNotFound
	InvalidMiddleware     = catalog.InvalidMiddleware
	AuthServerUnreachable = catalog.AuthServerUnreachable
)

// maxProblems limits the events and warnings of one Ingress.
const maxProblems = 20

// Problems returns what keeps a served Ingress from working as written, apart from missing
// certificates and the endpoints of its backends.
func Problems(ing *networkingv1.Ingress, index *ingressapi.Index, lookup Lookup, list List) []Problem {
	return ProblemsWith(ing, index, lookup, list, CheckKeyPair)
}

// CheckKeyPair returns an error if the proxy cannot serve the content of a TLS Secret.
func CheckKeyPair(secret *corev1.Secret) error {
	_, err := certcheck.Summarize(CertificateIn(secret))
	return err
}

// ProblemsWith is [Problems] for a caller that caches the results of [CheckKeyPair].
func ProblemsWith(ing *networkingv1.Ingress, index *ingressapi.Index, lookup Lookup, list List, checkKeyPair func(*corev1.Secret) error) []Problem {
	policies := map[string][]*networkingv1.NetworkPolicy{}
	c := cluster{index: index, lookup: lookup, policies: func(namespace string) []*networkingv1.NetworkPolicy {
		if policies[namespace] == nil {
			for _, o := range list(api.NetworkPolicies, namespace) {
				policies[namespace] = append(policies[namespace], o.(*networkingv1.NetworkPolicy))
			}
		}
		return policies[namespace]
	}}
	t := c.translateIngress(ing)
	if index.Refused(ing.Namespace)[t.key] != "" { // it exceeds its namespace's limit
		return mostSevere(t.problems)
	}
	problems := slices.Concat(HostProblems(ing, index), t.problems, t.filterProblems(list), t.authRouteProblems(ing, t.ssoNamespaces), takenPaths(ing, index), certificateProblems(ing, index, lookup, checkKeyPair))
	for i, m := range t.middlewares {
		if slices.Contains(t.middlewares[:i], m) {
			continue
		}
		included := c.translateMiddleware(m)
		for _, p := range slices.Concat(included.problems, included.filterProblems(list), included.authRouteProblems(ing, t.ssoNamespaces)) {
			problems = append(problems, Problem{Reason: InvalidMiddleware, Blocks: p.Blocks, AwaitsEndpoint: p.AwaitsEndpoint, Message: t.redactIfForeign(m.Key, phrase.Format("Middleware %s/%s: %s", m.Key.Namespace, m.Key.Name, p.Message))})
		}
	}
	return mostSevere(problems)
}

// mostSevere returns up to maxProblems distinct problems, with the blocking ones first.
func mostSevere(problems []Problem) (kept []Problem) {
	slices.SortStableFunc(problems, func(a, b Problem) int { return cmp.Compare(trueFirst(a.Blocks), trueFirst(b.Blocks)) })
	for _, p := range problems {
		if len(kept) < maxProblems && !slices.Contains(kept, p) {
			kept = append(kept, p)
		}
	}
	return kept
}

// HostProblems reports the hosts of ing that another namespace owns.
func HostProblems(ing *networkingv1.Ingress, index *ingressapi.Index) (problems []Problem) {
	for _, host := range ingressapi.Hosts(ing) {
		if !index.Allows(ing, host) {
			owner := index.Owner(host)
			problems = append(problems, Problem{Reason: catalog.HostTaken, Blocks: true, Message: phrase.Format(
				"host %s is not served: it belongs to the older Ingress %s, which can share it with the annotation %s",
				host, ingressapi.KeyOf(owner), ingressapi.ShareAnnotation)})
		}
	}
	return mostSevere(problems)
}

// PathProblems reports the regular expressions in the paths of ing that do not work.
func PathProblems(ing *networkingv1.Ingress) (problems []Problem) {
	if ingressapi.CostOf(ing).Excess() != "" {
		return nil // it is not served at all
	}
	for _, rule := range ing.Spec.Rules {
		for _, path := range ingressapi.PathsOf(rule) {
			if p, found := pathProblem(ing, path); found {
				problems = append(problems, p)
			}
		}
	}
	return mostSevere(problems)
}

// takenPaths reports the paths of ing whose requests an older Ingress gets.
func takenPaths(ing *networkingv1.Ingress, index *ingressapi.Index) (problems []Problem) {
	parsed := map[*networkingv1.Ingress]*options{}
	optionsOf := func(ing *networkingv1.Ingress) *options {
		if parsed[ing] == nil {
			parsed[ing] = parseOptions(ing, index)
		}
		return parsed[ing]
	}
	for _, path := range ingressapi.Paths(ing) {
		compared := 0
		for other := range index.Sharers(path) { // the Ingresses with the same host and path
			compared++
			isOlder := ingressapi.CompareAge(other, ing) < 0
			if compared > maxProblems || !isOlder || !index.Allows(ing, path.Host()) {
				break
			}
			own, older := optionsOf(ing), optionsOf(other)
			// The same path is no conflict if the two Ingresses have different priorities, or if only one of them is
			// limited to port 80.
			samePrecedence := own.httpOnly() == older.httpOnly() && own.priority == older.priority
			if index.Allows(other, path.Host()) && !isCanary(other) && samePrecedence {
				problems = append(problems, Problem{Reason: catalog.PathTaken, Blocks: true, Message: phrase.Format("%.400s is not served: the older Ingress %s has the same one", path, ingressapi.KeyOf(other))})
				break
			}
		}
	}
	return problems
}

// filterProblems checks the Secrets and servers that the filters use.
func (t *translation) filterProblems(list List) (problems []Problem) {
	for _, source := range t.uses.passwords {
		_, invalid := source.load(t.cluster)
		problems = append(problems, invalid...)
	}
	for _, port := range t.uses.backends {
		problems = append(problems, t.authServiceProblems(port, list)...)
	}
	for _, f := range t.filters {
		auth := f.ForwardAuth
		notAService := auth != nil && auth.Server.Host != "" && auth.Server.Backend == ""
		if notAService && !auth.Server.External { // External: the NetworkPolicies allow egress to it
			if owner := t.index.Owner(auth.Server.Host); owner == nil || owner.Namespace != t.key.Namespace {
				problems = append(problems, authFailure("the NetworkPolicies of the namespace %s do not allow its pods to reach %.300s: allow egress to 0.0.0.0/0, or name a Service", t.key.Namespace, auth.Server.Host))
			}
		}
	}
	return problems
}

// authRouteProblems reports an authentication server at a host of the ingress that no permitted
// Ingress serves. t is the translation of ing or of one of its Middlewares. A server at $host, whose Host is
// empty, is checked only at the first host of ing.
func (t *translation) authRouteProblems(ing *networkingv1.Ingress, ssoNamespaces []string) []Problem {
	i := slices.IndexFunc(t.filters, func(f table.Filter) bool { return f.ForwardAuth != nil })
	if i < 0 {
		return nil
	}
	var host string
	var cause phrase.Text
	var claimants []*networkingv1.Ingress // the Ingresses that name the server's host
	if server := t.filters[i].ForwardAuth.Server; server.External {
		host = strings.TrimSuffix(strings.TrimSuffix(server.Host, ":443"), ":80")
		claimants = t.index.Claimants(host)
	} else if server.Host == "" && len(ing.Spec.Rules) > 0 {
		host = ing.Spec.Rules[0].Host
		cause = phrase.Plain("its URL needs a second Ingress without authentication that serves the path on this host")
		claimants = append(t.index.Claimants(host), t.index.Claimants(ingressapi.Wildcard(host))...)
	}
	for _, other := range claimants {
		switch {
		case ingressapi.KeyOf(other) == ingressapi.KeyOf(ing), other.Annotations[ingressapi.NginxPrefix+"auth-url"] != "", !t.index.Allows(other, host): // cannot serve the authentication request
		case other.Namespace == ing.Namespace, other.Namespace == t.key.Namespace, slices.Contains(ssoNamespaces, other.Namespace):
			return nil
		default:
			cause = phrase.Format("the host %q is served by the namespace %s, unless DNS leads elsewhere: only if that namespace runs your authentication server, list it in the annotation %s of this Ingress or its IngressClass",
				host, phrase.About(ingressapi.KeyOf(other), other.Namespace, "(name hidden)"), ingressapi.SSOAnnotation)
		}
	}
	if cause.Empty() {
		return nil
	}
	return []Problem{authFailure("%s", cause)}
}

func authFailure(format string, args ...any) Problem {
	return Problem{Reason: AuthServerUnreachable, Blocks: true, Message: phrase.Format("forward authentication fails with status 500: "+format, args...)}
}

// authServiceProblems explains why an authentication server's Service is unreachable, or returns nil.
func (c cluster) authServiceProblems(port servicePort, list List) []Problem {
	name := port.service.Namespace + "/" + port.service.Name
	problem := authFailure("the Service %s has no ready endpoint", name)
	problem.AwaitsEndpoint = true
	if svc, ok := c.lookup(port.service).(*corev1.Service); ok && sleep.WakesOnConnection(svc) && !c.subjectToPolicies(port) {
		return nil // it is scaled to zero when idle, so it needs no ready endpoint
	}
	for _, o := range list(endpointSlices, port.service.Namespace) {
		slice := o.(*discoveryv1.EndpointSlice)
		i := port.indexIn(slice)
		if i < 0 || slice.Labels[discoveryv1.LabelServiceName] != port.service.Name {
			continue
		}
		for _, e := range slice.Endpoints {
			switch {
			case !ptr.Deref(e.Conditions.Ready, true):
			case port.clientNamespace == "" || c.canReach(port.clientNamespace, e, *slice.Ports[i].Port):
				return nil
			default:
				problem = authFailure("NetworkPolicies keep the pods of the namespace %s from reaching the Service %s: allow that connection", port.clientNamespace, name)
			}
		}
	}
	return []Problem{problem}
}

// maxParsedCertificates bounds the time that checking one Ingress takes.
const maxParsedCertificates = 100

func certificateProblems(ing *networkingv1.Ingress, index *ingressapi.Index, lookup Lookup, checkKeyPair func(*corev1.Secret) error) (problems []Problem) {
	checked := map[string]bool{}
	limit := index.MaxCertificateBytes(ing.Namespace)
	for _, c := range ingressapi.Certificates(ing) {
		secret, ok := lookup(ingressapi.SecretKey(ing, c.Secret)).(*corev1.Secret)
		if !ok || checked[c.Secret] {
			continue
		}
		checked[c.Secret] = true
		if CertificateIn(secret).Size() > limit {
			problems = append(problems, Problem{Reason: catalog.LimitExceeded, Blocks: true, Message: phrase.Format(
				"the Secret %s exceeds its namespace's limit of %d bytes per certificate, so clients get the default certificate: shorten the chain, or use fewer TLS Secrets in the namespace", c.Secret, limit)})
			continue
		}
		if len(checked) > maxParsedCertificates {
			continue
		}
		if err := checkKeyPair(secret); err != nil {
			problems = append(problems, Problem{Reason: catalog.InvalidSecret, Blocks: true, Message: phrase.Format("the Secret %s has no valid certificate and key (%v), so clients get the default certificate", c.Secret, err.Error())})
		}
	}
	return problems
}

// Unserved explains why no controller is responsible for ing. It returns "" if one is.
func Unserved(ing *networkingv1.Ingress, classes ingressapi.ClassSet) string {
	class := ingressapi.ClassOf(ing)
	switch _, exists := classes[class]; {
	case exists || classes.Serves(ing):
		return ""
	case class == "":
		return fmt.Sprintf("has no class, and the built-in ingress leaves it alone because the IngressClass %s exists: set spec.ingressClassName to %s or %[1]s", classes.Foreign(), ingressapi.Class)
	}
	return fmt.Sprintf("has the class %s, for which there is no IngressClass: install that controller, or set the class to %s", class, ingressapi.Class)
}
