package issuer_test

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cluster/issuer"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

// The issuer obtains certificates for Ingresses, from an ACME CA or from the cluster's local CA. Place creates an ACME
// order, Check is the self-check of its challenges, and Advance takes its next step. acmetest.StartDNS starts a local
// DNS server that accepts TSIG-signed updates of acmetest.Zone, example.test.

var (
	loopback      = netip.MustParseAddr("127.0.0.1")
	otherLoopback = netip.MustParseAddr("127.0.0.2") // the tests' servers do not listen here
)

func portOf(address string) uint16 { return netip.MustParseAddrPort(address).Port() }

func newKey(t *testing.T) string {
	key, err := issuer.New(issuer.Options{}).NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func dnsSettings(server *acmetest.DNS) certificate.DNS {
	return certificate.DNS{
		Server: server.Addr, Zones: []string{acmetest.Zone}, KeyName: acmetest.TSIGName, Secret: acmetest.TSIGSecret, Algorithm: certificate.DefaultTSIGAlgorithm,
	}
}

// verify checks that the PEM chain is valid for host under root.
func verify(t *testing.T, chain, root, host string) {
	t.Helper()
	certs, err := cert.ParseCertsPEM([]byte(chain))
	if err != nil {
		t.Fatal(err)
	}
	options := x509.VerifyOptions{DNSName: host, Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	options.Roots.AppendCertsFromPEM([]byte(root))
	options.Intermediates.AppendCertsFromPEM([]byte(chain))
	if _, err := certs[0].Verify(options); err != nil {
		t.Error(err)
	}
}

// wantError fails unless err is a certificate.Error with that reason and a message that contains text.
func wantError(t *testing.T, err error, reason certificate.Reason, text string) *certificate.Error {
	t.Helper()
	e, ok := errors.AsType[*certificate.Error](err)
	if !ok || e.Reason != reason || !strings.Contains(e.Message, text) {
		t.Fatalf("got %#v, want %s with %q", err, reason, text)
	}
	return e
}

func TestLocalCA(t *testing.T) {
	i, now := issuer.New(issuer.Options{}), time.Now()
	ca, err := i.NewCA(now)
	if err != nil {
		t.Fatal(err)
	}
	// This name exceeds the 64 characters of a certificate's common name.
	long := strings.Repeat("a", 63) + ".example.test"
	leaf, err := i.Sign(ca, []string{long, "*.example.org"}, now)
	if err != nil {
		t.Fatal(err)
	}
	verify(t, leaf.Chain, ca.Chain, long)
	verify(t, leaf.Chain, ca.Chain, "shop.example.org")

	_, err = i.Sign(leaf, []string{"a.test"}, now)
	wantError(t, err, certificate.Misconfigured, "not a CA certificate")
	// The CA is valid for ten years.
	_, err = i.Sign(ca, []string{"a.test"}, now.AddDate(11, 0, 0))
	wantError(t, err, certificate.Misconfigured, "expired")
	_, err = i.Sign(certificate.KeyPair{Chain: ca.Chain, Key: leaf.Key}, []string{"a.test"}, now)
	wantError(t, err, certificate.Misconfigured, "kube-system/troupe-local-ca")
}

func TestALocalCAFromAWrongClockSignsAfterTheCorrection(t *testing.T) {
	i := issuer.New(issuer.Options{})
	correct := wallclock.Earliest.AddDate(1, 0, 0)
	for _, wrong := range []time.Time{time.Unix(0, 0), correct.AddDate(20, 0, 0)} {
		ca := must.Get(i.NewCA(wrong))(t)
		if _, err := i.Sign(ca, []string{"a.test"}, correct); err != nil {
			t.Errorf("a CA from %s: %v", wrong, err)
		}
	}
}

// Each ACME error maps to a reason, a delay before the next attempt, and whether it is final. The issuer itself must
// not repeat the request.
func TestRefusalsOfTheCA(t *testing.T) {
	date := time.Date(2001, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, test := range map[string]struct {
		status           int
		kind, retryAfter string
		reason           certificate.Reason
		wait             time.Duration
		final            bool
	}{
		"rate limit":                   {status: 429, kind: "rateLimited", retryAfter: "7200", reason: certificate.RateLimited, wait: 2 * time.Hour},
		"date by the CA's clock":       {status: 429, kind: "rateLimited", retryAfter: date.Add(time.Hour).Format(http.TimeFormat), reason: certificate.RateLimited, wait: time.Hour},
		"invalid Retry-After":          {status: 403, kind: "rateLimited", retryAfter: "-5", reason: certificate.RateLimited},
		"maintenance":                  {status: 503, kind: "serverInternal", retryAfter: "60", reason: certificate.Failed, wait: time.Minute},
		"rejection that repeats":       {status: 400, kind: "invalidContact", reason: certificate.Failed, final: true},
		"external account is required": {status: 403, kind: "externalAccountRequired", reason: certificate.Misconfigured, final: true},
	} {
		t.Run(name, func(t *testing.T) {
			var posts atomic.Int32
			server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Replay-Nonce", "nonce")
				if r.Method != http.MethodPost {
					w.Header().Set("Content-Type", "application/json")
					fmt.Fprintf(w, `{"newNonce": "https://%s/nonce", "newAccount": "https://%[1]s/account", "newOrder": "https://%[1]s/order"}`, r.Host)
					return
				}
				posts.Add(1)
				w.Header().Set("Content-Type", "application/problem+json")
				w.Header().Set("Date", date.Format(http.TimeFormat))
				w.Header().Set("Retry-After", test.retryAfter)
				w.WriteHeader(test.status)
				fmt.Fprintf(w, `{"type": "urn:ietf:params:acme:error:%s", "detail": "refused"}`, test.kind)
			}))
			defer server.Close()
			account := certificate.Account{Key: newKey(t), ACME: certificate.ACME{
				Directory: server.URL, CABundle: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
			}}
			// No host uses DNS-01 (nil), and no certificate is being renewed ("").
			_, err := issuer.New(issuer.Options{}).Place(t.Context(), account, []string{"a.test"}, nil, "")
			if e := wantError(t, err, test.reason, ""); e.RetryAfter != test.wait || e.Final != test.final || posts.Load() != 1 {
				t.Errorf("got %#v after %d requests, want RetryAfter %s and Final %t after one", e, posts.Load(), test.wait, test.final)
			}
		})
	}
}

