package sessions

import "net/http"

// maxCookies bounds the lookups that an anonymous request causes.
const maxCookies = 4

// Codes returns the values of a request's session cookies. There can be several, because a site on a sibling
// subdomain can set a cookie of the same name. The prefix __Host- would prevent that, but needs Path=/,
// which would send the session to every other application on the dashboard's host.
func Codes(r *http.Request) (codes []string) {
	cookies := r.CookiesNamed(Cookie)
	if len(cookies) > maxCookies {
		return nil // the user's own could be among those left out
	}
	for _, cookie := range cookies {
		codes = append(codes, cookie.Value)
	}
	return codes
}
