// Package ingressapi interprets Ingress objects for the built-in ingress: which Ingresses it
// serves, which namespace owns a host, and which Secrets an Ingress refers to. It does no I/O.
package ingressapi

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
)

// The resources of Ingresses and IngressClasses, as in [api.Key].
const (
	Ingresses = "ingresses.networking.k8s.io"
	Classes   = "ingressclasses.networking.k8s.io"
)

const (
	// Class is the built-in ingress class. It needs no IngressClass object.
	Class = "troupe"
	// Controller in an IngressClass's spec assigns that class to the built-in ingress.
	Controller = "troupe.sh/ingress-controller"
	// ShareAnnotation of the Ingress that owns a host lists the other namespaces that may
	// use the host, separated by commas, or is "*" for all.
	ShareAnnotation = "troupe.sh/share-hosts-with"
	// SSOAnnotation of an Ingress or its IngressClass lists the other namespaces whose routes may
	// serve the URL of its authentication server, separated by commas.
	SSOAnnotation = "troupe.sh/sso-namespaces"
	// NginxPrefix begins the annotations of ingress-nginx.
	NginxPrefix = "nginx.ingress.kubernetes.io/"
	// TraefikPrefix begins the annotations of Traefik.
	TraefikPrefix = "traefik.ingress.kubernetes.io/"

	legacyClassAnnotation = "kubernetes.io/ingress.class"
)

// The ports on which Ingresses are served.
const (
	HTTPPort  = 80
	HTTPSPort = 443
)

// Challenges is the ConfigMap of pending ACME HTTP-01 challenges. Each key is a token, and its
// value is the key authorization with which every node answers.
var Challenges = api.Key{Resource: api.ConfigMaps, Namespace: metav1.NamespaceSystem, Name: "troupe-acme-challenges"}

// DefaultCertificate is the TLS Secret for the hosts that have no certificate of their own.
var DefaultCertificate = api.Key{Resource: api.Secrets, Namespace: metav1.NamespaceSystem, Name: "troupe-default-certificate"}

// ClassOf returns the class that ing names, or "".
func ClassOf(ing *networkingv1.Ingress) string {
	if name := ing.Spec.IngressClassName; name != nil && *name != "" {
		return *name
	}
	return ing.Annotations[legacyClassAnnotation]
}

// ClassSet maps the name of each IngressClass to its controller.
type ClassSet map[string]string

// Serves reports whether the built-in ingress is responsible for ing. An Ingress without a class is left to
// another controller if one has an IngressClass. The built-in class works even without its IngressClass object.
func (c ClassSet) Serves(ing *networkingv1.Ingress) bool {
	name := ClassOf(ing)
	if name == "" {
		return c.Foreign() == ""
	}
	controller, exists := c[name]
	return controller == Controller || !exists && name == Class
}

// Foreign returns the first IngressClass, by name, of another controller, or "".
func (c ClassSet) Foreign() (first string) {
	for name, controller := range c {
		if controller != Controller && (first == "" || name < first) {
			first = name
		}
	}
	return first
}

