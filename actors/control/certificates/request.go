package certificates

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const maxCertificates = 200 // of one Ingress

// request is what the served Ingresses and Gateways of a namespace ask of one TLS Secret.
type request struct {
	oldest      *consumer    // the oldest of those Ingresses and Gateways; nil if there is none
	addresses   []netip.Addr // of oldest
	hosts       []string     // that the namespace may use, sorted; at most maxHosts+1
	hostCount   int          // without that bound
	namedByUser bool         // the user chose the Secret's name, and may be about to create it
	useLocalCA  bool         // an annotation selects the local CA
	optedIn     bool         // a consumer asks Troupe for it, so the cluster needs no HTTPS settings

	referenced    bool   // by any consumer, including one of another controller
	foreignSecret bool   // the Secret exists and is not Troupe's
	declineReason string // why Troupe leaves the Secret to another issuer, or ""
	certManager   certManagerRole
}

// desired reports whether Troupe is responsible for the certificate.
func (r request) desired() bool { return len(r.hosts) > 0 && !r.foreignSecret && r.declineReason == "" }

// requestFor returns the request for the TLS Secret at key, with the reason if Troupe declines to issue it.
func (v view) requestFor(key api.Key) (r request) {
	v.read(func(state *journal.State, owners *ingressapi.Index) { r = v.index.collect(state, owners, key) })
	if r.oldest == nil {
		return r
	}
	secret := v.secret(key)
	settings, _ := v.settings()
	r.foreignSecret = secret != nil && !certificate.Managed(secret)
	v.considerCertManager(&r, secret, settings)
	switch {
	case r.foreignSecret, r.declineReason != "": // already declined
	case !r.namedByUser && ingressindex.DefaultCovers(v.hub.Snapshot(), ingressapi.Certificate{Secret: key.Name, Hosts: r.hosts}):
		r.declineReason = "the default certificate covers its host"
	case settings.Mode == certificate.ModeNone:
		r.declineReason = `automatic HTTPS is off ("troupe https local" or "troupe https acme" turns it on)`
	case !r.optedIn && v.secret(settingsKey) == nil: // the user may create the Secret at any time
		advice := `create the Secret, or run "troupe https acme" or "troupe https local"`
		if r.oldest.ingress != nil {
			advice += ", or remove secretName, or set ingressClassName to " + ingressapi.Class
		}
		r.declineReason = "no issuer is configured (" + advice + ")"
	case r.oldest.ingress == nil && (secret == nil || r.certManager.abandoned):
		// A Gateway gets its first certificate only once the cluster supports that, because a leader
		// with an older version would delete the Secret as unused.
		if err := features.Check(v.hub.Snapshot(), features.GatewayHTTPS); err != nil {
			r.declineReason = err.Error()
		}
	}
	return r
}

// collect merges what the consumers of a Secret ask for.
func (x *index) collect(state *journal.State, owners *ingressapi.Index, key api.Key) (r request) {
	hosts := map[string]bool{}
	for _, c := range slices.SortedFunc(maps.Keys(x.bySecret[key]), compareAge) {
		r.referenced = true
		u := c.secrets[key]
		allows := c.hostFilter(state, owners)
		if !u.automatic || allows == nil {
			continue
		}
		if r.oldest == nil {
			r.oldest, r.addresses = c, c.addresses(state)
		}
		r.add(c, u)
		if c.requested > maxCertificates {
			r.declineReason = fmt.Sprintf("%s needs %d certificates, and the limit is %d (split it)", c, c.requested, maxCertificates)
			continue
		}
		for _, host := range slices.Concat(u.hosts...) {
			if !hosts[host] && allows(host) {
				hosts[host] = true
			}
		}
	}
	sorted := withoutCovered(slices.Sorted(maps.Keys(hosts)))
	r.hostCount = len(sorted)
	r.hosts = sorted[:min(len(sorted), maxHosts+1)] // one extra host shows that the limit is exceeded
	if names := x.certManager[key]; len(names) > 0 {
		r.certManager.certificate = slices.Min(slices.Collect(maps.Keys(names)))
	}
	return r
}

// hostFilter returns the test for the hosts that c may use, or nil if Troupe does not serve c.
func (c *consumer) hostFilter(state *journal.State, owners *ingressapi.Index) func(host string) bool {
	if c.ingress == nil {
		if s, served := c.summary(state); served {
			return func(host string) bool { return slices.Contains(s.TLSHostnames, host) }
		}
	} else if owners.Serves(c.ingress) {
		return func(host string) bool { return owners.Allows(c.ingress, host) }
	}
	return nil
}

// add applies the annotations of a consumer.
func (r *request) add(c *consumer, u secretUse) {
	switch certificate.Mode(c.annotations[certificate.IssuerAnnotation]) {
	case "":
	case certificate.ModeLocal:
		r.useLocalCA, r.optedIn = true, true
	case certificate.ModeNone:
		r.declineReason = fmt.Sprintf("%s has the annotation %s=none", c, certificate.IssuerAnnotation)
	default:
		r.declineReason = fmt.Sprintf("the annotation %s of %s is invalid: set it to local or none, or remove it", certificate.IssuerAnnotation, c)
	}
	if !u.named {
		r.optedIn = true
		return // cert-manager ignores an entry without secretName
	}
	r.namedByUser = true
	// A Gateway's class is no opt-in, because Gateway API requires that a missing Secret is an error.
	r.optedIn = r.optedIn || c.ingress != nil && ingressapi.ClassOf(c.ingress) != ""
	if name := certManagerAnnotation(c.annotations); name != "" {
		r.optedIn = true
		r.certManager.annotation = fmt.Sprintf("the annotation %s of %s", name, c)
	}
}

// isForeign reports whether a Secret is not Troupe's, whatever its consumers ask for.
func (v view) isForeign(key api.Key) bool {
	secret := v.secret(key)
	return secret != nil && !certificate.Managed(secret) && !v.isAbandoned(secret)
}

// foreignHost returns one of hosts that an Ingress or Gateway of another namespace owns, or "".
func (v view) foreignHost(namespace string, hosts []string) (foreign string) {
	if len(hosts) == 0 {
		return ""
	}
	find := func(owned func(string) bool) {
		if i := slices.IndexFunc(hosts, owned); i >= 0 {
			foreign = hosts[i]
		}
	}
	ing := &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}} // stands for any Ingress of the namespace
	v.read(func(_ *journal.State, owners *ingressapi.Index) {
		find(func(host string) bool { return !owners.Allows(ing, host) })
	})
	for _, r := range v.hub.List(api.ConfigMaps, metav1.NamespaceSystem) {
		if s, ok := gatewayapi.SummaryOf(reconcile.Object(r)); ok && s.Namespace != namespace {
			find(s.Owns)
		}
	}
	return foreign
}
