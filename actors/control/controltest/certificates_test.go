package controltest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// Troupe stores a certificate for each TLS host of an Ingress in a Secret. It comes from the cluster's local CA, or
// from an ACME CA once that is configured. Each certificate has an actor (w.children) and a record of its progress
// in kube-system (w.records). w.ca scripts the ACME CA, and w.wantWhy checks the output of "troupe why". See
// certificates_fixture_test.go.
//
// w.configureACME takes further settings as keys and values. In the CA's script, placeErr fails new orders, advanceErr
// fails polls, and processing keeps orders pending. checkProblem is the result of the self-check, Troupe's own test of
// a challenge before the CA validates it. advanced counts the polls, and wantOrders all orders, including rejected
// ones. newIngress takes a namespace, a name, a secretName and hosts. Without a secretName, each host gets the Secret
// tlsKey(host).

const (
	shop     = "shop.example.org"
	fromACME = "fake ACME"
	fromCA   = "Troupe local CA"
)

var localCAKey = secretKey("kube-system", certificate.LocalCASecret)

func TestNothingExistsBeforeTheFirstTLSHost(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		plain := newIngress("default", "plain", "", shop)
		plain.Spec.TLS = nil
		w.Put(plain)
		w.Advance(time.Minute)
		if secrets := w.Names(api.Secrets, ""); len(w.children()) > 0 || !slices.Equal(secrets, []string{certificate.SettingsSecret}) {
			t.Errorf("actors %v, Secrets %v", w.children(), secrets)
		}
		w.wantOrders(0)
	})
}

func TestLocalCertificatesFollowTheirIngress(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.createIngress("many", "a.test", "b.test", "*.c.test")
		ca := w.pair(localCAKey).Chain
		for _, host := range []string{"a.test", "b.test", "*.c.test"} {
			w.wantCertificate(tlsKey(host), fromCA, host)
			if s := w.Get(tlsKey(host)).(*corev1.Secret); s.Type != corev1.SecretTypeTLS || string(s.Data["ca.crt"]) != ca {
				t.Errorf("%s has the type %s, or a different CA", s.Name, s.Type)
			}
		}
		w.wantEvent("many", "CertificateIssued")
		w.wantWhy(tlsKey("a.test"), "is valid until")

		first := w.pair(tlsKey("a.test"))
		w.remove(localCAKey)
		if w.pair(localCAKey).Chain == ca || w.wantCertificate(tlsKey("a.test"), fromCA, "a.test") == first {
			t.Error("deleting the CA did not replace it and its certificates")
		}

		w.remove(api.Key{Resource: ingressapi.Ingresses, Namespace: "default", Name: "many"})
		if left := slices.Concat(w.Names(api.Secrets, "default"), w.records(), w.children()); len(left) > 0 {
			t.Errorf("left behind: %v, want none", left)
		}
		w.wantOrders(0)
	})
}

func TestIngressesShareANamedSecret(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		key := secretKey("default", "shared")
		w.Put(newIngress("default", "a", "shared", "a.test"))
		b := w.Put(newIngress("default", "b", "shared", "b.test"))
		w.Advance(10 * time.Second)
		w.wantCertificate(key, fromCA, "a.test", "b.test")
		w.remove(api.KeyOf(b))
		w.wantCertificate(key, fromCA, "a.test")
	})
}

func TestACMEReplacesLocalCertificates(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.createIngress("shop", shop)
		internal := newIngress("default", "internal", "", "admin.internal")
		internal.Annotations = map[string]string{certificate.IssuerAnnotation: "local"}
		w.Put(internal)
		w.ca.edit(func(s *caState) { s.processing = true })
		w.configureACME()
		w.wantCertificate(tlsKey(shop), fromCA, shop) // until the order is complete
		w.ca.edit(func(s *caState) { s.processing = false })
		w.Advance(time.Minute)
		first := w.wantCertificate(tlsKey(shop), fromACME, shop)
		w.wantCertificate(tlsKey("admin.internal"), fromCA, "admin.internal")
		w.wantAbsent(ingressapi.Challenges)

		w.configureACME("email", "admin@example.org")
		w.wantOrders(1)
		w.configureACME("directory", "https://production.test/dir")
		second := w.wantCertificate(tlsKey(shop), fromACME, shop)
		if second == first {
			t.Error("the certificate of the previous directory is still in use")
		}
		w.configureACME("issuer", "local")
		if w.pair(tlsKey(shop)) != second {
			t.Error("a trusted certificate was replaced before its renewal")
		}
	})
}