// Hosts returns the sorted hosts that ing claims: those of its rules, and the TLS hosts that
// are not wildcards. "" stands for rules without a host and for the default backend.
func Hosts(ing *networkingv1.Ingress) (hosts []string) {
	if ing.Spec.DefaultBackend != nil {
		hosts = append(hosts, "")
	}
	for _, rule := range ing.Spec.Rules {
		hosts = append(hosts, rule.Host)
	}
	for _, entry := range ing.Spec.TLS {
		for _, host := range entry.Hosts {
			if host != "" && !strings.HasPrefix(host, "*.") {
				hosts = append(hosts, host)
			}
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// Wildcard returns the wildcard host that covers host, or "" if host is a wildcard itself or
// has a single label.
func Wildcard(host string) string {
	first, rest, ok := strings.Cut(host, ".")
	if !ok || first == "*" {
		return ""
	}
	return "*." + rest
}

// Certificate is a TLS Secret in an Ingress's namespace, with the hosts that it is for.
type Certificate struct {
	Secret string
	Hosts  []string // may contain wildcards; empty for the certificate of rules without a host
}

// Certificates returns the certificates of ing, in the order of spec.tls. An entry without hosts
// is for all hosts of the Ingress. An entry without secretName yields one certificate per host,
// named by [SecretName]. Traefik's annotation router.tls.certresolver stands for an empty entry.
// The certificates may share their lists of hosts, which the caller must not modify.
func Certificates(ing *networkingv1.Ingress) (all []Certificate) {
	entries := ing.Spec.TLS
	if len(entries) == 0 {
		if ing.Annotations[TraefikPrefix+"router.tls.certresolver"] == "" && ing.Annotations[TraefikPrefix+"router.tls.certResolver"] == "" {
			return nil
		}
		entries = make([]networkingv1.IngressTLS, 1)
	}
	withoutEmpty := func(hosts []string) []string {
		return slices.Clip(slices.DeleteFunc(hosts, func(host string) bool { return host == "" }))
	}
	allHosts := withoutEmpty(Hosts(ing))
	// To avoid duplicates, forAllHosts records the Secrets of entries without hosts, and automatic the
	// hosts of entries without a Secret.
	forAllHosts, automatic := map[string]bool{}, map[string]bool{}
	for _, entry := range entries {
		hosts := allHosts
		switch {
		case len(entry.Hosts) > 0:
			hosts = withoutEmpty(slices.Clone(entry.Hosts))
		case forAllHosts[entry.SecretName]:
			continue
		default:
			forAllHosts[entry.SecretName] = true
		}
		if entry.SecretName != "" {
			all = append(all, Certificate{entry.SecretName, hosts})
			continue
		}
		for _, host := range hosts {
			if !automatic[host] {
				automatic[host] = true
				all = append(all, Certificate{SecretName(host), []string{host}})
			}
		}
	}
	return all
}

// SecretName returns the name of the Secret for a TLS host whose entry has no secretName:
// tls-shop.example.org, or wildcard-tls-example.org for *.example.org.
func SecretName(host string) string {
	name := "tls-" + host
	if domain, ok := strings.CutPrefix(host, "*."); ok {
		name = "wildcard-tls-" + domain
	}
	if len(name) > validation.DNS1123SubdomainMaxLength {
		return fmt.Sprintf("long-tls-%x", sha256.Sum256([]byte(host)))
	}
	return name
}

// AuthSecret returns the name of the Secret with the users for basic authentication. It is ""
// if ing names none, or names one in another namespace.
func AuthSecret(ing *networkingv1.Ingress) string {
	name := strings.TrimPrefix(strings.TrimSpace(ing.Annotations[NginxPrefix+"auth-secret"]), ing.Namespace+"/")
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		return ""
	}
	return name
}

// Sources returns the sorted keys of the Secrets and the ConfigMap that a node needs to serve ing.
func Sources(ing *networkingv1.Ingress) []api.Key {
	keys := []api.Key{Challenges, DefaultCertificate}
	for _, c := range Certificates(ing) {
		keys = append(keys, SecretKey(ing, c.Secret))
	}
	if name := AuthSecret(ing); name != "" {
		keys = append(keys, SecretKey(ing, name))
	}
	slices.SortFunc(keys, api.Key.Compare)
	return slices.Compact(keys)
}

// SecretKey returns the key of a Secret in the namespace of ing.
func SecretKey(ing *networkingv1.Ingress, name string) api.Key {
	return api.Key{Resource: api.Secrets, Namespace: ing.Namespace, Name: name}
}

// KeyOf returns the key of ing.
func KeyOf(ing *networkingv1.Ingress) api.Key {
	return api.Key{Resource: Ingresses, Namespace: ing.Namespace, Name: ing.Name}
}

// ServiceKeys returns the sorted keys of the Services that ing routes to.
func ServiceKeys(ing *networkingv1.Ingress) (keys []api.Key) {
	for _, backend := range Backends(ing) {
		if backend.Service != nil {
			keys = append(keys, api.Key{Resource: "services", Namespace: ing.Namespace, Name: backend.Service.Name})
		}
	}
	slices.SortFunc(keys, api.Key.Compare)
	return slices.Compact(keys)
}

// Backends returns the default backend of ing and the backends of its paths.
func Backends(ing *networkingv1.Ingress) (all []networkingv1.IngressBackend) {
	if ing.Spec.DefaultBackend != nil {
		all = append(all, *ing.Spec.DefaultBackend)
	}
	for _, rule := range ing.Spec.Rules {
		if rule.HTTP != nil {
			for _, path := range rule.HTTP.Paths {
				all = append(all, path.Backend)
			}
		}
	}
	return all
}
