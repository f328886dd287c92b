package gatewayapi

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// The leader translates each Gateway and its routes into a ConfigMap in kube-system, from which the nodes
// configure their ingress proxies. This file defines that ConfigMap.

const configPrefix = "troupe-gateway-"

// The keys of a Gateway's ConfigMap.
const (
	SummaryData = "summary" // a [Summary] as JSON
	HostsData   = "hosts"   // the Gateway's part of the proxy's route table, as JSON
)

// ConfigKey returns the key of the ConfigMap with the translation of a Gateway.
func ConfigKey(gateway api.Key) api.Key {
	sum := sha256.Sum256([]byte(gateway.Namespace + "/" + gateway.Name))
	return api.Key{Resource: api.ConfigMaps, Namespace: metav1.NamespaceSystem, Name: fmt.Sprintf("%s%x", configPrefix, sum[:16])}
}

// IsConfig reports whether key has the form of a [ConfigKey].
func IsConfig(key api.Key) bool {
	sum, ok := strings.CutPrefix(key.Name, configPrefix)
	isHash := ok && len(sum) == 32 && strings.Trim(sum, "0123456789abcdef") == "" // 16 bytes in hexadecimal
	return isHash && key.Resource == api.ConfigMaps && key.Namespace == metav1.NamespaceSystem
}

// Summary is what a translated Gateway needs from the cluster.
type Summary struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Requested is the address in the Gateway's spec, if any.
	Requested string `json:"requested,omitempty"`
	// Address is the Gateway's floating address. Without one, Listeners are on the nodes' addresses.
	Address netip.Addr `json:"address,omitzero"`
	// Address6 is its floating IPv6 address, which it has only together with Address.
	Address6 netip.Addr `json:"address6,omitzero"`
	// Listeners are the accepted listeners. There are none while the Gateway waits for an address.
	Listeners []Binding `json:"listeners,omitempty"`
	// Hostnames are the sorted hostnames of the listeners and routes on the nodes' addresses.
	Hostnames []string `json:"hostnames,omitempty"`
	// TLSHostnames are the sorted hostnames of HTTPS listeners for which the Gateway may get
	// automatic certificates, on any address.
	TLSHostnames []string `json:"tlsHostnames,omitempty"`
	// Secrets are the sorted certificates that the Gateway is permitted to use.
	Secrets []SecretName `json:"secrets,omitempty"`
}

// Binding is what distinguishes a listener from the others on its address.
type Binding struct {
	Port     uint16 `json:"port"`
	Hostname string `json:"hostname,omitempty"`
}

// SecretName is NAMESPACE/NAME.
type SecretName string

// Key returns the Secret's key.
func (s SecretName) Key() api.Key {
	namespace, name, _ := strings.Cut(string(s), "/")
	return api.Key{Resource: api.Secrets, Namespace: namespace, Name: name}
}

// SummaryOf reads a Gateway's ConfigMap. It returns false for any other object.
func SummaryOf(o api.Object) (s Summary, ok bool) {
	c, ok := o.(*corev1.ConfigMap)
	if !ok || !IsConfig(api.KeyOf(c)) {
		return Summary{}, false
	}
	if err := json.Unmarshal([]byte(c.Data[SummaryData]), &s); err != nil {
		return Summary{}, false
	}
	return s, true
}

// Gateway returns the Gateway's key.
func (s Summary) Gateway() api.Key {
	return api.Key{Resource: Gateways, Namespace: s.Namespace, Name: s.Name}
}

// Ports returns the sorted ports of the listeners.
func (s Summary) Ports() (ports []uint16) {
	for _, l := range s.Listeners {
		ports = append(ports, l.Port)
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// Owns reports whether an Ingress for host would take requests, a hostname or a certificate from the Gateway.
func (s Summary) Owns(host string) bool {
	overlapsRoute := func(own string) bool { return Covers(own, host) || ingressapi.Wildcard(own) == host }
	overlapsCertificate := func(own string) bool { return own == host || ingressapi.Wildcard(own) == host }
	return host != "" && (slices.ContainsFunc(s.Hostnames, overlapsRoute) || slices.ContainsFunc(s.TLSHostnames, overlapsCertificate))
}

// PortProtocol returns the protocol of the listeners on a port, or "" if the port is not available.
// The proxy has one socket per port for all addresses, so a fixed protocol rules out conflicts. The
// ranges keep a Gateway from taking a port of the agent or the host while its server restarts.
func PortProtocol(port uint16) string {
	switch {
	case port == 80, port >= 8000 && port <= 8099:
		return "HTTP"
	case port == 443, port >= 8440 && port <= 8449:
		return "HTTPS"
	}
	return ""
}

// PortAdvice describes [PortProtocol] to users.
const PortAdvice = "use 80 or 8000-8099 for HTTP, and 443 or 8440-8449 for HTTPS"
