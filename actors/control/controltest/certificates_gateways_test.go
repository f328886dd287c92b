package controltest_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cluster/features"
)

// The fixture has one node, n1, and a fake ACME CA that completes every order. w.configureACME selects that CA and
// replaces all settings. namespace-limit is the number of orders that a namespace may place in a day. A host belongs to
// the namespace that used it first. wantWhy and Why query "troupe why".

// Troupe fills the Secret that a Gateway's listeners refer to, once an issuer is configured and the nodes support
// it. It skips listeners without a hostname, with an invalid or foreign Secret, or with a host that another
// namespace owns. The fixtures are in certificates_fixture_test.go and gateways_test.go.
func TestCertificatesOfAGateway(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		g, key := gatewayWorld{w.World}, secretKey("default", "web")
		// declare sets the features that the node's agent supports.
		declare := func(names ...string) {
			controltest.Update(w.World, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) {
				n.Status.NodeInfo.KubeletVersion, n.Status.DeclaredFeatures = "v1.36.8+troupe.test", names
			})
			w.Advance(20 * time.Second)
		}
		g.installCRDs()
		class, taken := g.createClass(), newIngress("kube-public", "taken", "", "taken.test")
		taken.Spec.TLS = nil
		w.Put(taken)
		gateway := g.create("Gateway", "web", `spec: {gatewayClassName: troupe, listeners: [
 {name: a, port: 443, protocol: HTTPS, hostname: a.test, tls: {certificateRefs: [{name: web}]}},
 {name: b, port: 443, protocol: HTTPS, hostname: b.test, tls: {certificateRefs: [{name: web}]}},
 {name: taken, port: 443, protocol: HTTPS, hostname: taken.test, tls: {certificateRefs: [{name: web}]}},
 {name: any, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: any}]}},
 {name: invalid, port: 443, protocol: HTTPS, hostname: c.test, tls: {certificateRefs: [{name: Not/Valid}]}},
 {name: foreign, port: 443, protocol: HTTPS, hostname: d.test, tls: {certificateRefs: [{name: web, namespace: kube-public}]}}]}`)
		declare(string(features.GatewayAPI))
		w.wantAbsent(key) // as the conformance suite expects
		g.want(w.Why(gateway), "no issuer is configured")
		w.configureACME("namespace-limit", "1")
		w.wantWhy(key, "does not support automatic HTTPS for Gateways")

		declare(features.Declared()...)
		w.wantCertificate(key, fromACME, "a.test", "b.test")
		w.wantEvent("web", "CertificateIssued")
		g.want(w.Why(gateway), "needs a hostname")
		if names, want := append(w.Names(api.Secrets, "default"), w.Names(api.Secrets, "kube-public")...), []string{"web"}; !slices.Equal(names, want) {
			t.Errorf("Secrets: %v, want %v", names, want)
		}

		w.remove(api.KeyOf(taken)) // frees taken.test, which needs a second order
		w.wantEvent("web", certificate.NamespaceLimit)
		w.configureACME()
		w.remove(class) // another controller may serve the Gateway now
		w.changeLeader()
		w.wantCertificate(key, fromACME, "a.test", "b.test", "taken.test")
		w.remove(gateway)
		w.wantAbsent(key)
	})
}
