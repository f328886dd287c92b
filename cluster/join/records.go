package join

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// This file stores a record of each user's client certificate (credential), so that certificates can be
// listed and revoked.

// Records hold nothing confidential. They are Secrets in kube-system because a user who can
// write those can create join tokens too. The API server protects the records of revocations.
const (
	recordPrefix = pki.RecordPrefix
	recordType   = corev1.SecretType("troupe.sh/credential")
	recordData   = pki.RecordField
)

// credentialRecord describes a user's client certificate. A record without an ID is a cutoff: it revokes
// every certificate that was issued for User until Revoked.
type credentialRecord struct {
	ID       string    `json:"id,omitempty"`
	User     string    `json:"user"`
	Groups   []string  `json:"groups,omitempty"`
	CA       string    `json:"ca,omitempty"`
	IssuedBy string    `json:"issuedBy,omitempty"`
	Issued   time.Time `json:"issued,omitzero"`
	Expires  time.Time `json:"expires"` // the record is deleted after this time, unless it is revoked
	Revoked  time.Time `json:"revoked,omitzero"`
	Used     time.Time `json:"used,omitzero"` // a recent use; recorded only near the expiry

	secret *corev1.Secret // nil unless the record is stored
}

func shortHash(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:8])
}

// credentialID covers only the signed part of c: the holder can alter an ECDSA signature
// without invalidating it.
func credentialID(c *x509.Certificate) string { return shortHash(c.RawTBSCertificate) }

func recordKey(suffix string) api.Key {
	return api.Key{Resource: api.Secrets, Namespace: metav1.NamespaceSystem, Name: recordPrefix + suffix}
}

func cutoffKey(user string) api.Key { return recordKey("user-" + shortHash([]byte(user))) }

func isCredentialRecord(key api.Key) bool {
	return key.Namespace == metav1.NamespaceSystem && strings.HasPrefix(key.Name, recordPrefix)
}

// newCredentialRecord describes a verified certificate.
func newCredentialRecord(c *x509.Certificate, state *pki.CAState) credentialRecord {
	r := credentialRecord{
		ID: credentialID(c), User: c.Subject.CommonName, Groups: c.Subject.Organization,
		Issued: c.NotBefore.Add(pki.Leeway), Expires: c.NotAfter, // NotBefore is backdated by Leeway, also by Kubernetes' signer
	}
	for _, ca := range state.Trusted() {
		if ca.Issued(c) {
			r.CA = ca.ID()
		}
	}
	return r
}

// findRecord returns the stored record of c, or else a new one.
func findRecord(replica *journal.State, c *x509.Certificate, state *pki.CAState) (credentialRecord, error) {
	r, found, err := readRecord(replica, recordKey(credentialID(c)))
	if found || err != nil {
		return r, err
	}
	return newCredentialRecord(c, state), nil
}

func readRecord(replica *journal.State, key api.Key) (r credentialRecord, found bool, err error) {
	stored, ok := replica.Get(key)
	if !ok {
		return r, false, nil
	}
	r.secret, err = journal.Decode[*corev1.Secret](stored)
	if err == nil {
		err = json.Unmarshal(r.secret.Data[recordData], &r)
	}
	if err != nil {
		return r, false, fmt.Errorf("the Secret %s/%s is not a valid credential record: %w; delete it", key.Namespace, key.Name, err)
	}
	return r, true, nil
}

func listCredentialRecords(replica *journal.State) (all []credentialRecord, err error) {
	for _, stored := range replica.List(api.Secrets, metav1.NamespaceSystem) {
		if isCredentialRecord(stored.Key) {
			r, _, err := readRecord(replica, stored.Key)
			if err != nil {
				return nil, err
			}
			all = append(all, r)
		}
	}
	return all, nil
}

// revokedAt is when r was revoked, by its ID or by its user's cutoff; zero if it was not.
func (r credentialRecord) revokedAt(replica *journal.State) (time.Time, error) {
	if !r.Revoked.IsZero() {
		return r.Revoked, nil
	}
	cutoff, found, err := readRecord(replica, cutoffKey(r.User))
	if !found || r.Issued.After(cutoff.Revoked) {
		return time.Time{}, err
	}
	return cutoff.Revoked, nil
}

// saveRecord creates r, or replaces the version that r was read from.
func (s *Server) saveRecord(ctx context.Context, r credentialRecord, author command.Author) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	data := map[string][]byte{recordData: text}
	if r.secret != nil {
		changed := r.secret.DeepCopy()
		changed.Data = data
		changed.OwnerReferences = nil // the record must not be garbage-collected
		_, err = s.commitChange(ctx, author, command.Replace(r.secret, changed))
		return err
	}
	key := recordKey(r.ID)
	if r.ID == "" {
		key = cutoffKey(r.User)
	}
	secret, err := strategy.Prepare(&corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name},
		Type:       recordType, Data: data,
	})
	if err != nil {
		return err
	}
	_, err = s.commitChange(ctx, author, command.Change{Op: command.Create, Key: key, Object: secret})
	return err
}

// deleteExpiredRecords keeps a record until every server's clock has passed its expiry, and while that is announced.
// It keeps all revocations, because a clock that is ahead makes a credential only appear expired.
func (s *Server) deleteExpiredRecords(ctx context.Context, author command.Author) error {
	all, err := listCredentialRecords(s.config.Hub.Snapshot())
	if err != nil {
		return err
	}
	now := s.config.Now()
	for _, r := range all {
		if now.Sub(r.Expires) <= pki.Leeway || r.isNearExpiry(now) || !r.Revoked.IsZero() {
			continue
		}
		change := command.Change{Op: command.Delete, Key: api.KeyOf(r.secret), UID: r.secret.UID, Version: api.VersionOf(r.secret)}
		if _, err := s.commitChange(ctx, author, change); err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return err
		}
	}
	return nil
}