// Before the CA validates a challenge, the issuer fetches it itself, to explain what is misconfigured. The message
// must never quote a response body. A challenge without a token is for DNS-01.
func TestSelfCheck(t *testing.T) {
	dns := acmetest.StartDNS(t, acmetest.Loopback())
	var requests atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The first request of a check goes to the host's address, the second to a node.
		if first := requests.Add(1) == 1; r.URL.Path == "/.well-known/acme-challenge/token" && (!first || r.Host != "stranger.test") {
			fmt.Fprint(w, "value")
		} else {
			http.Error(w, "private text", http.StatusNotFound)
		}
	}))
	defer web.Close()
	dns.SetAddress("good.test", loopback)
	dns.SetAddress("stranger.test", loopback)
	dns.SetAddress("closed.test", otherLoopback)
	dns.SetAddress("secondary.test", otherLoopback)
	dns.SetNameServer("secondary.test")

	type fixture struct {
		options   issuer.Options
		settings  certificate.ACME
		challenge certificate.Challenge
		cluster   certificate.Cluster
	}
	for name, test := range map[string]struct {
		edit   func(*fixture)
		reason certificate.Reason
		text   string
		served bool // the cluster's side works: a node serves the token, or the TXT record was written
	}{
		"passes":           {func(*fixture) {}, "", "", true},
		"no node":          {func(f *fixture) { f.cluster.Nodes, f.challenge.Host = nil, "closed.test" }, certificate.PortClosed, "no node serves port 80", false},
		"unknown to nodes": {func(f *fixture) { f.challenge.Token = "new" }, certificate.PortClosed, "(127.0.0.1: HTTP 404)", false},
		"no record":        {func(f *fixture) { f.challenge.Host = "missing.test" }, certificate.WrongDNS, "has no DNS record: create an A record (the ingress is at 127.0.0.1)", true},
		"another server":   {func(f *fixture) { f.challenge.Host = "stranger.test" }, certificate.WrongDNS, "another server answers on port 80 (HTTP 404)", true},
		"a proxy in front": {func(f *fixture) { f.challenge.Host = "stranger.test" }, certificate.WrongDNS, "behind a proxy or tunnel", true},
		"foreign address":  {func(f *fixture) { f.challenge.Host = "closed.test" }, certificate.WrongDNS, "resolves to 127.0.0.2, which does not serve the challenge on port 80: correct", true},
		"own address": {
			func(f *fixture) { f.challenge.Host, f.cluster.Published = "closed.test", []netip.Addr{otherLoopback} },
			certificate.PortClosed, "port 80 is closed there (connection refused)", true,
		},
		"loopback is not probed": {func(f *fixture) { f.options.AllowLoopback = false }, certificate.WrongDNS, "which a CA cannot reach", true},
		"wrong TSIG key": {
			func(f *fixture) {
				f.challenge.Token, f.challenge.Host, f.settings.DNS.Secret = "", acmetest.Zone, "d3Jvbmc="
			},
			certificate.Misconfigured, "refused the update of _acme-challenge.example.test with NOTAUTH", false,
		},
		"secondary without the record": {
			func(f *fixture) { f.challenge.Token, f.challenge.Host = "", acmetest.Zone }, certificate.WrongDNS, "name server secondary.test does not serve", true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			requests.Store(0)
			f := fixture{
				issuer.Options{AllowLoopback: true, HTTPPort: portOf(web.Listener.Addr().String()), DNSPort: portOf(dns.Addr)},
				certificate.ACME{Resolver: dns.Addr, DNS: dnsSettings(dns)},
				certificate.Challenge{Host: "good.test", Token: "token", Value: "value"},
				certificate.Cluster{Nodes: []netip.Addr{loopback}},
			}
			test.edit(&f)
			checked := issuer.New(f.options).Check(t.Context(), f.settings, []certificate.Challenge{f.challenge}, f.cluster)
			var problem certificate.Problem
			if checked.Problem != nil {
				problem = *checked.Problem
			}
			if checked.Served != test.served || problem.Reason != test.reason || !strings.Contains(problem.Message, test.text) || strings.Contains(problem.Message, "private") {
				t.Errorf("served: %v, problem: %+v; want %v, %q and a message with %q", checked.Served, problem, test.served, test.reason, test.text)
			}
		})
	}
}

