//go:build integration

package volume

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
)

// Setup writes a pod's volumes, and creates a PodCertificateRequest when one is due. s.sources is the node's local
// replica of those requests. Requests are at least requestInterval apart, and a failed one is retried within
// renewRetryDelay (both a minute). A refresh can be renewJitter (10 s) late.

// signing is a pod with a podCertificate source, its node and its signer.
type signing struct {
	t       *testing.T
	v       *Volumes
	pod     *corev1.Pod
	dir     string // the volume
	cipher  Cipher
	now     time.Time
	sources api.Sources
	created int64 // the number of requests
	err     error // of the API
}

func newSigning(t *testing.T, keyType string) *signing {
	v, data := newVolumes(t)
	cipher, err := seal.Load(filepath.Join(t.TempDir(), "key"))
	if err != nil {
		t.Fatal(err)
	}
	s := &signing{t: t, v: v, cipher: cipher, now: time.Now(), dir: filepath.Join(data, "pods/u1/volumes", projectedPlugin, "v")}
	s.sources.CertificateRequests = map[string]*certificatesv1.PodCertificateRequest{}
	s.pod = newPod([]corev1.Volume{projected(corev1.VolumeProjection{PodCertificate: &corev1.PodCertificateProjection{
		SignerName: "example.com/a", KeyType: keyType, CredentialBundlePath: "bundle", KeyPath: "key", CertificateChainPath: "chain",
	}})})
	s.restartAgent()
	return s
}

func (s *signing) restartAgent() {
	s.v = New(filepath.Dir(s.v.dir), s.v.machine, nil)
	s.v.RequestCertificates(s)
	s.v.SaveTokens(s.cipher)
	now := func() time.Time { return s.now }
	s.v.tokens.now, s.v.certs.now = now, now
}

// Request implements [Certificates].
func (s *signing) Request(_ context.Context, r *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error) {
	if s.err != nil {
		return nil, s.err
	}
	s.created++
	r.Name, r.UID = fmt.Sprint(r.GenerateName, s.created), types.UID(fmt.Sprint(s.created))
	s.sources.CertificateRequests[r.Name] = r
	return r, nil
}

func (s *signing) lastRequest() *certificatesv1.PodCertificateRequest {
	return s.sources.CertificateRequests[fmt.Sprint("req-", s.created)]
}

