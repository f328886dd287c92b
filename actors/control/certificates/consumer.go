package certificates

import (
	"cmp"
	"net/netip"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// consumer is an Ingress or a Gateway, of any controller, with its TLS Secrets.
type consumer struct {
	key         api.Key
	created     time.Time
	annotations map[string]string
	secrets     map[api.Key]secretUse
	requested   int                   // how many of secrets are automatic
	ingress     *networkingv1.Ingress // nil for a Gateway

	// The cache of [consumer.summary]: the ConfigMap into which a Gateway is translated for the built-in ingress, and
	// the part of its content that matters here.
	config     *journal.Record
	translated gatewayapi.Summary
}

// secretUse is what a consumer needs from one Secret.
type secretUse struct {
	automatic bool       // Troupe may issue the certificate; otherwise the consumer only refers to the Secret
	named     bool       // the user has chosen the Secret's name
	hosts     [][]string // of each entry or listener
}

// newConsumer reads an Ingress or a Gateway. It returns nil for nil.
func newConsumer(stored *journal.Record) *consumer {
	if stored == nil {
		return nil
	}
	o := reconcile.Object(stored)
	c := &consumer{key: stored.Key, created: o.GetCreationTimestamp().Time, annotations: o.GetAnnotations(), secrets: map[api.Key]secretUse{}}
	switch o := o.(type) {
	case *networkingv1.Ingress:
		c.readIngress(o)
	case *api.Custom:
		c.readGateway(o)
	}
	return c
}

func (c *consumer) readIngress(ing *networkingv1.Ingress) {
	c.ingress = ing
	named := map[string]bool{}
	for _, entry := range ing.Spec.TLS {
		named[entry.SecretName] = true
	}
	for _, entry := range ingressapi.Certificates(ing) {
		c.add(ingressapi.SecretKey(ing, entry.Secret), named[entry.Secret], entry.Hosts)
	}
}

func (c *consumer) readGateway(o *api.Custom) {
	for _, l := range gatewayapi.ListenersOf(o) {
		if key, ok := l.AutomaticSecret(c.key.Namespace); ok {
			const named = true // a listener always names its Secret
			c.add(key, named, []string{l.Hostname})
		}
		for _, ref := range l.TLS.CertificateRefs {
			if key, ok := ref.Secret(c.key.Namespace); ok && key.Namespace == c.key.Namespace && !c.secrets[key].automatic {
				c.secrets[key] = secretUse{} // only a reference
			}
		}
	}
}

func (c *consumer) add(secret api.Key, named bool, hosts []string) {
	u := c.secrets[secret]
	if !u.automatic {
		c.requested++
	}
	c.secrets[secret] = secretUse{automatic: true, named: named, hosts: append(u.hosts, hosts)}
}

// summary returns a Gateway's translation, and false unless the built-in ingress serves the Gateway.
// It must be called within [view.read].
func (c *consumer) summary(state *journal.State) (gatewayapi.Summary, bool) {
	config, ok := state.Get(gatewayapi.ConfigKey(c.key))
	if config != c.config {
		s, _ := gatewayapi.SummaryOf(reconcile.Object(config))
		c.config = config
		c.translated = gatewayapi.Summary{Address: s.Address, Address6: s.Address6, TLSHostnames: s.TLSHostnames}
	}
	return c.translated, ok
}

// addresses returns those in an Ingress's status, or a Gateway's floating addresses.
func (c *consumer) addresses(state *journal.State) (all []netip.Addr) {
	if c.ingress == nil {
		s, _ := c.summary(state)
		for _, addr := range []netip.Addr{s.Address, s.Address6} {
			if addr.IsValid() {
				all = append(all, addr)
			}
		}
		return all
	}
	for _, published := range c.ingress.Status.LoadBalancer.Ingress {
		if addr, err := netip.ParseAddr(published.IP); err == nil {
			all = append(all, addr)
		}
	}
	return all
}

// names returns c's name as either ingress or gateway, for these fields of a [certificate.Record].
func (c *consumer) names() (ingress, gateway string) {
	if c.ingress == nil {
		return "", c.key.Name
	}
	return c.key.Name, ""
}

func (c *consumer) String() string {
	if c.ingress == nil {
		return "Gateway " + c.key.Name
	}
	return "Ingress " + c.key.Name
}

func compareAge(a, b *consumer) int {
	return cmp.Or(a.created.Compare(b.created), a.key.Compare(b.key))
}