func TestAnOrderSurvivesChangesOfLeader(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.ca.edit(func(s *caState) { s.checkProblem, s.processing = notServed, true })
		w.createIngress("shop", shop)
		w.changeLeader()
		w.Advance(10 * time.Minute)
		if n := w.ca.state().advanced; n > 0 {
			t.Errorf("%d validations of a challenge that no node serves", n)
		}
		w.wantWhy(tlsKey(shop), "has no certificate: no node serves port 80")
		w.wantEvent("shop", certificate.PortClosed)

		w.ca.edit(func(s *caState) { s.checkProblem = nil })
		w.Advance(100 * time.Second)
		w.wantWhy(tlsKey(shop), "to validate its hosts")
		if n := w.ca.state().advanced; n == 0 || n > 11 {
			t.Errorf("%d polls in 100 s, with a Retry-After of 10 s", n)
		}
		w.changeLeader()
		w.ca.edit(func(s *caState) { s.processing = false })
		w.Advance(time.Minute)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
		w.wantOrders(1)
	})
}

// The first order fails. The second is placed while the datastore's disk is full, and is stored later.
func TestARefusedWriteDoesNotRepeatAnOrder(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.ca.edit(func(s *caState) { s.placeErr = fmt.Errorf("connection refused") })
		w.Put(newIngress("default", "shop", "", shop))
		w.Advance(time.Second)
		w.Journal.SetFull(true)
		w.ca.edit(func(s *caState) { s.placeErr = nil })
		w.Advance(time.Minute)
		w.Journal.SetFull(false)
		w.Advance(2 * time.Minute)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
		w.wantOrders(2)
	})
}

func TestRetryAfterOutlastsLeadersSettingsAndTheIngress(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.ca.edit(func(s *caState) {
			s.placeErr = &certificate.Error{Problem: certificate.Problemf(certificate.RateLimited, "too many certificates"), RetryAfter: 30 * time.Minute}
		})
		ing := w.createIngress("shop", shop)
		w.wantEvent("shop", certificate.RateLimited)
		w.ca.edit(func(s *caState) { s.placeErr = nil })
		w.changeLeader()
		w.configureACME("email", "admin@example.org")
		w.remove(ing)
		w.createIngress("shop", shop)
		w.Advance(28 * time.Minute)
		w.wantWhy(tlsKey(shop), "too many certificates")
		w.wantOrders(1)
		w.Advance(2 * time.Minute)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}

var validationFailed = &certificate.Error{Final: true, Problem: certificate.Problemf(certificate.PortClosed, "the CA could not connect")}

func TestFailedValidationsBackOff(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.ca.edit(func(s *caState) { s.advanceErr = validationFailed })
		w.createIngress("shop", shop)
		for range 4 {
			w.changeLeader()
			w.Advance(14 * time.Minute)
		}
		w.wantOrders(5) // after 0, 2, 6, 14 and 30 minutes
		w.wantWhy(tlsKey(shop), "the CA could not connect")
		w.wantAbsent(ingressapi.Challenges)
		w.ca.edit(func(s *caState) { s.advanceErr = nil })
		w.configureACME("email", "admin@example.org") // new settings end the backoff
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}

var wrongDNS = &certificate.Problem{Reason: certificate.WrongDNS, Message: "it has no DNS record"}

// While the self-check fails, the CA validates anyway after 30 s, then after 15 minutes, and then after an hour. The
// self-check itself is repeated at least once a minute.
func TestWrongDNSCostsFewValidationsAndACorrectionActsSoon(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.ca.edit(func(s *caState) { s.checkProblem, s.advanceErr = wrongDNS, validationFailed })
		w.createIngress("shop", shop)
		w.wantEvent("shop", certificate.WrongDNS)
		w.Advance(time.Hour)
		w.wantWhy(tlsKey(shop), "it has no DNS record")
		if n := w.ca.state().advanced; n != 2 {
			t.Errorf("%d failed validations in the first hour, want 2", n)
		}
		w.ca.edit(func(s *caState) { s.checkProblem, s.advanceErr = nil, nil })
		w.Advance(65 * time.Second)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}

