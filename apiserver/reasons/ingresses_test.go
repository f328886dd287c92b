package reasons_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	extensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// serve (inquiry_test.go) returns the server of "troupe why". It takes the resources that the user can read in the
// namespace team, the controllers' reports by object name (by default "is ready"), and the objects.

const siteHost = "shop.example.org"

// siteSecret has a certificate that is valid between two days relative to now. In chain, "l"
// stands for that certificate and "i" for its issuer's.
func siteSecret(t *testing.T, chain string, from, to int, names ...string) *corev1.Secret {
	encode := func(kind string, der []byte, err error) []byte {
		if err != nil {
			t.Fatal(err)
		}
		return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
	}
	_, key, _ := ed25519.GenerateKey(nil)
	_, caKey, _ := ed25519.GenerateKey(nil)
	ca := &x509.Certificate{Subject: pkix.Name{CommonName: "Test Intermediate"}, NotAfter: time.Now().AddDate(9, 0, 0)}
	leaf := &x509.Certificate{Subject: pkix.Name{CommonName: siteHost}, DNSNames: names, NotBefore: time.Now().AddDate(0, 0, from), NotAfter: time.Now().AddDate(0, 0, to)}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	data := map[string][]byte{"tls.key": encode("PRIVATE KEY", der, err)}
	for _, part := range chain {
		template, public := leaf, key.Public()
		if part == 'i' {
			template, public = ca, caKey.Public()
		}
		der, err := x509.CreateCertificate(rand.Reader, template, ca, public, caKey)
		data["tls.crt"] = append(data["tls.crt"], encode("CERTIFICATE", der, err)...)
	}
	return &corev1.Secret{ObjectMeta: meta("team", "cert"), Data: data}
}

func siteIngress(tlsHost, secret string) *networkingv1.Ingress {
	ing := &networkingv1.Ingress{ObjectMeta: meta("team", "site"), Spec: networkingv1.IngressSpec{
		Rules: []networkingv1.IngressRule{{Host: siteHost}}, TLS: []networkingv1.IngressTLS{{Hosts: []string{tlsHost}, SecretName: secret}},
	}}
	ing.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: "192.0.2.1"}}
	return ing
}

func expectSiteCause(t *testing.T, s *reasons.Server, resource, code string) *messages.Reason {
	t.Helper()
	r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: resource, Namespace: "team", Name: "site"})
	if err != nil || rootcause.Of(r).Code != code {
		t.Fatalf("%s: want %s, got %v, %v", resource, code, r, err)
	}
	return r
}

// A certificate expires soon only in the last tenth of its lifetime: 2 days of 90, but not 2 of 6. A valid one gets one
// note, about its private CA. An Ingress without a Secret uses the cluster's default certificate, whose Secret the user
// must not see named.
func TestCertificatesThatClientsReject(t *testing.T) {
	fallback := siteSecret(t, "li", -9, -1, "*.example.org")
	fallback.ObjectMeta = meta(ingressapi.DefaultCertificate.Namespace, ingressapi.DefaultCertificate.Name)
	site := siteIngress(siteHost, "cert")
	for name, c := range map[string]struct {
		ing    *networkingv1.Ingress
		secret *corev1.Secret
		code   string
	}{
		"private CA":      {site, siteSecret(t, "li", -1, 89, "*.example.org"), "OK"},
		"short-lived":     {site, siteSecret(t, "li", -4, 2, siteHost), "OK"},
		"expires soon":    {site, siteSecret(t, "li", -88, 2, siteHost), "CertificateExpiresSoon"},
		"expired":         {site, siteSecret(t, "li", -9, -1, siteHost), "CertificateExpired"},
		"not yet valid":   {site, siteSecret(t, "li", 1, 9, siteHost), "CertificateNotYetValid"},
		"another host":    {site, siteSecret(t, "li", -1, 9, "*."+siteHost), "CertificateHostMismatch"},
		"common name":     {site, siteSecret(t, "li", -1, 9), "CertificateHostMismatch"},
		"no intermediate": {site, siteSecret(t, "l", -1, 9, siteHost), "CertificateChainIncomplete"},
		"mistyped host":   {siteIngress("shpo.example.org", "cert"), siteSecret(t, "li", -1, 9, siteHost), "TLSHostMismatch"},
		"default":         {siteIngress(siteHost, ""), fallback, "CertificateExpired"},
	} {
		t.Run(name, func(t *testing.T) {
			s := serve(t, []string{"pods", "ingresses"}, nil, c.ing, c.secret)
			r := expectSiteCause(t, s, ingressapi.Ingresses, c.code)
			if strings.Contains(r.String(), fallback.Name) || c.code == "OK" && len(r.Notes) != 1 {
				t.Errorf("got %v", r)
			}
			list, err := s.ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"})
			if err != nil || (len(list.Reasons) == 0) != (c.code == "OK") {
				t.Errorf("list: %v, %v", list, err)
			}
		})
	}
}

