package ingress

import (
	"cmp"
	"net/http"
	"net/netip"
	"strings"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// addAnnotationFilters converts an Ingress's parsed annotations into filters of the proxy, in the order
// of nginx's phases.
func (t *translation) addAnnotationFilters(ing *networkingv1.Ingress, o *options) {
	t.ssoNamespaces = o.ssoNamespaces
	// The IngressClass's client ranges get a filter of their own, so that the Ingress's annotations cannot widen
	// them.
	t.addSourceRanges(o.classSources)
	if o.hsts != "" {
		t.addFilter(table.Filter{Headers: &table.Headers{HSTS: o.hsts}})
	}
	if o.compress {
		t.addFilter(table.Filter{Compress: &table.Compress{}})
	}
	if o.enableCORS {
		t.addFilter(table.Filter{CORS: &o.cors})
	}
	limit := func(requests int, period time.Duration) {
		if requests > 0 {
			const defaultBurstFactor, maxBurst = 5, 1 << 30
			factor := cmp.Or(o.burstFactor, defaultBurstFactor)
			burst := min(int64(requests)*int64(factor), maxBurst) + 1 // nginx's burst excludes the first request
			t.addFilter(table.Filter{RateLimit: &table.RateLimit{
				Interval: period / time.Duration(requests), Burst: int(burst), Exempt: o.unlimited, Status: http.StatusServiceUnavailable,
			}})
		}
	}
	limit(o.perSecond, time.Second)
	limit(o.perMinute, time.Minute)
	t.addAccessFilters(ing, o)
	if o.forwardedPrefix != "" {
		t.addFilter(table.Filter{Headers: &table.Headers{Request: &table.HeaderModifier{Set: map[string]string{"X-Forwarded-Prefix": o.forwardedPrefix}}}})
	}
}

func (t *translation) addAccessFilters(ing *networkingv1.Ingress, o *options) {
	sources := o.sources
	var exempt []netip.Prefix
	if o.satisfyAny && (o.basicAuth || o.authServer != nil) { // "satisfy: any": allowed addresses skip authentication
		exempt = sources.Allow
		sources.Allow = nil
	}
	t.addSourceRanges(sources)
	if o.basicAuth {
		source := passwordSource{ingressapi.SecretKey(ing, ingressapi.AuthSecret(ing)), nginxFile}
		if o.authMap {
			source.layout = nginxMap
		}
		t.addBasicAuth(source, table.BasicAuth{Realm: cmp.Or(o.realm, "Authentication required"), Exempt: exempt})
	}
	if o.authServer != nil {
		auth := o.forwardAuth
		auth.Server = *o.authServer
		auth.Exempt = exempt
		auth.SignIn = withReturnURL(auth.SignIn, cmp.Or(o.signInParameter, "rd")) // "rd" is the default of ingress-nginx
		t.addForwardAuth(auth)
	}
}

func (t *translation) addSourceRanges(sources table.SourceRanges) {
	if len(sources.Allow)+len(sources.Deny) > 0 {
		t.addFilter(table.Filter{Sources: &sources})
	}
}

// withReturnURL adds the request's URL to a sign-in URL that lacks the parameter.
func withReturnURL(signIn, parameter string) string {
	_, query, hasQuery := strings.Cut(signIn, "?")
	if signIn == "" || strings.Contains("&"+query, "&"+parameter+"=") {
		return signIn
	}
	separator := "?"
	if hasQuery {
		separator = "&"
	}
	return signIn + separator + parameter + "=$scheme://$http_host$escaped_request_uri"
}