// The cluster may see other DNS records than the CA, so a failed self-check does not prevent a validation.
func TestTheCAOverrulesAFailingSelfCheck(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.ca.edit(func(s *caState) { s.checkProblem = wrongDNS })
		w.createIngress("shop", shop)
		w.Advance(30 * time.Second)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}

// The fake CA's certificates last 9 hours. The renewal must happen between 59% and 68% of that time. info is the CA's
// renewal information (RFC 9773), whose Start and End suggest when to renew.
func TestRenewal(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME("namespace-limit", "1") // which renewals bypass
		w.createIngress("shop", shop)
		first := w.pair(tlsKey(shop))
		w.Advance(certificateLifetime * 59 / 100)
		w.wantOrders(1)
		w.ca.edit(func(s *caState) { s.info.RetryAfter = 10 * time.Minute })
		w.Advance(certificateLifetime * 9 / 100)
		second := w.wantCertificate(tlsKey(shop), fromACME, shop)
		if second.Key == first.Key || w.ca.state().renewals != 1 {
			t.Fatalf("no renewal with a new key after two thirds of the lifetime: %+v", w.ca.state())
		}

		// The CA asks for an early renewal, and keeps asking.
		w.ca.edit(func(s *caState) { s.info.Start, s.info.End = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour) })
		w.Advance(time.Hour)
		if w.wantCertificate(tlsKey(shop), fromACME, shop) == second {
			t.Error("the renewal information was ignored")
		}
		// This certificate is never renewed in its first hour, so the CA's requests cause only one more order.
		w.wantOrders(3)
		if n := w.ca.state().infos; n > 15 {
			t.Errorf("%d requests for renewal information", n)
		}
	})
}

func TestWildcardsNeedDNS01(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		const wildcard = "*.example.org"
		dns := []string{"dns-server", "ns.test", "dns-zones", "example.org", "tsig-name", "key", "tsig-secret", "a2V5"}
		w.configureACME(append(dns, "dns-namespaces", "other")...)
		ing := w.createIngress("all", wildcard)
		w.wantWhy(tlsKey(wildcard), "needs DNS-01")
		w.wantEvent("all", certificate.Misconfigured)
		w.wantOrders(0)

		w.ca.edit(func(s *caState) { s.processing = true })
		w.configureACME(dns...)
		if w.wantAbsent(ingressapi.Challenges); len(w.ca.state().txt) != 1 {
			t.Fatalf("TXT records: %v", w.ca.state().txt)
		}
		w.changeLeader()
		w.remove(ing)
		w.ca.edit(func(s *caState) { s.processing = false })
		w.createIngress("all", wildcard)
		w.wantCertificate(tlsKey(wildcard), fromACME, wildcard)
		if left := w.ca.state().txt; len(left) > 0 {
			t.Errorf("TXT records left: %v, want none", left)
		}
	})
}

// namespace-limit is the number of orders that a namespace may place in LimitPeriod, a day. In the end, only shop and
// other.test need a record.
func TestNamespaceLimit(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME("namespace-limit", "20")
		var hosts []string
		for i := range 30 {
			hosts = append(hosts, fmt.Sprintf("h%d.test", i))
		}
		ing := w.createIngress("many", hosts...)
		w.wantOrders(20)
		if n := len(w.Names(api.Secrets, "default")); n != 20 {
			t.Errorf("%d certificates, want 20", n)
		}
		w.wantEvent("many", certificate.NamespaceLimit)

		w.remove(ing) // frees nothing
		w.changeLeader()
		w.createIngress("shop", shop)
		w.wantWhy(tlsKey(shop), "namespace default has reached its limit")
		w.Put(newIngress("kube-public", "other", "", "other.test"))
		w.Advance(10 * time.Second)
		w.wantCertificate(secretKey("kube-public", "tls-other.test"), fromACME, "other.test")

		w.Advance(certificate.LimitPeriod)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
		if left := w.records(); len(left) != 2 {
			t.Errorf("unused records are left after a day: %v, want 2", left)
		}
	})
}

