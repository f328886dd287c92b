package floating

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// GatewayRequest returns the IPv4 request of a Gateway. address is the one in its spec, or empty.
func GatewayRequest(gateway api.Key, address string) Request {
	return Request{Owner: Owner(gatewayPrefix + gateway.Namespace + "/" + gateway.Name), Address: address}
}

// GatewayRequests returns a Gateway's request for each family of the pool, or none if the pool has no
// IPv4 address. address is the one in its spec, of either family, or empty.
func (p Pool) GatewayRequests(gateway api.Key, address string) (all []Request) {
	families := []clusternet.Family{clusternet.IPv4}
	if p.Has(clusternet.IPv6) {
		families = append(families, clusternet.IPv6)
	}
	for _, f := range families {
		r := GatewayRequest(gateway, requestedIn(f, families, address))
		r.Family = f
		all = append(all, r)
	}
	return p.Serves(all) // none if the pool lacks IPv4
}