func TestAChainInTheWrongOrderIsNoKeyMismatch(t *testing.T) {
	for chain, want := range map[string]string{"il": "wrong order", "i": "does not match"} {
		if err := ingress.CheckKeyPair(siteSecret(t, chain, -1, 9, siteHost)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("chain %s: CheckKeyPair returned %v", chain, err)
		}
	}
}

// The problem is the expired Secret's, and affects both Ingresses.
func TestASharedCertificateIsOneProblem(t *testing.T) {
	second := siteIngress(siteHost, "cert")
	second.ObjectMeta = meta("team", "second")
	report, err := serve(t, nil, nil, siteIngress(siteHost, "cert"), second, siteSecret(t, "li", -9, -1, siteHost)).Problems(t.Context(), nil)
	found := slices.DeleteFunc(report.Problems, func(p problem.Problem) bool { return p.Object == problem.Cluster })
	if err != nil || len(found) != 1 || len(found[0].Affected) != 2 {
		t.Errorf("got %+v, %v; want one problem that affects two objects", found, err)
	}
}

func TestTheMistakeInAnIngressPrecedesOtherCauses(t *testing.T) {
	says := map[string]*messages.Reason{
		"site": why.For(why.Stuck("HostTaken", "has a problem"), why.Object(api.Key{Resource: api.Secrets, Namespace: "team", Name: "cert"})),
		"cert": why.Stuck("NoUsableHost", "gets no certificate"),
	}
	expectSiteCause(t, serve(t, []string{"*"}, says, siteIngress(siteHost, "cert")), ingressapi.Ingresses, "HostTaken")
}

func TestRoutesFollowBackendsAndGateways(t *testing.T) {
	var crds []api.Object
	object := func(resource, kind, spec string) *api.Custom {
		names := extensionsv1.CustomResourceDefinitionNames{Kind: kind, Singular: strings.ToLower(kind), Plural: strings.ToLower(kind) + "s"}
		crds = append(crds, &extensionsv1.CustomResourceDefinition{
			ObjectMeta: meta("", resource),
			Spec:       extensionsv1.CustomResourceDefinitionSpec{Group: gatewayapi.Group, Names: names, Scope: "Namespaced", Versions: []extensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true}}},
			Status:     extensionsv1.CustomResourceDefinitionStatus{AcceptedNames: names, Conditions: []extensionsv1.CustomResourceDefinitionCondition{{Type: "Established", Status: "True"}}},
		})
		o := &api.Custom{Resource: resource}
		if err := yaml.Unmarshal([]byte("{apiVersion: "+gatewayapi.Group+"/v1, kind: "+kind+", metadata: {namespace: team, name: site}, spec: "+spec+"}"), &o.Object); err != nil {
			t.Fatal(err)
		}
		return o
	}
	gateway := object(gatewayapi.Gateways, "Gateway", "{listeners: [{name: a, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: cert}]}}]}")
	route := object(gatewayapi.HTTPRoutes, "HTTPRoute", "{parentRefs: [{name: site}], hostnames: ["+siteHost+"], rules: [{backendRefs: [{name: web, port: 80}]}]}")
	// Troupe's controller writes this ConfigMap for each Gateway that it serves, with the Secrets that it may use.
	config := func(summary string) api.Object {
		key := gatewayapi.ConfigKey(api.KeyOf(gateway))
		return &corev1.ConfigMap{ObjectMeta: meta(key.Namespace, key.Name), Data: map[string]string{gatewayapi.SummaryData: summary}}
	}
	permitted, expired := config(`{"secrets":["team/cert"]}`), siteSecret(t, "li", -9, -1, siteHost)
	for _, c := range []struct {
		objects            []api.Object
		ofGateway, ofRoute string
	}{
		{[]api.Object{permitted, expired}, "CertificateExpired", "CertificateExpired"},
		{[]api.Object{config("{}"), expired}, "OK", "OK"}, // a Secret that is not permitted is not read
		// Only the route has a host name and a backend, so the next two failures are not the Gateway's.
		{[]api.Object{permitted, siteSecret(t, "li", -1, 9, "example.org")}, "OK", "CertificateHostMismatch"},
		{[]api.Object{permitted, &corev1.Service{ObjectMeta: meta("team", "web")}}, "OK", "NotListening"},
		{nil, "NotServed", "NotServed"},
	} {
		s := serve(t, []string{"*"}, map[string]*messages.Reason{"web": why.Stuck("NotListening", "fails")}, append(slices.Concat(crds, c.objects), gateway, route)...)
		expectSiteCause(t, s, gatewayapi.Gateways, c.ofGateway)
		expectSiteCause(t, s, gatewayapi.HTTPRoutes, c.ofRoute)
	}
}