func TestDeletion(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		ing := w.createIngress("shop", shop)
		first := w.pair(tlsKey(shop))
		w.remove(ing)
		w.wantAbsent(tlsKey(shop))
		w.createIngress("shop", shop)
		if w.wantCertificate(tlsKey(shop), fromACME, shop) != first {
			t.Error("a re-created Ingress did not get its certificate back")
		}
		w.remove(tlsKey(shop))
		if w.wantCertificate(tlsKey(shop), fromACME, shop).Key == first.Key {
			t.Error("deleting the Secret did not replace the key")
		}

		namespace := w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "team"}})
		w.ca.edit(func(s *caState) { s.processing = true })
		w.Put(newIngress("team", "site", "", "team.test"))
		w.Advance(10 * time.Second)
		w.Delete(api.KeyOf(namespace))
		w.Advance(10 * time.Second)
		if w.wantAbsent(ingressapi.Challenges); len(w.records()) != 1 {
			t.Errorf("records after the deletion of a namespace: %v", w.records())
		}
	})
}

// Troupe waits 5 s (secretGrace) for the user to create a Secret that an Ingress names.
func TestUsersSecretsAreLeftAlone(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		own := certificate.KeyPair{Chain: "own certificate", Key: "own key"}
		named := w.Put(newIngress("default", "named", "own", "own.test"))
		w.Advance(2 * time.Second) // the Secret follows the Ingress in a manifest
		secret := w.Put(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "own"}, Type: corev1.SecretTypeTLS, Data: own.Data()})
		derived := w.createIngress("shop", shop)
		controltest.Update(w.World, tlsKey(shop), func(s *corev1.Secret) { s.Data = own.Data() })
		w.configureACME()
		if left := append(w.children(), w.records()...); len(left) > 0 {
			t.Errorf("users' Secrets have actors or records: %v, want none", left)
		}
		w.remove(derived)
		w.remove(api.KeyOf(named))
		if w.pair(tlsKey(shop)) != own || w.pair(api.KeyOf(secret)) != own {
			t.Error("a user's Secret was changed or deleted")
		}
		w.wantOrders(0)
	})
}

func TestOtherIssuersAreLeftAlone(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.installCertManager()
		for name, test := range map[string]struct{ annotation, value, why string }{
			"issuer":  {"cert-manager.io/issuer", "ca", "assigns it to cert-manager"},
			"cluster": {"cert-manager.io/cluster-issuer", "ca", "assigns it to cert-manager"},
			"none":    {certificate.IssuerAnnotation, "none", "certificate-issuer=none"},
			"typo":    {certificate.IssuerAnnotation, "lokal", "is invalid"},
			"class":   {"kubernetes.io/ingress.class", "nginx", "not used by an Ingress that Troupe serves"},
		} {
			ing := newIngress("default", name, name, name+".test")
			ing.Annotations = map[string]string{test.annotation: test.value}
			if name == "class" {
				ing.Spec.IngressClassName = nil
			}
			w.Put(ing)
			w.wantWhy(secretKey("default", name), test.why)
		}

		custom := w.putCertificate("shop", nil)
		w.Put(newIngress("default", "shop", "shop", shop))
		w.Advance(time.Minute)
		w.wantWhy(secretKey("default", "shop"), "cert-manager's Certificate shop")
		if secrets := w.Names(api.Secrets, ""); len(secrets) > 0 {
			t.Errorf("Secrets: %v, want none", secrets)
		}
		w.remove(custom)
		w.wantCertificate(secretKey("default", "shop"), fromCA, shop)
	})
}

func TestASecretStaysWhileAnotherControllerUsesIt(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		key, ing := secretKey("default", "shop"), api.KeyOf(w.Put(newIngress("default", "shop", "shop", shop)))
		w.Advance(10 * time.Second)
		controltest.Update(w.World, ing, func(ing *networkingv1.Ingress) { ing.Spec.IngressClassName = new("nginx") })
		w.Advance(10 * time.Second)
		w.wantCertificate(key, fromCA, shop)
		w.remove(ing)
		w.wantAbsent(key)
	})
}

