//go:build integration

package issuer_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cluster/issuer"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

// site is a CA (Pebble, Let's Encrypt's test server), a DNS server and a web server that responds to challenges.
type site struct {
	t       *testing.T
	dns     *acmetest.DNS
	pebble  *acmetest.Pebble
	account certificate.Account
	options issuer.Options
	tokens  *sync.Map
}

func startSite(t *testing.T, eabKeys map[string]string) site {
	s := site{t: t, dns: acmetest.StartDNS(t, acmetest.Loopback()), tokens: new(sync.Map)}
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if value, ok := s.tokens.Load(path.Base(r.URL.Path)); ok {
			w.Write([]byte(value.(string)))
		} else {
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(web.Close)
	s.options = issuer.Options{AllowLoopback: true, HTTPPort: portOf(web.Listener.Addr().String()), DNSPort: portOf(s.dns.Addr)}
	s.pebble = acmetest.StartPebble(t, acmetest.Loopback(), acmetest.PebbleOptions{DNS: s.dns, HTTPPort: s.options.HTTPPort, EABKeys: eabKeys})
	s.account = certificate.Account{Key: newKey(t), ACME: certificate.ACME{
		Directory: s.pebble.Directory, CABundle: s.pebble.CABundle, AgreeToTerms: true, Email: "admin@example.test", Resolver: s.dns.Addr, DNS: dnsSettings(s.dns),
	}}
	return s
}

// leader returns a new Issuer. Every step of these tests runs on a new one, as if the cluster's leader had changed.
func (s site) leader() *issuer.Issuer { return issuer.New(s.options) }

// place creates an order. dnsHosts may use DNS-01, and replaces is the certificate to renew, if any.
func (s site) place(hosts, dnsHosts []string, replaces string) certificate.Order {
	s.t.Helper()
	placed, err := s.leader().Place(s.t.Context(), s.account, hosts, dnsHosts, replaces)
	if err != nil {
		s.t.Fatal(err)
	}
	return certificate.Order{URL: placed.URL, Key: placed.Key, Challenges: placed.Challenges, DNSHosts: dnsHosts}
}

// finish advances the order until it yields a certificate or fails.
func (s site) finish(hosts []string, o certificate.Order) (chain string, failure error) {
	s.t.Helper()
	lab.Eventually(s.t, time.Minute, "the order ends", func() error {
		progress, err := s.leader().Advance(s.t.Context(), s.account, hosts, o)
		if chain, failure = progress.Chain, err; chain == "" && err == nil {
			return errors.New("pending")
		}
		return nil
	})
	return chain, failure
}

// obtain takes an order through all its steps, and verifies the certificate.
func (s site) obtain(hosts, dnsHosts []string, replaces string) (string, certificate.Order) {
	s.t.Helper()
	o := s.place(hosts, dnsHosts, replaces)
	for _, c := range o.Challenges {
		s.tokens.Store(c.Token, c.Value)
	}
	if checked := s.leader().Check(s.t.Context(), s.account.ACME, o.Challenges, certificate.Cluster{Nodes: []netip.Addr{loopback}}); checked.Problem != nil {
		s.t.Fatalf("self-check: %+v", checked.Problem)
	}
	chain, err := s.finish(hosts, o)
	if err != nil {
		s.t.Fatal(err)
	}
	if _, err := certificate.NewIssued(certificate.KeyPair{Chain: chain, Key: o.Key}, hosts, s.account.Directory, time.Now()); err != nil {
		s.t.Fatal(err)
	}
	verify(s.t, chain, s.pebble.Root, strings.Replace(hosts[0], "*", "any", 1))
	return chain, o
}

func TestOrdersWithPebble(t *testing.T) {
	t.Parallel()
	shared := startSite(t, nil)
	run := func(name string, test func(t *testing.T, s site)) {
		t.Run(name, func(t *testing.T) {
			s := shared
			s.t = t
			test(t, s)
		})
	}
	run("HTTP-01 and renewal", func(t *testing.T, s site) {
		hosts := []string{"shop.example.test", "www.example.test"}
		for _, host := range hosts {
			s.dns.SetAddress(host, loopback)
		}
		chain, order := s.obtain(hosts, nil, "")
		if again, err := s.finish(hosts, order); again != chain {
			t.Errorf("a repeated download returned a different certificate: %v", err)
		}
		start := time.Now().Add(time.Hour).Truncate(time.Second)
		s.pebble.SetRenewalWindow(t, chain, start, start.Add(time.Hour))
		info, err := s.leader().RenewalInfo(t.Context(), s.account.ACME, chain)
		// Pebble sends a Retry-After of six hours with its renewal information.
		if err != nil || !info.Start.Equal(start) || !info.End.Equal(start.Add(time.Hour)) || info.RetryAfter != 6*time.Hour {
			t.Errorf("renewal information: %+v, %v; want the window that was set, and a retry after 6h", info, err)
		}
		s.account.Email = "other@example.test"
		s.obtain(hosts, nil, chain)
		if !strings.Contains(s.pebble.Log(), "is a replacement of") {
			t.Error("the renewal did not name the certificate that it replaces")
		}
		s.obtain(hosts, nil, chain) // the CA refuses a second replacement
	})
	run("DNS-01 for a wildcard and its domain, with HTTP-01 for another host", func(t *testing.T, s site) {
		s.dns.SetAddress("other.test", loopback)
		s.dns.SetAddress("ns.example.test", loopback)
		s.dns.SetNameServer("ns.example.test")
		hosts := []string{"*.example.test", "example.test", "other.test"}
		_, order := s.obtain(hosts, hosts[:2], "")
		if n := s.dns.TXTRecords(); n != 2 {
			t.Errorf("%d TXT records, want 2", n)
		}
		if err := s.leader().CleanUp(t.Context(), s.account.DNS, order.Challenges); err != nil || s.dns.TXTRecords() != 0 {
			t.Errorf("%d TXT records are left: %v", s.dns.TXTRecords(), err)
		}
	})
	run("failed validations", func(t *testing.T, s site) {
		// Nothing listens on otherLoopback (127.0.0.2). On loopback, the web server responds with 404, because only
		// obtain gives it the tokens.
		s.dns.SetAddress("closed.example.test", otherLoopback)
		s.dns.SetAddress("unserved.example.test", loopback)
		for host, reason := range map[string]certificate.Reason{"closed.example.test": certificate.PortClosed, "unserved.example.test": certificate.WrongDNS} {
			_, err := s.finish([]string{host}, s.place([]string{host}, nil, ""))
			if e := wantError(t, err, reason, host); !e.Final {
				t.Errorf("%s: the error is not final", host)
			}
		}
	})
	// acmetest.StartPebble puts blocked.test on Pebble's block list.
	run("a rejected host", func(t *testing.T, s site) {
		_, err := s.leader().Place(t.Context(), s.account, []string{"blocked.test"}, nil, "")
		if e := wantError(t, err, certificate.Failed, "forbidden by policy"); !e.Final {
			t.Error("the rejection is not final")
		}
	})
	run("an untrusted server", func(t *testing.T, s site) {
		s.account.CABundle = ""
		_, err := s.leader().Place(t.Context(), s.account, []string{"shop.example.test"}, nil, "")
		wantError(t, err, certificate.Misconfigured, "--ca-bundle-file")
	})
}

func TestExternalAccountBindingWithPebble(t *testing.T) {
	t.Parallel()
	const key = "YW4gZXh0ZXJuYWwgYWNjb3VudCBrZXkgZm9yIHRlc3RzIG9ubHk"
	s, hosts := startSite(t, map[string]string{"kid-1": key}), []string{"shop.example.test"}
	_, err := s.leader().Place(t.Context(), s.account, hosts, nil, "")
	wantError(t, err, certificate.Misconfigured, "external account binding")
	s.account.EABKeyID, s.account.EABKey = "kid-1", key
	s.obtain(hosts, hosts, "")
}
