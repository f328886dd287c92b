package certificates

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/command"
)

// This file lets Troupe's certificate controller coexist with cert-manager. Troupe leaves a TLS Secret to
// cert-manager when that is responsible for it, and takes over the renewal after cert-manager is uninstalled.

const (
	certManagerCertificates = "certificates.cert-manager.io"
	// certManagerIssuer is the issuer of a certificate that cert-manager has left behind.
	certManagerIssuer = "cert-manager"
	// issuerGroupAnnotation on a Secret makes cert-manager replace the certificate instead of adopting it.
	issuerGroupAnnotation = "cert-manager.io/issuer-group"
	// handOverDelay is how long cert-manager may take to generate a key.
	handOverDelay = time.Minute
)

// certManagerRole is what cert-manager has to do with a TLS Secret.
type certManagerRole struct {
	annotation  string // describes the annotation that asks cert-manager for the Secret, or is ""
	certificate string // the name of a Certificate for the Secret, or ""
	lacksKey    bool   // that Certificate is to replace Troupe's certificate, but has no private key
	abandoned   bool   // cert-manager has written the Secret and is uninstalled, so Troupe renews it
}

// certManagerAnnotation returns the annotation that asks cert-manager for certificates, or "".
func certManagerAnnotation(annotations map[string]string) string {
	for _, name := range []string{"cert-manager.io/issuer", "cert-manager.io/cluster-issuer"} {
		if annotations[name] != "" {
			return name
		}
	}
	if name := "kubernetes.io/tls-acme"; annotations[name] == "true" {
		return name
	}
	return ""
}

// certManagerSecret returns the name of the Secret of a cert-manager Certificate, or "".
func certManagerSecret(o api.Object) string {
	custom, ok := o.(*api.Custom)
	if !ok {
		return ""
	}
	name, _, _ := unstructured.NestedString(custom.Object, "spec", "secretName")
	return name
}

func (v view) hasCertManager() bool { return v.hub.Snapshot().KindFor(certManagerCertificates) != nil }

func (v view) isAbandoned(secret *corev1.Secret) bool {
	return certificate.FromCertManager(secret) && !v.hasCertManager()
}

// considerCertManager decides between Troupe and cert-manager. secret may be nil. The CRD alone does
// not prove that cert-manager runs, so Troupe renews its own Secret until a Certificate names it.
func (v view) considerCertManager(r *request, secret *corev1.Secret, settings certificate.Settings) {
	switch role := &r.certManager; {
	// The Secret exists and is not Troupe's. Troupe takes it over only from an uninstalled cert-manager.
	case r.foreignSecret: // the local CA must not replace a certificate that clients trust
		usesACME := settings.Mode == certificate.ModeACME && !r.useLocalCA
		role.abandoned = role.annotation != "" && usesACME && v.isAbandoned(secret)
		r.foreignSecret = !role.abandoned
	case role.certificate != "":
		r.declineReason = "cert-manager's Certificate " + role.certificate + " is responsible for it"
		if secret != nil {
			key := api.Key{Resource: certManagerCertificates, Namespace: secret.Namespace, Name: role.certificate}
			role.lacksKey = lacksKey(reconcile.Lookup(v.hub)(key))
		}
	case role.annotation != "" && secret == nil && v.hasCertManager():
		r.declineReason = role.annotation + " assigns it to cert-manager, which has not created a Certificate (check cert-manager, or delete its CRDs if it is uninstalled)"
	}
}

// lacksKey reports whether a Certificate is being issued and has no private key yet.
func lacksKey(o api.Object) bool {
	custom, ok := o.(*api.Custom)
	if !ok {
		return false
	}
	status, _ := custom.Object["status"].(map[string]any)
	conditions, _ := status["conditions"].([]any)
	return status["nextPrivateKeySecretName"] == nil && slices.ContainsFunc(conditions, func(c any) bool {
		condition, _ := c.(map[string]any)
		return condition["type"] == "Issuing" && condition["status"] == "True"
	})
}

// handOver runs while cert-manager should replace Troupe's certificate, but has generated no key. With
// rotationPolicy Never, its default before 1.18, cert-manager waits forever if the Secret has a key of another type.
// After handOverDelay, Troupe deletes the Secret to unblock it. A valid ACME certificate stays in place with a
// warning, because cert-manager might fail to replace it.
func (p *reconciliation) handOver() {
	p.blockingSince = cmp.Or(p.blockingSince, p.now)
	ownsSecret := p.tlsSecret != nil && certificate.Managed(p.tlsSecret) && p.tlsSecret.DeletionTimestamp == nil
	switch issued := p.record.Issued; {
	case issued == nil || !ownsSecret || !p.reachedOrRequeue(p.blockingSince.Add(handOverDelay)):
		// Troupe stops renewing. The Secret stays while an Ingress or a Gateway refers to it.
		p.releaseCertificate()
	case issued.Issuer == certificate.LocalIssuer || p.reachedOrRequeue(issued.Expires):
		p.write(command.BeginDelete(p.tlsSecret, p.now))
	default:
		p.setTarget(issued.Issuer, p.request.hosts)
		p.recordMisconfiguration("cert-manager's Certificate %s does not replace the private key: set its rotationPolicy to Always, or delete the Secret", p.request.certManager.certificate)
	}
}

// inherit records the certificate that cert-manager has left, so that it is served until its renewal.
func (p *reconciliation) inherit() {
	r, pair := p.record, certificate.KeyPairOf(p.tlsSecret)
	// Delivered means that the recorded pair was written to the Secret, so another pair there is newer.
	if r.Issued == nil || r.Issued.Delivered && r.Issued.KeyPair != pair {
		r.Issued, _ = certificate.NewIssued(pair, r.Hosts, certManagerIssuer, p.now) // an unusable one is replaced immediately
	}
}