// The host's address is excluded first as a loopback address, and then as a part of the cluster's own ranges.
func TestSelfCheckAvoidsExcludedAddresses(t *testing.T) {
	dns := acmetest.StartDNS(t, acmetest.Loopback())
	dns.SetAddress("a.test", loopback)
	web := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the self-check connected to an excluded address") }))
	defer web.Close()
	for _, options := range []issuer.Options{{}, {AllowLoopback: true, ClusterRanges: []netip.Prefix{netip.PrefixFrom(loopback, 32)}}} {
		options.HTTPPort = portOf(web.Listener.Addr().String())
		checked := issuer.New(options).Check(t.Context(), certificate.ACME{Resolver: dns.Addr},
			[]certificate.Challenge{{Host: "a.test", Token: "token"}}, certificate.Cluster{Nodes: []netip.Addr{loopback, netip.AddrFrom16(loopback.As16())}})
		if checked.Problem == nil || !strings.Contains(checked.Problem.Message, "which a CA cannot reach") {
			t.Errorf("with options %+v: unexpected result %+v", options, checked.Problem)
		}
	}
}

func TestSlowHostsEndTheSelfCheck(t *testing.T) {
	dns := acmetest.StartDNS(t, acmetest.Loopback())
	dns.SetAddress("fast.test", loopback)
	dns.SetAddress("slow.test", loopback)
	var slowRequests atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fmt.Fprint(w, "value"); r.Host == "slow.test" { // a correct response that never ends
			slowRequests.Add(1)
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	}))
	defer web.Close()
	slow := certificate.Challenge{Host: "slow.test", Token: "token", Value: "value"}
	options := issuer.Options{AllowLoopback: true, HTTPPort: portOf(web.Listener.Addr().String()), HostsTimeout: 200 * time.Millisecond}
	checked := issuer.New(options).Check(t.Context(), certificate.ACME{Resolver: dns.Addr},
		[]certificate.Challenge{{Host: "fast.test", Token: "token", Value: "value"}, slow, slow, slow}, certificate.Cluster{Nodes: []netip.Addr{loopback}})
	if !checked.Served || checked.Problem == nil || !strings.Contains(checked.Problem.Message, "did not finish within 200ms") || slowRequests.Load() > 1 {
		t.Errorf("served: %v, problem: %+v, after %d slow requests; want a timeout after at most one", checked.Served, checked.Problem, slowRequests.Load())
	}
}

