package ingressapi

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"
)

// This file decides whether an Ingress path is matched exactly, by prefix or as a regular expression.
// It follows the annotations of ingress-nginx and Traefik.

// Expression returns the RE2 expression that must match at the start of a request's path, or ""
// if path is literal.
func Expression(ing *networkingv1.Ingress, path networkingv1.HTTPIngressPath) string {
	text := cmp.Or(path.Path, "/")
	switch rewrites := Rewrites(ing, path); {
	case IsExact(ing, path) && rewrites: // the proxy applies rewrite-target only to paths that are expressions
		return regexp.QuoteMeta(text) + "$"
	case IsExact(ing, path):
		return ""
	case rewrites, IsTrue(ing.Annotations[NginxPrefix+"use-regex"]):
		return "(?i)" + text
	case pathMatcher(ing, path) == "PathRegexp": // Traefik does not anchor the expression
		return "(?s:.*?)(?:" + text + ")"
	}
	return ""
}

// Rewrites reports whether rewrite-target applies to a path. ingress-nginx rewrites nothing if the
// target equals the path.
func Rewrites(ing *networkingv1.Ingress, path networkingv1.HTTPIngressPath) bool {
	target := strings.TrimSpace(ing.Annotations[NginxPrefix+"rewrite-target"])
	return target != "" && target != cmp.Or(path.Path, "/")
}

// IsExact reports whether a request's path must equal path.
func IsExact(ing *networkingv1.Ingress, path networkingv1.HTTPIngressPath) bool {
	return ptr.Deref(path.PathType, "") == networkingv1.PathTypeExact || pathMatcher(ing, path) == "Path"
}

// pathMatcher returns the Traefik matcher, such as "PathRegexp", that an annotation selects for an
// ImplementationSpecific path, or "".
func pathMatcher(ing *networkingv1.Ingress, path networkingv1.HTTPIngressPath) string {
	if ptr.Deref(path.PathType, "") != networkingv1.PathTypeImplementationSpecific || path.Path == "" {
		return ""
	}
	return ShortValue(cmp.Or(ing.Annotations[TraefikPrefix+"router.pathmatcher"], ing.Annotations[TraefikPrefix+"router.pathMatcher"]))
}

// ShortValue trims the spaces from an annotation's value. It returns "" for a long value, which would be costly
// to read again for every path.
func ShortValue(value string) string {
	if len(value) > 255 {
		return ""
	}
	return strings.TrimSpace(value)
}

// IsTrue reports whether an annotation's value means true.
func IsTrue(value string) bool {
	value = ShortValue(value)
	if value == "" {
		return false // ParseBool would allocate an error
	}
	b, _ := strconv.ParseBool(value)
	return b
}

// PathsOf returns the paths of a rule.
func PathsOf(rule networkingv1.IngressRule) []networkingv1.HTTPIngressPath {
	if rule.HTTP == nil {
		return nil
	}
	return rule.HTTP.Paths
}