func TestOnlyAHostsOwnerGetsACertificate(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		owner, late := w.createIngress("shop", shop), secretKey("kube-public", ingressapi.SecretName(shop))
		w.Put(newIngress("kube-public", "shop", "", shop))
		w.Advance(10 * time.Second)
		w.wantAbsent(late)
		w.remove(owner)
		w.wantCertificate(late, fromCA, shop)
	})
}

func TestNothingIsIssuedWhileHTTPSOrTheIngressIsOff(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME("issuer", "none")
		w.createIngress("shop", shop)
		w.wantWhy(tlsKey(shop), "automatic HTTPS is off")
		w.configureACME("directory", "ftp://ca.test") // does not fall back to the local CA
		w.wantWhy(tlsKey(shop), "kube-system/troupe-https is invalid: directory")

		node := api.Key{Resource: "nodes", Name: "n1"}
		setStatus := func(s ingressapi.NodeStatus) {
			controltest.Update(w.World, node, func(n *corev1.Node) { n.Annotations[ingressapi.NodeAnnotation] = s.Annotation() })
		}
		setStatus(ingressapi.NodeStatus{Disabled: true})
		w.configureACME()
		w.wantWhy(tlsKey(shop), "waiting for the ingress to serve")
		w.wantAbsent(tlsKey(shop))
		setStatus(ingressapi.NodeStatus{Ports: []uint16{80}})
		w.Advance(10 * time.Second)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}

func TestTooManyHostsAreRefused(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		var hosts []string
		for i := range 201 {
			hosts = append(hosts, fmt.Sprintf("h%d.test", i))
		}
		w.Put(newIngress("default", "many", "many", hosts[:101]...))
		w.createIngress("each", hosts...)
		w.wantWhy(tlsKey(hosts[0]), "needs 201 certificates, and the limit is 200")
		w.wantAbsent(tlsKey(hosts[0]))
		w.wantWhy(secretKey("default", "many"), "it has 101 hosts, and the limit is 100")
	})
}

func TestManyCertificatesShareOneNewLocalCA(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		var hosts []string
		for i := range 200 {
			hosts = append(hosts, fmt.Sprintf("h%d.test", i))
		}
		w.createIngress("many", hosts...)
		for _, host := range hosts {
			if w.wantCertificate(tlsKey(host), fromCA, host); string(w.Get(tlsKey(host)).(*corev1.Secret).Data["ca.crt"]) != w.pair(localCAKey).Chain {
				t.Fatalf("%s is from a different CA", host)
			}
		}
	})
}

func TestWhyOfAnIngressIncludesItsCertificate(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		ing := w.createIngress("shop", shop)
		w.ca.edit(func(s *caState) {
			s.placeErr = &certificate.Error{Problem: certificate.Problemf(certificate.RateLimited, "the CA's rate limit was reached")}
		})
		w.configureACME()
		const want = "secret tls-shop.example.org still holds a certificate from the local CA: the CA's rate limit was reached"
		if got := w.Why(ing); !strings.Contains(got, want) {
			t.Errorf("got:\n%s\nwant: %s", got, want)
		}
	})
}

func TestANamedSecretNeedsSettingsOrAnOptIn(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		put := func(name, secret string, annotations map[string]string) api.Key {
			ing := newIngress("default", name, secret, name+".test")
			ing.Spec.IngressClassName, ing.Annotations = nil, annotations
			return api.KeyOf(w.Put(ing))
		}
		plain := put("plain", "plain", nil)
		put("unnamed", "", nil)
		put("annotated", "annotated", map[string]string{certificate.IssuerAnnotation: "local"})
		w.Put(newIngress("default", "class", "class", "class.test"))
		w.Advance(time.Minute)
		w.wantCertificate(tlsKey("unnamed.test"), fromCA, "unnamed.test")
		w.wantCertificate(secretKey("default", "annotated"), fromCA, "annotated.test")
		w.wantCertificate(secretKey("default", "class"), fromCA, "class.test")
		w.wantAbsent(secretKey("default", "plain"))
		if got := w.Why(plain); !strings.Contains(got, `create the Secret, or run "troupe https acme" or "troupe https local"`) {
			t.Errorf("why gives no advice:\n%s", got)
		}
		w.configureACME("issuer", "local")
		w.wantCertificate(secretKey("default", "plain"), fromCA, "plain.test")
	})
}