// The CA reuses an account's earlier validations. An order that may not use DNS-01 for a host must not benefit from
// such a validation, so the issuer deactivates it instead of finalizing the order.
func TestAReusedDNS01ValidationNeedsPermission(t *testing.T) {
	for name, test := range map[string]struct {
		challenge string // that has validated the host
		dnsHosts  []string
		finalized bool
	}{
		"DNS-01 is permitted":     {"dns-01", []string{"a.test"}, true},
		"DNS-01 is not permitted": {"dns-01", nil, false},
		"HTTP-01":                 {"http-01", nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			var finalized, deactivated atomic.Bool
			server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				base := "https://" + r.Host
				w.Header().Set("Replay-Nonce", "nonce")
				w.Header().Set("Content-Type", "application/json")
				w.Header().Set("Location", base+r.URL.Path)
				switch r.URL.Path {
				case "/account":
					fmt.Fprint(w, `{"status": "valid"}`)
				case "/order":
					fmt.Fprintf(w, `{"status": "ready", "authorizations": ["%s/authz"], "finalize": "%[1]s/finalize"}`, base)
				case "/authz":
					var jws struct{ Payload string }
					if json.NewDecoder(r.Body).Decode(&jws) == nil && jws.Payload != "" {
						deactivated.Store(true)
					}
					fmt.Fprintf(w, `{"status": "valid", "identifier": {"type": "dns", "value": "a.test"}, "challenges": [{"type": %q, "status": "valid"}]}`, test.challenge)
				case "/finalize":
					finalized.Store(true)
					fmt.Fprint(w, `{"status": "processing"}`)
				default:
					fmt.Fprintf(w, `{"newNonce": "%s/nonce", "newAccount": "%[1]s/account", "newOrder": "%[1]s/order"}`, base)
				}
			}))
			defer server.Close()
			account := certificate.Account{Key: newKey(t), ACME: certificate.ACME{
				Directory: server.URL, CABundle: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
			}}
			order := certificate.Order{URL: server.URL + "/order", Key: newKey(t), DNSHosts: test.dnsHosts}
			_, err := issuer.New(issuer.Options{}).Advance(t.Context(), account, []string{"a.test"}, order)
			if finalized.Load() != test.finalized || deactivated.Load() == test.finalized || (err == nil) != test.finalized {
				t.Fatalf("finalized: %v, deactivated: %v, error: %v; want finalized: %t", finalized.Load(), deactivated.Load(), err, test.finalized)
			}
			if !test.finalized && !wantError(t, err, certificate.Failed, "may not use DNS-01").Final {
				t.Error("the error is not final")
			}
		})
	}
}
