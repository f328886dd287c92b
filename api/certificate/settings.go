// Package certificate defines the stored objects of automatic HTTPS: the cluster's [Settings],
// the [Record] of each certificate, and the TLS Secrets that Troupe manages. It does no I/O.
package certificate

import (
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"maps"
	"net/mail"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// The names of Secrets in kube-system.
const (
	SettingsSecret = "troupe-https"        // the [Settings]
	AccountSecret  = "troupe-acme-account" // the ACME account's private key, as tls.key
	LocalCASecret  = "troupe-local-ca"     // the local CA, of type kubernetes.io/tls
)

// IssuerAnnotation of an Ingress or Gateway exempts it from ACME: its value is [ModeLocal] or [ModeNone].
const IssuerAnnotation = "troupe.sh/certificate-issuer"

// Mode selects who issues certificates.
type Mode string

// The modes.
const (
	ModeLocal Mode = "local" // the local CA; the default
	ModeACME  Mode = "acme"
	ModeNone  Mode = "none" // Troupe issues no certificates
)

// DefaultNamespaceLimit is the default of [ACME.NamespaceLimit].
const DefaultNamespaceLimit = 50

// Settings configure automatic HTTPS for the whole cluster.
type Settings struct {
	Mode Mode
	ACME ACME // zero unless Mode is ModeACME
}

// ACME configures the account and the challenges.
type ACME struct {
	Directory      string
	Email          string
	AgreeToTerms   bool
	EABKeyID       string // external account binding
	EABKey         string // base64url without padding
	CABundle       string // PEM; if set, the only roots for the directory's TLS certificate
	Resolver       string // HOST:PORT of the DNS server for self-checks; empty: the host's resolvers
	NamespaceLimit int    // orders per namespace in a [LimitPeriod]
	DNS            DNS
}

// The keys of the settings Secret. Most are also flags of "troupe https acme".
const (
	KeyIssuer         = "issuer"
	KeyDirectory      = "directory"
	KeyEmail          = "email"
	KeyAgreeToTerms   = "agree-to-terms"
	KeyEABKeyID       = "eab-key-id"
	KeyEABKey         = "eab-key"
	KeyCABundle       = "ca-bundle"
	KeyResolver       = "resolver"
	KeyNamespaceLimit = "namespace-limit"
	KeyDNSProvider    = "dns-provider"
	KeyDNSToken       = "dns-token"
	KeyDNSDelegated   = "dns-delegated"
	KeyDNSServer      = "dns-server"
	KeyDNSZones       = "dns-zones"
	KeyDNSNamespaces  = "dns-namespaces"
	KeyTSIGName       = "tsig-name"
	KeyTSIGAlgorithm  = "tsig-algorithm"
	KeyTSIGSecret     = "tsig-secret"
)

var settingsKeys = []string{
	KeyIssuer, KeyDirectory, KeyEmail, KeyAgreeToTerms, KeyEABKeyID, KeyEABKey, KeyCABundle, KeyResolver, KeyNamespaceLimit,
	KeyDNSProvider, KeyDNSToken, KeyDNSDelegated, KeyDNSServer, KeyDNSZones, KeyDNSNamespaces, KeyTSIGName, KeyTSIGAlgorithm, KeyTSIGSecret,
}

// NewSettingsSecret returns the settings Secret with the values that are not empty.
func NewSettingsSecret(values map[string]string) *corev1.Secret {
	s := NewSystemSecret(SettingsSecret, corev1.SecretTypeOpaque, map[string][]byte{})
	for key, value := range values {
		if value != "" {
			s.Data[key] = []byte(value)
		}
	}
	return s
}

// NewSystemSecret returns a Secret in kube-system.
func NewSystemSecret(name string, kind corev1.SecretType, data map[string][]byte) *corev1.Secret {
	return &corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: name},
		Type:       kind, Data: data,
	}
}