// issue signs the last request for an hour. The request's number is the serial number. The refresh is due after 30
// minutes.
func (s *signing) issue() {
	s.t.Helper()
	r := s.lastRequest()
	csr, err := x509.ParseCertificateRequest(r.Spec.StubPKCS10Request)
	if err != nil || csr.CheckSignature() != nil {
		s.t.Fatalf("the request has no valid proof: %v", err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(s.created)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, csr.PublicKey, ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		s.t.Fatal(err)
	}
	r.Status = certificatesv1.PodCertificateRequestStatus{
		Conditions:       []metav1.Condition{{Type: certificatesv1.PodCertificateRequestConditionTypeIssued}},
		CertificateChain: "a comment\n" + string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		BeginRefreshAt:   &metav1.Time{Time: s.now.Add(30 * time.Minute)}, NotAfter: &metav1.Time{Time: s.now.Add(time.Hour)},
	}
}

// expectSetup checks Setup's error, of which problem is a part, and the number of requests so far.
func (s *signing) expectSetup(problem string, requests int64) {
	s.t.Helper()
	_, err := s.v.Setup(s.t.Context(), s.pod, s.sources)
	if (err == nil) != (problem == "") || !strings.Contains(fmt.Sprint(err), problem) || s.created != requests {
		s.t.Fatalf("Setup: %v, after %d requests; want %q, after %d", err, s.created, problem, requests)
	}
}

func (s *signing) issueFirst() {
	s.t.Helper()
	s.expectSetup("not issued yet", 1)
	s.issue()
	s.expectSetup("", 1)
}

// waitUntilDue advances the clock to the next renewal or retry, which Again must put between least and most.
func (s *signing) waitUntilDue(least, most time.Duration) {
	s.t.Helper()
	wait, due := s.v.Again(s.pod.UID)
	if !due || wait < least || wait > most {
		s.t.Fatalf("Again = %s, %v; want %s to %s", wait, due, least, most)
	}
	s.now = s.now.Add(wait)
}

// expectCertificate checks that the files hold the certificate with a serial number and its key, which it returns.
func (s *signing) expectCertificate(serial int64) (key []byte) {
	s.t.Helper()
	read := func(name string) []byte {
		data, err := os.ReadFile(filepath.Join(s.dir, name))
		if err != nil {
			s.t.Fatal(err)
		}
		return data
	}
	key, chain := read("key"), read("chain")
	if pair, err := tls.X509KeyPair(chain, key); err != nil || pair.Leaf.SerialNumber.Int64() != serial {
		s.t.Fatalf("the files do not hold certificate %d: %v", serial, err)
	}
	if string(read("bundle")) != string(key)+string(chain) || bytes.Contains(chain, []byte("comment")) {
		s.t.Errorf("the bundle is\n%s", read("bundle"))
	}
	return key
}

func TestACertificateIsIssuedForEachKeyType(t *testing.T) {
	for _, keyType := range []string{"RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"} {
		s := newSigning(t, keyType)
		s.issueFirst()
		s.expectCertificate(1)
	}
}

// A failed refresh is no error while the old certificate is valid, and its files stay until a new one is issued.
func TestACertificateIsRefreshedWithANewKey(t *testing.T) {
	s := newSigning(t, "ED25519")
	s.issueFirst()
	first := s.expectCertificate(1)
	s.waitUntilDue(30*time.Minute, 30*time.Minute+renewJitter)
	s.err = errors.New("no quorum")
	s.expectSetup("", 1)
	s.waitUntilDue(time.Second, renewRetryDelay)
	s.err = nil
	s.expectSetup("", 2)
	s.now = s.now.Add(time.Hour)
	s.expectSetup("certificate has expired", 2)
	s.expectCertificate(1)
	s.issue()
	s.expectSetup("", 2)
	if bytes.Equal(s.expectCertificate(2), first) {
		t.Error("the key was reused")
	}
	if err := s.v.Teardown(t.Context(), s.pod.UID); err != nil {
		t.Fatal(err)
	}
	if _, due := s.v.Again(s.pod.UID); due {
		t.Error("a refresh is scheduled after Teardown")
	}
}

// A request that the node does not see for requestInterval is presumed deleted.
func TestADeletedCertificateRequestIsRepeated(t *testing.T) {
	s := newSigning(t, "ED25519")
	s.expectSetup("not issued yet", 1)
	s.issue()
	s.lastRequest().UID = "another request of that name"
	s.expectSetup("not issued yet", 1) // the replica may be behind
	s.waitUntilDue(requestInterval, requestInterval)
	s.expectSetup("not issued yet", 2)
	s.issue()
	s.expectSetup("", 2)
	s.expectCertificate(2)
}

func TestARefusedCertificateRequestIsFinal(t *testing.T) {
	for _, outcome := range []string{certificatesv1.PodCertificateRequestConditionTypeDenied, certificatesv1.PodCertificateRequestConditionTypeFailed} {
		refuse := func(s *signing) {
			t.Helper()
			s.lastRequest().Status.Conditions = []metav1.Condition{{Type: outcome, Reason: "Policy"}}
			requests := s.created
			s.expectSetup(outcome+` (reason "Policy"`, requests)
			clear(s.sources.CertificateRequests)
			s.now = s.now.Add(time.Hour)
			s.expectSetup(outcome, requests)
		}
		s := newSigning(t, "ED25519")
		s.expectSetup("not issued yet", 1)
		refuse(s)

		s = newSigning(t, "ED25519")
		s.issueFirst()
		s.waitUntilDue(0, time.Hour)
		s.expectSetup("", 2)
		refuse(s)
		s.expectCertificate(1)
	}
}

// The volume is a tmpfs, so the node keeps an encrypted copy on disk. Pods can then start while the API is
// unavailable.
func TestACertificateOutlastsARestartAndABoot(t *testing.T) {
	s := newSigning(t, "ED25519")
	s.issueFirst()
	key := s.expectCertificate(1)
	saved, err := os.ReadFile(s.v.savedCertificatePath(s.pod, s.pod.Spec.Volumes[0], 0))
	if err != nil || bytes.Contains(saved, []byte(`"chain"`)) {
		t.Fatalf("the copy is %q, %v; want it to be encrypted", saved, err)
	}
	s.err = errors.New("no quorum")
	s.restartAgent()
	s.expectSetup("", 1)
	if err := unmountAndRemove(s.dir); err != nil { // a boot
		t.Fatal(err)
	}
	s.restartAgent()
	s.expectSetup("", 1)
	if !bytes.Equal(s.expectCertificate(1), key) {
		t.Error("the key has changed")
	}
	s.waitUntilDue(30*time.Minute, 30*time.Minute+renewJitter)

	s.now = s.now.Add(time.Hour)
	s.restartAgent()
	s.expectSetup("no quorum", 1) // no container starts with an expired certificate
	s.expectCertificate(1)
}

func TestAClockThatIsAheadCausesNoFloodOfRequests(t *testing.T) {
	s := newSigning(t, "ED25519")
	s.expectSetup("not issued yet", 1)
	s.issue()
	s.lastRequest().Status.BeginRefreshAt.Time = s.now.Add(-time.Minute)
	s.expectSetup("", 1)
	s.waitUntilDue(requestInterval, requestInterval)
	s.expectSetup("", 2)
}
