package config

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
)

// Ingress configures the built-in ingress; see docs/apps/ingress.md.
type Ingress struct {
	Enabled              bool   `json:"enabled,omitempty" flag:"ingress" default:"true" doc:"Serve Ingresses on ports 80 and 443 of this node, as soon as there is one"`
	ProxyProtocolFrom    string `json:"proxyProtocolFrom,omitempty" flag:"ingress-proxy-protocol-from" format:"ranges" doc:"Comma-separated addresses or CIDR ranges of load balancers that may send a PROXY protocol header"`
	TrustedProxies       string `json:"trustedProxies,omitempty" flag:"ingress-trusted-proxies" format:"proxies" list:"true" doc:"Proxies and tunnels whose X-Forwarded-For and X-Forwarded-Proto describe the client: comma-separated addresses, CIDR ranges, and NAMESPACE/SERVICE for the pods of a Service"`
	AccessLog            bool   `json:"accessLog,omitempty" flag:"ingress-access-log" default:"false" doc:"Log every request to DATA-DIR/ingress/access.log"`
	MaxConnections       int    `json:"maxConnections,omitempty" min:"1" max:"1000000" default:"10000" doc:"Maximum client connections to this node's proxy, plus 10% for less busy namespaces"`
	MaxClientConnections int    `json:"maxClientConnections,omitempty" min:"1" max:"1000000" default:"2000" doc:"Maximum number of connections from one address, or one public IPv6 /64, except for those in proxyProtocolFrom and trustedProxies"`
}

func checkRanges(list string) error {
	if list == "" {
		return nil
	}
	for text := range strings.SplitSeq(list, ",") {
		text = strings.TrimSpace(text)
		_, prefixErr := netip.ParsePrefix(text)
		_, addrErr := netip.ParseAddr(text)
		if prefixErr != nil && addrErr != nil {
			return fmt.Errorf("%q is not an IP address or a CIDR range such as 10.0.0.0/24", text)
		}
	}
	return nil
}

var serviceName = regexp.MustCompile(`^[a-z0-9][a-z0-9-]*/[a-z][a-z0-9-]*$`)

func checkProxies(list string) error {
	for _, text := range List(list) {
		if checkRanges(text) != nil && !serviceName.MatchString(text) {
			return fmt.Errorf("%q is not an IP address, a CIDR range such as 10.0.0.0/24, or NAMESPACE/SERVICE", text)
		}
	}
	return nil
}