// SettingsOf parses and validates the settings Secret. A nil Secret yields the defaults.
// An error names the offending key and never contains a secret value.
func SettingsOf(secret *corev1.Secret) (Settings, error) {
	if secret == nil {
		return Settings{Mode: ModeLocal}, nil
	}
	for _, key := range slices.Sorted(maps.Keys(secret.Data)) {
		if !slices.Contains(settingsKeys, key) {
			return Settings{}, fmt.Errorf("unknown key %q", key)
		}
	}
	get := func(key string) string {
		const byteOrderMark = "\ufeff"
		return strings.TrimSpace(strings.TrimPrefix(string(secret.Data[key]), byteOrderMark))
	}
	switch mode := Mode(get(KeyIssuer)); mode {
	case ModeLocal, ModeNone:
		return Settings{Mode: mode}, nil
	case ModeACME:
		acme, err := parseACME(get)
		if err != nil {
			return Settings{}, err
		}
		return Settings{Mode: mode, ACME: acme}, nil
	default:
		return Settings{}, fmt.Errorf("%s is %q, expected acme, local or none", KeyIssuer, mode)
	}
}

func parseACME(get func(string) string) (a ACME, err error) {
	a = ACME{
		Directory: get(KeyDirectory), Email: get(KeyEmail), AgreeToTerms: get(KeyAgreeToTerms) == "true",
		EABKeyID: get(KeyEABKeyID), CABundle: get(KeyCABundle), NamespaceLimit: DefaultNamespaceLimit,
		EABKey: strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(get(KeyEABKey)), // CAs show both base64 alphabets
	}
	if u, err := url.Parse(a.Directory); err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil {
		return a, fmt.Errorf("%s must be the https:// URL of an ACME directory, without credentials", KeyDirectory)
	}
	if !a.AgreeToTerms {
		return a, fmt.Errorf("%s is required: read the CA's terms of service first", KeyAgreeToTerms)
	}
	if address, err := mail.ParseAddress(a.Email); a.Email != "" && (err != nil || address.Address != a.Email) {
		return a, fmt.Errorf("%s %q is not an address such as admin@example.org", KeyEmail, a.Email)
	}
	if (a.EABKeyID == "") != (a.EABKey == "") {
		return a, fmt.Errorf("external account binding needs both %s and %s", KeyEABKeyID, KeyEABKey)
	}
	if _, err := base64.RawURLEncoding.DecodeString(a.EABKey); err != nil {
		return a, fmt.Errorf("%s is not base64", KeyEABKey)
	}
	if a.CABundle != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(a.CABundle)) {
		return a, fmt.Errorf("%s contains no PEM certificate", KeyCABundle)
	}
	if text := get(KeyNamespaceLimit); text != "" {
		if a.NamespaceLimit, err = strconv.Atoi(text); err != nil || a.NamespaceLimit < 1 {
			return a, fmt.Errorf("%s is %q, expected a positive number", KeyNamespaceLimit, text)
		}
	}
	if a.Resolver, err = parseDNSServer(KeyResolver, get(KeyResolver)); err != nil {
		return a, err
	}
	a.DNS, err = parseDNS(get)
	return a, err
}

func canonicalName(name string) string {
	return strings.TrimSuffix(strings.ToLower(strings.TrimSpace(name)), ".")
}

// parseNames parses a comma-separated list.
func parseNames(key, list string, validate func(string) []string) (names []string, err error) {
	if list == "" {
		return nil, nil
	}
	for name := range strings.SplitSeq(list, ",") {
		name = canonicalName(name)
		if len(validate(name)) > 0 {
			return nil, fmt.Errorf("%s: %q is not a valid name", key, name)
		}
		names = append(names, name)
	}
	return names, nil
}

// parseDNSServer returns HOST:PORT for HOST or HOST:PORT, and "" for "".
func parseDNSServer(key, text string) (string, error) {
	if text == "" {
		return "", nil
	}
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(addr, 53).String(), nil
	}
	if addr, err := netip.ParseAddrPort(text); err == nil && addr.Port() != 0 {
		return addr.String(), nil
	}
	host, port, found := strings.Cut(text, ":")
	if !found {
		port = "53"
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || len(validation.IsDNS1123Subdomain(canonicalName(host))) > 0 {
		return "", fmt.Errorf("%s is %q, expected HOST or HOST:PORT", key, text)
	}
	return host + ":" + port, nil
}
