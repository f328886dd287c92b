package certificates

import (
	"cmp"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var indexed = []string{ingressapi.Ingresses, gatewayapi.Gateways, certManagerCertificates}

// index leads from a TLS Secret to the objects that refer to it. Each version of an object is read
// once, so the work for a Secret does not grow with the other Secrets of its Ingress or namespace.
type index struct {
	seq         uint64
	consumers   map[api.Key]*consumer // nil before the first read
	bySecret    sets[api.Key, *consumer]
	byHost      sets[string, *consumer] // Ingresses, by each host and by the wildcard that covers it
	certManager sets[api.Key, string]   // the names of Certificates, by Secret
}

// sets counts the references to each member.
type sets[K, V comparable] map[K]map[V]int

func (s sets[K, V]) add(key K, member V, n int) {
	if s[key] == nil {
		s[key] = map[V]int{}
	}
	if s[key][member] += n; s[key][member] == 0 {
		if delete(s[key], member); len(s[key]) == 0 {
			delete(s, key)
		}
	}
}

// read updates v.index and calls f, which has exclusive access to it.
func (v view) read(f func(*journal.State, *ingressapi.Index)) {
	v.ingresses.Read(func(state *journal.State, owners *ingressapi.Index) {
		v.index.catchUp(state)
		f(state, owners)
	})
}

func (x *index) catchUp(state *journal.State) {
	if x.consumers != nil {
		if changes, err := state.Since(x.seq, indexed...); err == nil {
			for _, c := range changes {
				x.apply(c)
			}
			x.seq = state.Seq()
			return
		}
	}
	*x = index{state.Seq(), map[api.Key]*consumer{}, sets[api.Key, *consumer]{}, sets[string, *consumer]{}, sets[api.Key, string]{}}
	for _, resource := range indexed {
		for _, r := range state.List(resource, "") {
			x.apply(journal.Changed{New: r})
		}
	}
}

func (x *index) apply(c journal.Changed) {
	key := cmp.Or(c.New, c.Old).Key
	if key.Resource == certManagerCertificates {
		x.countCertificate(c.Old, -1)
		x.countCertificate(c.New, 1)
		return
	}
	if was := x.consumers[key]; was != nil {
		x.countConsumer(was, -1)
		delete(x.consumers, key)
	}
	if is := newConsumer(c.New); is != nil && len(is.secrets) > 0 {
		x.countConsumer(is, 1)
		x.consumers[key] = is
	}
}

func (x *index) countCertificate(r *journal.Record, n int) {
	if name := certManagerSecret(reconcile.Object(r)); name != "" {
		x.certManager.add(secretKey(r.Key.Namespace, name), r.Key.Name, n)
	}
}

func (x *index) countConsumer(c *consumer, n int) {
	for secret := range c.secrets {
		x.bySecret.add(secret, c, n)
	}
	if c.ingress == nil || c.requested > maxCertificates {
		return
	}
	hosts := ingressapi.Hosts(c.ingress)
	for _, entry := range c.ingress.Spec.TLS { // Hosts omits their wildcards
		hosts = append(hosts, entry.Hosts...)
	}
	for _, host := range hosts {
		for _, name := range []string{host, ingressapi.Wildcard(host)} {
			if name != "" {
				x.byHost.add(name, c, n)
			}
		}
	}
}
