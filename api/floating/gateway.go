package floating

import "github.com/troupe-sh/troupe/api"

// GatewayRequest returns the request of a Gateway. address is the one in its spec, or empty.
func GatewayRequest(gateway api.Key, address string) Request {
	return Request{Owner: Owner(gatewayPrefix + gateway.Namespace + "/" + gateway.Name), Address: address}
}
