package dashboard

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	whyview "github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// This file finds the URLs at which clients outside the cluster reach Services.

var defaultPorts = map[string]int{"http": 80, "https": 443}

// publicURL is a URL, or just an address if its protocol is unknown.
type publicURL struct {
	text     string
	openable bool // by a browser
}

// urlsByService holds the URLs of routes by their backends.
type urlsByService map[api.Key][]publicURL

// urlsOf returns the URLs of the routes to services, followed by the Services' own external addresses.
func (p *Page) urlsOf(services []api.Key) []cell {
	var routed, direct []publicURL
	for _, key := range services {
		routed = append(routed, p.routedURLs(key.Namespace)[key]...)
		if s := journal.LookupOrSkip[*corev1.Service](p.Hub, key); s != nil {
			direct = append(direct, serviceURLs(s)...)
		}
	}
	slices.SortFunc(routed, compareBy(func(u publicURL) string { return u.text }))
	return limitedCells(slices.Concat(slices.Compact(routed), direct), func(u publicURL) cell {
		if u.openable {
			return cell{Text: u.text, Link: u.text}
		}
		return cell{Text: u.text}
	})
}

// routedURLs reads the Ingresses and HTTPRoutes of a namespace, once per request.
func (p *Page) routedURLs(namespace string) urlsByService {
	type urlsIn string
	return whyview.Once(p.Hub.view, urlsIn(namespace), func() urlsByService {
		urls := urlsByService{}
		for _, ing := range journal.ListOrSkip[*networkingv1.Ingress](p.Hub, namespace) {
			urls.addIngress(ing)
		}
		for _, route := range journal.DecodeAllOrSkip[api.Object](p.Hub.List(gatewayapi.HTTPRoutes, namespace)) {
			urls.addHTTPRoute(p.Hub.view, route)
		}
		return urls
	})
}

func (urls urlsByService) addIngress(ing *networkingv1.Ingress) {
	hasTLS, address := tlsHosts(ing), cmp.Or(ingressAddresses(ing)...)
	add := func(host, path string, backend *networkingv1.IngressServiceBackend) {
		if backend == nil {
			return
		}
		scheme := "http"
		if hasTLS(host) {
			scheme = "https"
		}
		key := api.Key{Resource: serviceResource, Namespace: ing.Namespace, Name: backend.Name}
		urls[key] = append(urls[key], newURL(scheme, cmp.Or(host, address, "*"), defaultPorts[scheme], path))
	}
	for _, rule := range ing.Spec.Rules {
		for _, path := range ingressapi.PathsOf(rule) {
			add(rule.Host, path.Path, path.Backend.Service)
		}
	}
	if backend := ing.Spec.DefaultBackend; backend != nil {
		add("", "", backend.Service)
	}
}

// addHTTPRoute adds a URL for each hostname of route and the first path of each rule.
func (urls urlsByService) addHTTPRoute(v whyview.View, route api.Object) {
	spec := graph.RouteSpec(v, route)
	hosts := spec.Hostnames
	if len(hosts) == 0 {
		hosts = []string{""} // the route inherits the listener's
	}
	for _, host := range hosts {
		listener := listenerFor(v, route, host)
		for _, rule := range spec.Rules {
			path := ""
			if len(rule.Matches) > 0 {
				path = rule.Matches[0].Path.Value
			}
			u := newURL(strings.ToLower(listener.Protocol), cmp.Or(host, listener.Hostname, "*"), int(listener.Port), path)
			for _, backend := range rule.BackendRefs {
				key := api.Key{Resource: serviceResource, Namespace: cmp.Or(backend.Namespace, route.GetNamespace()), Name: backend.Name}
				urls[key] = append(urls[key], u)
			}
		}
	}
}

// listenerFor returns a listener that serves a host of route, preferably with HTTPS. It assumes HTTP on port 80 if the
// user cannot read the Gateway.
func listenerFor(v whyview.View, route api.Object, host string) gatewayapi.Listener {
	found := gatewayapi.Listener{Protocol: "HTTP", Port: 80}
	for _, ref := range graph.Parents(v, route) {
		for _, l := range graph.Listeners(v, ref.Key) {
			isSelected := cmp.Or(ref.SectionName, l.Name) == l.Name && cmp.Or(ref.Port, l.Port) == l.Port
			switch {
			case !isSelected || !acceptsHost(l, host):
			case l.Protocol == "HTTPS":
				return l
			case l.Protocol == "HTTP":
				found = l
			}
		}
	}
	return found
}

func acceptsHost(l gatewayapi.Listener, host string) bool {
	if host == "" || l.Hostname == "" {
		return true
	}
	if domain, isWildcard := strings.CutPrefix(l.Hostname, "*"); isWildcard {
		return strings.HasSuffix(host, domain)
	}
	return host == l.Hostname
}

// serviceURLs returns each port of s at its first external address, or else as a node port.
func serviceURLs(s *corev1.Service) (urls []publicURL) {
	if s.Spec.Type == corev1.ServiceTypeExternalName { // it publishes nothing
		return nil
	}
	address := cmp.Or(externalAddresses(s)...)
	for _, port := range s.Spec.Ports {
		switch scheme := schemeOf(port); {
		case address != "" && scheme != "":
			urls = append(urls, newURL(scheme, address, int(port.Port), ""))
		case address != "":
			urls = append(urls, publicURL{text: net.JoinHostPort(address, strconv.Itoa(int(port.Port)))})
		case port.NodePort > 0:
			urls = append(urls, publicURL{text: fmt.Sprint("node port ", port.NodePort)})
		}
	}
	return slices.Compact(urls) // a port can serve both TCP and UDP
}

// schemeOf returns "" unless the name, appProtocol or number of port suggests HTTP or HTTPS.
func schemeOf(port corev1.ServicePort) string {
	if declared := ptr.Deref(port.AppProtocol, port.Name); defaultPorts[declared] > 0 {
		return declared
	}
	for _, number := range []int32{port.Port, port.TargetPort.IntVal} {
		for scheme, defaultPort := range defaultPorts {
			if int(number) == defaultPort {
				return scheme
			}
		}
	}
	return ""
}

// newURL omits a default port. Of a path that is a regular expression, it keeps the literal beginning.
func newURL(scheme, host string, port int, path string) publicURL {
	if i := strings.IndexAny(path, `([*?^$\`); i >= 0 {
		path = strings.TrimSuffix(path[:i], ".")
	}
	if path == "/" {
		path = ""
	}
	address := strings.TrimSuffix(net.JoinHostPort(host, strconv.Itoa(port)), fmt.Sprint(":", defaultPorts[scheme]))
	text := (&url.URL{Scheme: scheme, Host: address, Path: path}).String()
	return publicURL{text: text, openable: !strings.HasPrefix(host, "*") && len(text) <= safetext.MaxMessage}
}
