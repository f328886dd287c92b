package join

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

const (
	recordTimeout = 2 * time.Second // credentials are issued and accepted without a quorum too
	recordRetry   = time.Minute     // after the record of a credential in use could not be written
)

// ErrRevoked reports a client certificate that an administrator has revoked.
var ErrRevoked = errors.New("the client certificate has been revoked")

// CreateCredential implements [messages.ClusterServer].
func (s *Server) CreateCredential(ctx context.Context, m *messages.CreateCredential) (*messages.CredentialCreated, error) {
	who, err := s.requireAdmin(ctx)
	if err != nil {
		return nil, err
	}
	key, err := pki.ParseRequest(m.CertificateRequest)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	ca, now := s.c.Store.Authority(), s.c.Now()
	c, err := ca.User(m.User, m.Groups, key, m.Ttl.AsDuration(), now)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	r := recordOf(c, ca.State)
	r.Issued, r.IssuedBy = now, who.User
	s.tryToRecord(ctx, r, command.Author{User: who.User})
	s.c.Log.Info("created a credential", slog.String("id", r.ID), slog.String("for", m.User), slog.Any("groups", m.Groups), slog.String("user", who.User), slog.Time("expires", c.NotAfter))
	created := &messages.CredentialCreated{
		Certificate: c.Raw, Ca: ca.Certificate().Raw, Cluster: s.c.Store.Cluster().Name,
		ServerName: pki.ServerNameOf(ca.Certificate()), Expires: timestamppb.New(c.NotAfter),
	}
	if s.c.ClientServers != nil {
		for _, at := range s.c.ClientServers() {
			created.Servers = append(created.Servers, at.String())
		}
	}
	return created, nil
}

// tryToRecord stores a new record and deletes the expired ones. After a failure the
// credential is recorded when it is used.
func (s *Server) tryToRecord(ctx context.Context, r record, author command.Author) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	err := s.save(ctx, r, author)
	if err == nil {
		err = s.deleteExpiredRecords(ctx, author)
	}
	if err != nil && !apierrors.IsAlreadyExists(err) {
		s.c.Log.Warn("cannot record a credential", slog.String("id", r.ID), slog.String("for", r.User), slog.Any("error", err))
	}
}

// CheckCredential returns an error if a user's verified certificate is revoked according to this
// server's replica. It records a certificate that it sees for the first time: one from an earlier
// release or from a CertificateSigningRequest.
func (s *Server) CheckCredential(c *x509.Certificate) error {
	replica := s.c.Hub.Snapshot()
	r, err := findRecord(replica, c, s.c.Store.State())
	if err != nil {
		return err
	}
	revoked, err := r.revokedAt(replica)
	if err != nil {
		return err
	}
	if !revoked.IsZero() {
		return fmt.Errorf("%w: credential %s of user %q, at %s; ask an administrator for a new kubeconfig", ErrRevoked, r.ID, r.User, revoked.UTC().Format(time.RFC3339))
	}
	if r.secret == nil {
		if last, ok := s.recording.Get(r.ID); !ok || s.c.Now().Sub(last.(time.Time)) > recordRetry {
			s.recording.Add(r.ID, s.c.Now())
			go s.tryToRecord(context.Background(), r, command.Author{Actor: "credentials"})
		}
	}
	return nil
}

// WatchRevocations calls changed immediately and whenever a credential may have been revoked, until ctx ends.
func (s *Server) WatchRevocations(ctx context.Context, changed func()) {
	seq := s.c.Hub.Seq()
	revoked := func(replica *journal.State) bool {
		changes, err := replica.Since(seq, api.Secrets)
		seq = replica.Seq()
		return err != nil || slices.ContainsFunc(changes, func(c journal.Changed) bool {
			if c.New == nil || !isRecord(c.New.Key) {
				return false
			}
			r, _, _ := readRecord(replica, c.New.Key) // an invalid record revokes nothing
			return !r.Revoked.IsZero()
		})
	}
	for changed(); s.c.Hub.Until(ctx, revoked, api.Secrets) == nil; {
		changed()
	}
}

// ListCredentials implements [messages.ClusterServer].
func (s *Server) ListCredentials(ctx context.Context, _ *messages.ListCredentials) (*messages.CredentialList, error) {
	if _, err := s.requireAdmin(ctx); err != nil {
		return nil, err
	}
	if err := s.c.Verify(ctx); err != nil {
		return nil, s.toStatus("list credentials", "", unavailable(err))
	}
	list, err := s.credentials(s.c.Hub.Snapshot(), func(record) bool { return true })
	return list, s.toStatus("list credentials", "", err)
}

