package certificates

import (
	"cmp"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var indexedResources = []string{ingressapi.Ingresses, gatewayapi.Gateways, certManagerCertificates}

// index leads from a TLS Secret to the objects that refer to it. Each version of an object is read
// once, so the work for a Secret does not grow with the other Secrets of its Ingress or namespace.
type index struct {
	seq         uint64                // the sequence number of the cluster state that the index reflects
	consumers   map[api.Key]*consumer // the Ingresses and Gateways with TLS Secrets; nil before the first read
	bySecret    countedSets[api.Key, *consumer]
	byHost      countedSets[string, *consumer] // Ingresses, by each host and by the wildcard that covers it
	certManager countedSets[api.Key, string]   // the names of Certificates, by Secret
}

// countedSets maps each key to a set of reference-counted members.
type countedSets[K, V comparable] map[K]map[V]int

// add changes the count of member by n, and drops members and sets that become empty.
func (s countedSets[K, V]) add(key K, member V, n int) {
	if s[key] == nil {
		s[key] = map[V]int{}
	}
	s[key][member] += n
	if s[key][member] == 0 {
		delete(s[key], member)
		if len(s[key]) == 0 {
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

// catchUp applies the changes since x.seq. It rebuilds the index on first use, or if they are no longer available.
func (x *index) catchUp(state *journal.State) {
	if x.consumers != nil {
		if changes, err := state.Since(x.seq, indexedResources...); err == nil {
			for _, c := range changes {
				x.apply(c)
			}
			x.seq = state.Seq()
			return
		}
	}
	*x = index{
		seq:         state.Seq(),
		consumers:   map[api.Key]*consumer{},
		bySecret:    countedSets[api.Key, *consumer]{},
		byHost:      countedSets[string, *consumer]{},
		certManager: countedSets[api.Key, string]{},
	}
	for _, resource := range indexedResources {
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

func (x *index) countCertificate(r *journal.Record, delta int) {
	if name := certManagerSecret(reconcile.Object(r)); name != "" {
		x.certManager.add(secretKey(r.Key.Namespace, name), r.Key.Name, delta)
	}
}

// countConsumer adds c to bySecret and byHost if delta is 1, and removes it if delta is -1.
func (x *index) countConsumer(c *consumer, delta int) {
	for secret := range c.secrets {
		x.bySecret.add(secret, c, delta)
	}
	if c.ingress == nil || c.requested > maxCertificates { // a consumer over the limit gets no certificates
		return
	}
	hosts := ingressapi.Hosts(c.ingress)
	for _, entry := range c.ingress.Spec.TLS { // Hosts omits their wildcards
		hosts = append(hosts, entry.Hosts...)
	}
	for _, host := range hosts {
		for _, name := range []string{host, ingressapi.Wildcard(host)} {
			if name != "" {
				x.byHost.add(name, c, delta)
			}
		}
	}
}
