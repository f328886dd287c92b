package ingress

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// With forward authentication, the proxy asks a server to approve each request. The Ingress's author chooses that
// server's URL, but the proxy connects with its own network access. This file therefore limits the URL to what a pod
// of the Ingress's namespace could reach. The URL's host is one of:
//
//   - a Service, whose endpoints the proxy calls as it does a backend's;
//   - a variable such as $host, stored as "", which the proxy serves by its own routing rules;
//   - any other host, to which the proxy connects only if NetworkPolicies allow egress to the internet.

// authURL captures the scheme, host and URI of a forward authentication server. Each can use nginx variables.
var authURL = regexp.MustCompile(`^(https?|\$scheme)://(\$[a-z_]+|[^/?$]+)(([/?]|\$request_uri).*)?$`)

// parseAuthServer parses the URL of an authentication server.
func parseAuthServer(v string) (*table.AuthServer, error) {
	m := authURL.FindStringSubmatch(v)
	if m == nil {
		return nil, errors.New("use a URL such as http://SERVICE.NAMESPACE.svc:PORT/PATH")
	}
	scheme, rawHost, rawURI := m[1], m[2], m[3]
	host, err := parseHost(strings.ToLower(rawHost))
	if err != nil {
		return nil, err
	}
	uri, err := parseTemplate(rawURI)
	if err != nil {
		return nil, err
	}
	if _, err := url.Parse("/." + uri); err != nil { // the prefix makes any URI parse as a path
		return nil, errors.New("its percent-encoding is invalid")
	}
	name, _, _ := strings.Cut(host, ":")
	addr, parseErr := netip.ParseAddr(name)
	privateIP := parseErr == nil && (addr.IsPrivate() || !addr.IsGlobalUnicast())
	if name == "localhost" || privateIP {
		return nil, errors.New("name a Service instead of a private address; it can have an EndpointSlice for an external server")
	}
	return &table.AuthServer{TLS: scheme != "http", Host: host, URI: uri}, nil
}

// maxSSONamespaces limits the single sign-on namespaces of an Ingress, which are listed in a header of each
// request to an authentication server.
const maxSSONamespaces = 16

func parseSSONamespaces(v string) ([]string, error) {
	names := splitList(v)
	if len(names) > maxSSONamespaces || slices.ContainsFunc(names, func(name string) bool { return len(validation.IsDNS1123Label(name)) > 0 }) {
		return nil, fmt.Errorf("list up to %d namespaces, separated by commas", maxSSONamespaces)
	}
	return names, nil
}

// addForwardAuth resolves the server's host, and adds the filter. If the host names a Service that cannot be
// resolved, the routes respond with status 503.
func (t *translation) addForwardAuth(auth table.ForwardAuth) {
	auth.ProxyAuthorization = t.standard
	auth.OmitOriginalURI = auth.OmitOriginalURI && t.standard
	server := &auth.Server
	name, portText, _ := strings.Cut(server.Host, ":")
	port, _ := strconv.Atoi(portText) // 0 without a port
	switch {
	case port != 0:
	case server.TLS:
		port = 443
	default:
		port = 80
	}
	if service, ok := t.serviceNamed(name, server.TLS); ok {
		backend, _, err := resolveBackend(service.Namespace, networkingv1.IngressBackend{
			Service: &networkingv1.IngressServiceBackend{Name: service.Name, Port: networkingv1.ServiceBackendPort{Number: int32(port)}},
		}, t.lookupDependency)
		if err != nil {
			t.refuse(backendReason(err), fmt.Errorf("forward authentication at %.300s: %w", server.Host, err))
			return
		}
		// clientNamespace keeps only the endpoints that a pod of that namespace could reach.
		if service.Namespace != t.key.Namespace { // the namespace's own Services can be its backends anyway
			backend.clientNamespace = t.key.Namespace
		}
		server.Backend = backend.String()
		t.uses.backends = append(t.uses.backends, backend)
	} else if name != "" {
		// The name is neither a Service's nor empty, which stands for the request's own host. External lets the
		// proxy connect to the name's address in DNS if none of its own rules serves the URL.
		t.dependencies[policiesKey(t.key.Namespace)] = true
		server.External = t.canReachInternet(t.key.Namespace, int32(port))
	}
	t.addFilter(table.Filter{ForwardAuth: &auth})
}

// serviceNamed returns the Service that a pod of the namespace would find under a host name.
// Only the URL decides, so that creating a Service cannot replace an external server.
func (t *translation) serviceNamed(host string, secure bool) (api.Key, bool) {
	name, domain, _ := strings.Cut(strings.TrimSuffix(host, "."), ".")
	if domain == "" {
		return api.Key{Resource: services, Namespace: t.key.Namespace, Name: name}, name != ""
	}
	namespace, zone, _ := strings.Cut(domain, ".")
	key := api.Key{Resource: services, Namespace: namespace, Name: name}
	// NAME.NAMESPACE looks like a public name such as example.dev, and so does NAME.NAMESPACE.svc.DOMAIN with a
	// custom cluster domain. These forms mean a Service with HTTP, and a public host with HTTPS.
	clusterName := zone == "svc" || zone == "svc.cluster.local"
	ambiguous := zone == "" || strings.HasPrefix(zone, "svc.")
	return key, clusterName || ambiguous && !secure
}
