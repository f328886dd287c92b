package certificate

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Cloudflare is a value of [DNS.Provider].
const Cloudflare = "cloudflare"

// DNSProviders are the supported values of [DNS.Provider].
var DNSProviders = []string{Cloudflare}

var apiToken = regexp.MustCompile(`^[\w.-]+$`)

// DefaultTSIGAlgorithm is the default of [DNS.Algorithm].
const DefaultTSIGAlgorithm = "hmac-sha256"

var tsigAlgorithms = []string{"hmac-sha1", "hmac-sha224", DefaultTSIGAlgorithm, "hmac-sha384", "hmac-sha512"}

// DNS configures DNS-01 challenges. It is zero if they are not used.
type DNS struct {
	Zones      []string // in which Troupe writes TXT records; without trailing dots
	Delegated  []string // other domains, whose hosts have a CNAME into Zones at _acme-challenge
	Namespaces []string // that may use DNS-01; empty: all

	Provider string // whose API updates the zones; empty for RFC 2136
	Token    string // for that API

	Server    string // HOST:PORT for RFC 2136 updates
	KeyName   string // of the TSIG key
	Algorithm string
	Secret    string // base64
}

// Zone returns the longest configured zone that contains host, or "".
func (d DNS) Zone(host string) string { return longestDomain(d.Zones, host) }

func longestDomain(domains []string, host string) (longest string) {
	for _, domain := range domains {
		if (host == domain || strings.HasSuffix(host, "."+domain)) && len(domain) > len(longest) {
			longest = domain
		}
	}
	return longest
}

// Hosts returns the hosts of a namespace that are validated by DNS-01.
func (d DNS) Hosts(namespace string, hosts []string) (selected []string) {
	if len(d.Namespaces) > 0 && !slices.Contains(d.Namespaces, namespace) {
		return nil
	}
	for _, host := range hosts {
		if d.Zone(host) != "" || longestDomain(d.Delegated, host) != "" {
			selected = append(selected, host)
		}
	}
	return selected
}

// parseDNS reads the DNS-01 settings. get returns the value of a setting, or "".
func parseDNS(get func(string) string) (d DNS, err error) {
	isSet := func(key string) bool { return get(key) != "" }
	anySet := func(keys ...string) bool { return slices.ContainsFunc(keys, isSet) }
	provider := anySet(KeyDNSProvider, KeyDNSToken)
	rfc2136 := anySet(KeyDNSServer, KeyTSIGName, KeyTSIGSecret, KeyTSIGAlgorithm)
	var required []string
	var parse func(get func(string) string) (DNS, error)
	switch {
	case provider && rfc2136:
		return d, fmt.Errorf("DNS-01 uses either %s with %s, or %s with a TSIG key", KeyDNSProvider, KeyDNSToken, KeyDNSServer)
	case provider:
		required = []string{KeyDNSProvider, KeyDNSToken, KeyDNSZones}
		parse = parseProvider
	case rfc2136:
		required = []string{KeyDNSServer, KeyDNSZones, KeyTSIGName, KeyTSIGSecret}
		parse = parseRFC2136
	case anySet(KeyDNSZones, KeyDNSDelegated, KeyDNSNamespaces):
		return d, fmt.Errorf("DNS-01 also needs %s, %s, %s; or else %s, %s", KeyDNSServer, KeyTSIGName, KeyTSIGSecret, KeyDNSProvider, KeyDNSToken)
	default:
		return d, nil
	}
	if missing := slices.DeleteFunc(required, isSet); len(missing) > 0 {
		return d, errors.New("DNS-01 also needs " + strings.Join(missing, ", "))
	}
	if d, err = parse(get); err != nil {
		return d, err
	}
	if d.Zones, err = parseNames(KeyDNSZones, get(KeyDNSZones), validation.IsDNS1123Subdomain); err != nil {
		return d, err
	}
	if d.Delegated, err = parseNames(KeyDNSDelegated, get(KeyDNSDelegated), validation.IsDNS1123Subdomain); err != nil {
		return d, err
	}
	d.Namespaces, err = parseNames(KeyDNSNamespaces, get(KeyDNSNamespaces), validation.IsDNS1123Label)
	return d, err
}

func parseProvider(get func(string) string) (DNS, error) {
	d := DNS{Provider: strings.ToLower(get(KeyDNSProvider)), Token: get(KeyDNSToken)}
	if !slices.Contains(DNSProviders, d.Provider) {
		return d, fmt.Errorf("%s must be %s; for RFC 2136, use %s instead", KeyDNSProvider, strings.Join(DNSProviders, " or "), KeyDNSServer)
	}
	if !apiToken.MatchString(d.Token) {
		return d, fmt.Errorf("%s must hold only the API token, without a name, quotes or further lines", KeyDNSToken)
	}
	return d, nil
}

func parseRFC2136(get func(string) string) (d DNS, err error) {
	d = DNS{KeyName: canonicalName(get(KeyTSIGName)), Secret: get(KeyTSIGSecret), Algorithm: cmp.Or(canonicalName(get(KeyTSIGAlgorithm)), DefaultTSIGAlgorithm)}
	if d.Server, err = parseDNSServer(KeyDNSServer, get(KeyDNSServer)); err != nil {
		return d, err
	}
	if !slices.Contains(tsigAlgorithms, d.Algorithm) {
		return d, fmt.Errorf("%s is %q, expected one of %s", KeyTSIGAlgorithm, d.Algorithm, strings.Join(tsigAlgorithms, ", "))
	}
	if _, err := base64.StdEncoding.DecodeString(d.Secret); err != nil {
		return d, fmt.Errorf("%s is not base64: use only the value of the key's secret", KeyTSIGSecret)
	}
	return d, nil
}