// credentials describes the selected credentials that have not expired.
func (s *Server) credentials(replica *journal.State, selected func(record) bool) (*messages.CredentialList, error) {
	all, err := records(replica)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b record) int {
		return cmp.Or(cmp.Compare(a.User, b.User), a.Issued.Compare(b.Issued), cmp.Compare(a.ID, b.ID))
	})
	list, trusted := &messages.CredentialList{}, s.c.Store.Latest(replica).Trusted()
	for _, r := range all {
		if r.ID == "" || r.Expires.Before(s.c.Now()) || !selected(r) {
			continue
		}
		m := &messages.CredentialState{
			Id: r.ID, User: r.User, Groups: r.Groups, IssuedBy: r.IssuedBy, Issued: timestamppb.New(r.Issued), Expires: timestamppb.New(r.Expires),
			Ca: r.CA, CaRetired: !slices.ContainsFunc(trusted, func(ca *pki.PublicCA) bool { return ca.ID() == r.CA }),
		}
		revoked, err := r.revokedAt(replica)
		if err != nil {
			return nil, err
		}
		if !revoked.IsZero() {
			m.Revoked = timestamppb.New(revoked)
		}
		list.Credentials = append(list.Credentials, m)
	}
	return list, nil
}

// RevokeCredentials implements [messages.ClusterServer].
func (s *Server) RevokeCredentials(ctx context.Context, m *messages.RevokeCredentials) (*messages.CredentialList, error) {
	who, err := s.requireAdmin(ctx)
	if err != nil {
		return nil, err
	}
	// An administrator who revokes their own credential is disconnected halfway.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	var ids []string
	err = s.retry(ctx, func(replica *journal.State) error {
		selected, err := s.toRevoke(replica, m)
		if err != nil {
			return err
		}
		if err := s.enableFeature(ctx, features.CredentialRevocation, command.Author{User: who.User}); err != nil {
			return err
		}
		ids = nil
		for _, r := range selected {
			ids = append(ids, r.ID)
			if r.ID != "" && !r.Revoked.IsZero() {
				continue
			}
			r.Revoked = s.c.Now()
			if err := s.save(ctx, r, command.Author{User: who.User}); err != nil {
				return err
			}
			s.c.Log.Info("revoked a credential", slog.String("id", cmp.Or(r.ID, "all")), slog.String("for", r.User), slog.String("user", who.User))
		}
		return nil
	})
	if err != nil {
		return nil, s.toStatus("revoke", "", err)
	}
	list, err := s.credentials(s.c.Hub.Snapshot(), func(r record) bool { return slices.Contains(ids, r.ID) })
	return list, s.toStatus("revoke", "", err)
}

// toRevoke returns the records that m selects, stored or not.
func (s *Server) toRevoke(replica *journal.State, m *messages.RevokeCredentials) ([]record, error) {
	if der := m.GetCertificate(); der != nil {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "invalid client certificate: %v", err)
		}
		who, err := s.c.Store.Who(tls.ConnectionState{PeerCertificates: []*x509.Certificate{c}})
		if err != nil && !errors.Is(err, pki.ErrClock) {
			return nil, status.Errorf(codes.InvalidArgument, "nothing to revoke: %v", err)
		}
		if who.IsMachine() {
			return nil, status.Errorf(codes.InvalidArgument, "the certificate belongs to %s: revoke it with \"troupe delete node %s\"", who, who.Node)
		}
		r, err := findRecord(replica, c, s.c.Store.State())
		return []record{r}, err
	}
	if user := m.GetUser(); user != "" {
		all, err := records(replica)
		if err != nil {
			return nil, err
		}
		cutoff, _, err := readRecord(replica, userKey(user))
		cutoff.User, cutoff.Expires = user, s.c.Now().Add(pki.UserLifeMax+pki.Leeway)
		// The recorded ones are marked too, in case the server that issued one has a fast clock.
		return append([]record{cutoff}, slices.DeleteFunc(all, func(r record) bool { return r.ID == "" || r.User != user })...), err
	}
	if m.GetId() == "" {
		return nil, status.Error(codes.InvalidArgument, "specify an ID, a user or a certificate")
	}
	r, _, err := readRecord(replica, recordKey(m.GetId()))
	if err == nil && r.ID != m.GetId() {
		err = status.Errorf(codes.NotFound, "credential %q not found: \"troupe credential ls\" lists the IDs", m.GetId())
	}
	return []record{r}, err
}
