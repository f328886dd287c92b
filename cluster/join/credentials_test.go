package join

import (
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"math/big"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A credential is a user's client certificate. The cluster records each one in a Secret, so that it can be listed and
// revoked. w is a cluster of one server (join_test.go). Direct calls of w.srv count as the user root, and w.clock.set
// offsets the clock from the real time.

// credential is a certificate from "troupe credential create".
func (w *world) credential(t *testing.T, user string) *x509.Certificate {
	m := must.Get(w.srv.CreateCredential(t.Context(), &messages.CreateCredential{User: user, CertificateRequest: must.Get(pki.Request(must.Get(pki.NewKey())(t)))(t)}))(t)
	return must.Get(x509.ParseCertificate(m.Certificate))(t)
}

// unrecorded is a certificate from an earlier release, or from a CertificateSigningRequest.
func (w *world) unrecorded(t *testing.T, user string) *x509.Certificate {
	// The user has no groups, and 0 selects the default lifetime.
	return must.Get(w.store.Authority().User(user, nil, must.Get(pki.NewKey())(t).Public(), 0, w.clock.now()))(t)
}

// expectRevoked checks that the server rejects all the certificates as revoked or, if want is false, accepts them all.
func (w *world) expectRevoked(t *testing.T, want bool, certificates ...*x509.Certificate) {
	t.Helper()
	for i, c := range certificates {
		if err := w.srv.CheckCredential(c); errors.Is(err, ErrRevoked) != want || !want && err != nil {
			t.Errorf("certificate %d of %s: %v; want revoked: %t", i, c.Subject.CommonName, err, want)
		}
	}
}

func byID(id string) *messages.RevokeCredentials {
	return &messages.RevokeCredentials{Select: &messages.RevokeCredentials_Id{Id: id}}
}

func byCertificate(der []byte) *messages.RevokeCredentials {
	return &messages.RevokeCredentials{Select: &messages.RevokeCredentials_Certificate{Certificate: der}}
}

// negateSignature returns c with the other valid ECDSA signature, which needs no key to compute.
func negateSignature(t *testing.T, c *x509.Certificate) *x509.Certificate {
	var parts struct {
		Signed, Algorithm asn1.RawValue
		Signature         asn1.BitString
	}
	var signature struct{ R, S *big.Int }
	must.Get(asn1.Unmarshal(c.Raw, &parts))(t)
	must.Get(asn1.Unmarshal(c.Signature, &signature))(t)
	signature.S.Sub(elliptic.P256().Params().N, signature.S)
	der := must.Get(asn1.Marshal(signature))(t)
	parts.Signature = asn1.BitString{Bytes: der, BitLength: 8 * len(der)}
	return must.Get(x509.ParseCertificate(must.Get(asn1.Marshal(parts))(t)))(t)
}

func TestRevokeOneCredential(t *testing.T) {
	w := newWorld(t)
	first, second, old := w.credential(t, "ann"), w.credential(t, "ann"), w.unrecorded(t, "ann")
	// The list omits the unrecorded certificate. It is sorted by user and time of issue, so list[0] describes first.
	list := must.Get(w.srv.ListCredentials(t.Context(), nil))(t).Credentials
	if len(list) != 2 || list[0].IssuedBy != "root" || list[0].Ca != w.store.State().Signer.ID() || list[0].CaRetired {
		t.Fatalf("got %v, want two credentials that root issued with the current CA", list)
	}
	for _, m := range []*messages.RevokeCredentials{byID(list[0].Id), byID(list[0].Id), byCertificate(old.Raw)} {
		if revoked := must.Get(w.srv.RevokeCredentials(t.Context(), m))(t).Credentials; len(revoked) != 1 || revoked[0].Revoked == nil {
			t.Errorf("revoke %v: %v, want one revoked credential", m, revoked)
		}
	}
	// The holder must not evade the revocation by changing the certificate's bytes.
	altered := negateSignature(t, first)
	if _, err := w.store.Who(tls.ConnectionState{PeerCertificates: []*x509.Certificate{altered}}); err != nil || altered.Equal(first) {
		t.Fatalf("the altered certificate must differ from the original and still authenticate: %v", err)
	}
	w.expectRevoked(t, true, first, altered, old)
	w.expectRevoked(t, false, second)

	foreign := must.Get(must.Get(pki.NewCA("other", time.Now()))(t).User("ann", nil, must.Get(pki.NewKey())(t).Public(), 0, time.Now()))(t)
	for m, want := range map[*messages.RevokeCredentials]codes.Code{
		{}: codes.InvalidArgument, byID("none"): codes.NotFound, byCertificate([]byte("x")): codes.InvalidArgument,
		byCertificate(foreign.Raw): codes.InvalidArgument, byCertificate(w.store.Certificate().Raw): codes.InvalidArgument,
	} {
		if _, err := w.srv.RevokeCredentials(t.Context(), m); status.Code(err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// Revoking a user covers all certificates issued so far, recorded or not, but no later one.
func TestRevokeAUser(t *testing.T) {
	w := newWorld(t)
	w.clock.set(time.Minute) // a server with a fast clock
	recorded := w.credential(t, "ann")
	w.clock.set(0)
	old, other := w.unrecorded(t, "ann"), w.credential(t, "bob")
	must.Get(w.srv.RevokeCredentials(t.Context(), &messages.RevokeCredentials{Select: &messages.RevokeCredentials_User{User: "ann"}}))(t)
	w.expectRevoked(t, true, recorded, old)
	w.expectRevoked(t, false, other, w.credential(t, "ann"))
}

// Without a quorum, a credential is still issued but cannot be recorded.
func TestACredentialIsRecordedAtFirstUseAndUntilItExpires(t *testing.T) {
	w := newWorld(t)
	w.interceptCommits(func(*command.Commit, func() (*command.Committed, error)) (*command.Committed, error) {
		return nil, unavailable(errors.New("no quorum"))
	})
	c := w.credential(t, "ann")
	w.interceptCommits(nil)
	w.expectRevoked(t, false, c)
	key, hub := recordKey(credentialID(c)), w.reg.Journal.Hub()
	recorded := func(s *journal.State) bool { _, ok := s.Get(key); return ok }
	if err := hub.Until(t.Context(), recorded, api.Secrets); err != nil {
		t.Fatal(err)
	}
	// Move past the credential's lifetime and the tolerated clock skew. Issuing another deletes expired records.
	w.clock.set(pki.UserLife + 2*pki.Leeway)
	if w.credential(t, "bob"); recorded(hub.Snapshot()) {
		t.Error("the record of an expired credential is kept")
	}
}

// The snapshot saved predates both revocations and the second credential. Amend returns the changes that a restore
// applies to it.
func TestARestoreKeepsRevocations(t *testing.T) {
	w := newWorld(t)
	hub := w.reg.Journal.Hub()
	before := w.credential(t, "ann")
	saved := hub.Snapshot()
	after := w.credential(t, "ann")
	for _, c := range []*x509.Certificate{before, after} {
		must.Get(w.srv.RevokeCredentials(t.Context(), byCertificate(c.Raw)))(t)
	}
	all := must.Get(listCredentialRecords(must.Get(saved.Amended(must.Get(Amend(saved, hub.Snapshot()))(t)))(t)))(t)
	if len(all) != 2 || slices.ContainsFunc(all, func(r credentialRecord) bool { return r.Revoked.IsZero() }) {
		t.Errorf("records after the restore: %+v, want two revoked credentials", all)
	}
}
