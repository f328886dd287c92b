package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/backoff"
)

// The default lifetime of a join token, and its limits.
const (
	TokenLife    = time.Hour
	TokenLifeMin = time.Second
	TokenLifeMax = 30 * 24 * time.Hour
)

// A token is stored as a Secret, so it is encrypted, listed and deleted like any other. Its name follows
// kubeadm's. The Secret never holds the token itself.
const (
	tokenPrefix = "bootstrap-token-"
	tokenType   = corev1.SecretType("troupe.sh/join-token")

	dataRole    = "role"
	dataProof   = "proof"      // what a presented token is verified against; see pki.Token.Proof
	dataExpires = "expiration" // RFC 3339
	dataMachine = "machine"    // the machine ID to which the token is bound
	dataNode    = "node"       // the node name to which the token is bound
)

// token is a stored join token.
type token struct {
	id             string
	role           pki.Role
	proof          string
	expires        time.Time
	boundMachineID string
	boundNode      string
	secret         *corev1.Secret
}

func tokenKey(id string) api.Key {
	return api.Key{Resource: api.Secrets, Namespace: metav1.NamespaceSystem, Name: tokenPrefix + id}
}

// readToken parses a token's Secret. It returns false for any other object.
func readToken(s *corev1.Secret) (token, bool) {
	if s.Type != tokenType {
		return token{}, false
	}
	id, hasPrefix := strings.CutPrefix(s.Name, tokenPrefix)
	expires, err := time.Parse(time.RFC3339, string(s.Data[dataExpires]))
	role, roleErr := pki.ParseRole(string(s.Data[dataRole]))
	valid := hasPrefix && err == nil && roleErr == nil
	return token{
		id: id, role: role, proof: string(s.Data[dataProof]), expires: expires, boundMachineID: string(s.Data[dataMachine]),
		boundNode: string(s.Data[dataNode]), secret: s,
	}, valid
}

// findToken returns a token from the replica, or nil if there is none.
func (s *Server) findToken(id string) (*token, error) {
	secret, err := journal.Lookup[*corev1.Secret](s.config.Hub, tokenKey(id))
	if err != nil || secret == nil {
		return nil, err
	}
	t, ok := readToken(secret)
	if !ok {
		return nil, nil
	}
	return &t, nil
}

// NewToken creates a token for one node, without authorizing the caller. A ttl of 0 is [TokenLife].
func (s *Server) NewToken(ctx context.Context, role pki.Role, ttl time.Duration, author command.Author) (pki.Token, time.Time, error) {
	ttl = cmp.Or(ttl, TokenLife)
	if ttl < TokenLifeMin || ttl > TokenLifeMax {
		return pki.Token{}, time.Time{}, fmt.Errorf("a join token's lifetime must be between %s and %dh, not %s", TokenLifeMin, int(TokenLifeMax.Hours()), ttl)
	}
	// Called only to delete the expired tokens.
	if _, err := s.pruneAndListTokens(ctx, author); err != nil {
		return pki.Token{}, time.Time{}, err
	}
	if role == pki.RoleWitness {
		if err := s.enableFeature(ctx, features.Witness, author); err != nil {
			return pki.Token{}, time.Time{}, err
		}
	}
	t := pki.NewToken(role, pki.Hash(s.config.Store.CA()))
	if s.config.TokenServers != nil {
		t = t.WithServers(s.config.TokenServers()...)
	}
	expires := s.config.Now().Add(ttl).Truncate(time.Second)
	key := tokenKey(t.ID)
	secret, err := strategy.Prepare(&corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name},
		Type:       tokenType,
		Data: map[string][]byte{
			dataRole: []byte(role), dataProof: []byte(t.Proof(role)), dataExpires: []byte(expires.UTC().Format(time.RFC3339)),
		},
	})
	if err != nil {
		return pki.Token{}, time.Time{}, err
	}
	if _, err := s.commitChange(ctx, author, command.Change{Op: command.Create, Key: key, Object: secret}); err != nil {
		return pki.Token{}, time.Time{}, fmt.Errorf("store the token: %w", err)
	}
	return t, expires, nil
}

// pruneAndListTokens returns the unexpired tokens, sorted by ID, and deletes the expired ones.
func (s *Server) pruneAndListTokens(ctx context.Context, author command.Author) ([]token, error) {
	if err := s.config.Verify(ctx); err != nil {
		return nil, unavailable(err)
	}
	var unexpired []token
	for _, r := range s.config.Hub.List(api.Secrets, metav1.NamespaceSystem) {
		if !strings.HasPrefix(r.Key.Name, tokenPrefix) {
			continue
		}
		secret, err := journal.Decode[*corev1.Secret](r)
		if err != nil {
			return nil, err
		}
		t, ok := readToken(secret)
		switch {
		case !ok:
		case s.config.Now().Before(t.expires):
			unexpired = append(unexpired, t)
		default:
			if err := s.removeToken(ctx, t, author); err != nil {
				return nil, err
			}
		}
	}
	slices.SortFunc(unexpired, func(a, b token) int { return strings.Compare(a.id, b.id) })
	return unexpired, nil
}

// removeToken deletes a token. It succeeds if the token is already gone.
func (s *Server) removeToken(ctx context.Context, t token, author command.Author) error {
	_, err := s.commitChange(ctx, author, command.Change{Op: command.Delete, Key: tokenKey(t.id), UID: t.secret.UID})
	if err == nil || apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return fmt.Errorf("remove the token %s: %w", t.id, err)
}

// bindToken binds a token to one machine ID and node name. Of two concurrent joins, the resourceVersion check
// lets only one succeed.
func (s *Server) bindToken(ctx context.Context, t token, machine, node string) error {
	secret := t.secret.DeepCopy()
	secret.Data[dataMachine] = []byte(machine)
	secret.Data[dataNode] = []byte(node)
	if _, ok := s.config.Hub.Get(tokenKey(t.id)); !ok {
		return apierrors.NewNotFound(corev1.Resource(api.Secrets), secret.Name)
	}
	_, err := s.commitChange(ctx, joinAuthor(machine), command.Replace(t.secret, secret))
	return err
}

// The backoff for repeating a command whose outcome is unknown.
const (
	commitRetry    = 50 * time.Millisecond // doubles after each attempt
	commitRetryMax = time.Second
)

// commitChange commits one change and returns its result. While the outcome is unknown, it retries with the same
// command ID until ctx ends.
func (s *Server) commitChange(ctx context.Context, author command.Author, c command.Change) (api.Object, error) {
	commit := &command.Commit{ID: uuid.NewString(), Author: author, Changes: []command.Change{c}}
	outcomeUnknown := false
	for wait := commitRetry; ; wait = backoff.Next(wait, commitRetry, commitRetryMax) {
		done, err := s.config.Commit(ctx, commit)
		if err == nil {
			err = done.Err
		}
		if err == nil {
			if len(done.Results) != 1 {
				return nil, fmt.Errorf("got %d results for one change of %s", len(done.Results), c.Key)
			}
			return done.Results[0].Object, done.Results[0].Err
		}
		// A retry that is rejected leaves the first attempt's outcome unknown.
		retryRejected := outcomeUnknown && (apierrors.IsServiceUnavailable(err) || apierrors.IsTooManyRequests(err))
		outcomeUnknown = errors.Is(err, journal.ErrUnknownOutcome) || retryRejected
		if !outcomeUnknown {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, unavailable(err)
		case <-time.After(wait):
		}
	}
}

func unavailable(err error) error {
	return apierrors.NewServiceUnavailable(fmt.Sprintf("%v; try again", err))
}
