package gateways

import (
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// certificatesPath is the actor path of the controller that issues TLS certificates.
const certificatesPath = "control/controllers/certificates"

// awaitedCertificates returns, for "troupe why", the first few TLS Secrets of a Gateway that are missing or
// being replaced. Each cause refers to the certificate controller, which explains the details.
func (v *view) awaitedCertificates(replica *journal.State, o *object) (causes []*messages.Reason) {
	if _, published := v.result.Configs[o.record.Key]; !published { // not a Gateway that Troupe serves
		return nil
	}
	gw := o.decoded.(*gatewayapi.Gateway)
	seen := map[api.Key]bool{}
	for _, listener := range gw.Spec.Listeners {
		key, ok := listener.AutomaticSecret(gw.Namespace)
		if !ok || seen[key] || len(causes) >= reconcile.Named { // Named is the most objects that an explanation lists
			continue
		}
		if ingressindex.AwaitsCertificate(replica, key) {
			seen[key] = true
			causes = append(causes, why.Actor(certificatesPath, key))
		}
	}
	return causes
}
