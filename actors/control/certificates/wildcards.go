package certificates

import (
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"github.com/troupe-sh/troupe/api/ingressapi"
)

func isWildcard(host string) bool { return strings.HasPrefix(host, "*.") }

// withoutCovered returns the sorted hosts without those that a wildcard among them covers. Let's Encrypt refuses
// an order that has both.
func withoutCovered(hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool {
		wildcard := ingressapi.Wildcard(host)
		_, covered := slices.BinarySearch(hosts, wildcard)
		return covered && clientsAccept(wildcard)
	})
}

// clientsAccept is false for wildcards such as *.lan and *.home.arpa, which a private CA can sign but TLS clients
// may ignore.
func clientsAccept(wildcard string) bool {
	domain := strings.TrimPrefix(wildcard, "*.")
	suffix, icann := publicsuffix.PublicSuffix(domain)
	isRegistry := icann && suffix == domain
	return strings.Contains(domain, ".") && !isRegistry
}