func TestCertificatesOfANamespaceAreLimited(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		wantCount := func(n int) {
			w.T.Helper()
			if secrets, records := len(w.Names(api.Secrets, "default")), len(w.records()); secrets != n || records != n {
				w.T.Fatalf("%d Secrets and %d records, want %d", secrets, records, n)
			}
		}
		one := w.createIngress("one", "one.test")
		for _, name := range []string{"x", "y", "z"} {
			var hosts []string
			for i := range 170 {
				hosts = append(hosts, fmt.Sprintf("%s%d.test", name, i))
			}
			w.createIngress(name, hosts...)
		}
		wantCount(500)
		w.wantEvent("z", certificate.NamespaceLimit)

		late := w.createIngress("late", "a.test") // sorts before the existing certificates
		w.changeLeader()
		w.Advance(10 * time.Second)
		wantCount(500)
		w.wantEvent("late", certificate.NamespaceLimit)
		if got := w.Why(late); !strings.Contains(got, "namespace default has reached its limit of 500 automatic certificates") {
			t.Errorf("why does not name the limit:\n%s", got)
		}
		w.remove(one)
		w.wantCertificate(tlsKey("a.test"), fromCA, "a.test")
		wantCount(500)

		w.Put(newIngress("kube-public", "other", "", "other.test"))
		w.remove(api.Key{Resource: ingressapi.Ingresses, Namespace: "default", Name: "z"})
		w.wantCertificate(secretKey("kube-public", "tls-other.test"), fromCA, "other.test")
		// x and y have 170 certificates each, and a.test and other.test one each.
		if n := len(w.children()); n != 342 {
			t.Errorf("%d actors, want one for each of 342 certificates", n)
		}
	})
}

func TestRetryAfterOutlastsEditsOfTheIngress(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		key, ing := secretKey("default", "shop"), api.KeyOf(w.Put(newIngress("default", "shop", "shop", shop)))
		edit := func(issuer string, hosts ...string) {
			controltest.Update(w.World, ing, func(ing *networkingv1.Ingress) {
				ing.Spec, ing.Annotations = newIngress("default", "shop", "shop", hosts...).Spec, map[string]string{certificate.IssuerAnnotation: issuer}
			})
			w.Advance(10 * time.Second)
		}
		w.Advance(20 * time.Second)
		w.ca.edit(func(s *caState) {
			s.placeErr = &certificate.Error{Problem: certificate.Problemf(certificate.RateLimited, "too many orders"), RetryAfter: 30 * time.Minute}
		})
		edit("", "a.test", shop)
		w.wantOrders(2)
		w.ca.edit(func(s *caState) { s.placeErr = nil })
		edit("", "b.test", shop)
		edit("", shop)
		w.wantWhy(key, "is valid until")
		edit("local", shop)
		w.wantCertificate(key, fromCA, shop)
		edit("", "c.test", shop)
		w.Advance(28 * time.Minute)
		w.wantWhy(key, "too many orders")
		w.wantOrders(2)
		w.Advance(2 * time.Minute)
		w.wantCertificate(key, fromACME, "c.test", shop)
	})
}

// Local certificates last 90 days. localAge backdates this one, so that it would expire after two hours, while the ACME
// CA's Retry-After lasts three.
func TestALocalCertificateIsRenewedWhileACMEFails(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.ca.edit(func(s *caState) { s.localAge = 90*24*time.Hour - 2*time.Hour })
		w.createIngress("shop", shop)
		w.ca.edit(func(s *caState) {
			s.localAge = 0
			s.placeErr = &certificate.Error{Problem: certificate.Problemf(certificate.RateLimited, "too many orders"), RetryAfter: 3 * time.Hour}
		})
		w.configureACME()
		w.Advance(150 * time.Minute)
		w.wantCertificate(tlsKey(shop), fromCA, shop)
		w.wantWhy(tlsKey(shop), "too many orders")
		w.wantOrders(1)
		w.ca.edit(func(s *caState) { s.placeErr = nil })
		w.Advance(31 * time.Minute)
		w.wantCertificate(tlsKey(shop), fromACME, shop)
	})
}
