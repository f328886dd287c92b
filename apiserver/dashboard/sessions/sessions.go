// Package sessions stores the dashboard's sign-in links and browser sessions.
//
// Each is a Secret in kube-system with the credential that requested it, as an encrypted JWT. Only
// the link or the cookie has the key, so neither the Secret nor the browser alone reveals the
// credential. A code is the secret part of a link or a cookie: the Secret's ID and the key.
// Signing in replaces the key in a conditional update, so a link works once.
package sessions

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	jose "gopkg.in/go-jose/go-jose.v2"
	"gopkg.in/go-jose/go-jose.v2/jwt"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/troupe-sh/troupe/api"
)

const (
	// Cookie is the name of the cookie that holds a session's code.
	Cookie = "__Secure-troupe-dashboard"
	// LinkLifetime is how long a link can be used.
	LinkLifetime = 10 * time.Minute
	// Lifetime is the maximum duration of a session.
	Lifetime = 12 * time.Hour
	// MaxPerOwner bounds the links and sessions of one owner.
	MaxPerOwner = 32

	// SecretType is the type of the Secrets. Only administrators can write them, because they assert an identity.
	SecretType = "troupe.sh/dashboard-session"
	namePrefix = "troupe-dashboard-"

	// The keys of the Secret. The owner and the expiry are only for pruning.
	tokenKey, ownerKey, expiresKey = "token", "owner", "expires"
	// The audiences keep a link from being used as a cookie, and a cookie as a link.
	linkAudience, sessionAudience = "link", "session"

	maxTokenBytes = 64 << 10
	storeTimeout  = 10 * time.Second
)

// ErrInvalid is the error for every code that does not work, so that it reveals nothing.
var ErrInvalid = errors.New("the link is invalid, has expired or was already used")

// codeFormat matches the secret part of a link or a cookie: the Secret's ID and the key.
var codeFormat = regexp.MustCompile(`^([a-z2-7]{26,64})-([a-z2-7]{26,64})$`)

// Credential is what a client presented when it requested a link.
type Credential struct {
	Root          bool        `json:"root,omitempty"`         // the request came through a server's unix socket
	Certificates  [][]byte    `json:"certificates,omitempty"` // in DER
	Authorization string      `json:"authorization,omitempty"`
	Impersonation http.Header `json:"impersonation,omitempty"`
}

// Store holds the links and sessions of a cluster.
type Store struct {
	Secrets clientcorev1.SecretInterface // of kube-system
	// Replica reads from the local replica, so that sessions keep working without quorum.
	Replica func(context.Context, api.Key) (api.Object, error)
	// Current reads what is committed.
	Current func(context.Context, api.Key) (api.Object, error)
	Now     func() time.Time

	creating sync.Mutex // serializes pruning and creation in CreateLink
}

// CreateLink returns the code of a new link, which counts against the limit of owner.
func (s *Store) CreateLink(ctx context.Context, owner string, c Credential) (string, error) {
	ctx, cancel := detach(ctx)
	defer cancel()
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: namePrefix + randomText()}, Type: SecretType, Data: map[string][]byte{ownerKey: []byte(owner)}}
	code, err := encrypt(secret, c, linkAudience, s.Now().Add(LinkLifetime))
	if err != nil {
		return "", err
	}
	s.creating.Lock()
	defer s.creating.Unlock()
	all, err := s.Secrets.List(ctx, metav1.ListOptions{FieldSelector: "type=" + SecretType})
	if err != nil {
		return "", err
	}
	for _, name := range obsolete(all.Items, owner, s.Now()) {
		if err := s.remove(ctx, name); err != nil {
			return "", err
		}
	}
	_, err = s.Secrets.Create(ctx, secret, metav1.CreateOptions{})
	return code, err
}

// SignIn consumes a link and returns the code of its session.
func (s *Store) SignIn(ctx context.Context, link string) (string, error) {
	ctx, cancel := detach(ctx)
	defer cancel()
	secret, c, err := s.open(ctx, s.Current, link, linkAudience)
	if err != nil {
		return "", err
	}
	secret = secret.DeepCopy()
	code, err := encrypt(secret, c, sessionAudience, s.Now().Add(Lifetime))
	if err != nil {
		return "", err
	}
	_, err = s.Secrets.Update(ctx, secret, metav1.UpdateOptions{})
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) { // the link was used or pruned in the meantime
		return "", ErrInvalid
	}
	return code, err
}

// Credential returns the credential of a session. The caller must authenticate it.
func (s *Store) Credential(ctx context.Context, session string) (Credential, error) {
	_, c, err := s.open(ctx, s.Replica, session, sessionAudience)
	if err != nil { // another server may just have started the session
		_, c, err = s.open(ctx, s.Current, session, sessionAudience)
	}
	return c, err
}

// SignOut ends a session on all servers. It succeeds if the session has already ended.
func (s *Store) SignOut(ctx context.Context, session string) error {
	ctx, cancel := detach(ctx)
	defer cancel()
	secret, _, err := s.open(ctx, s.Current, session, sessionAudience)
	if errors.Is(err, ErrInvalid) {
		return nil
	} else if err != nil {
		return err
	}
	return s.remove(ctx, secret.Name)
}

func (s *Store) remove(ctx context.Context, name string) error {
	if err := s.Secrets.Delete(ctx, name, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}

// open reads and decrypts the Secret that code names.
func (s *Store) open(ctx context.Context, read func(context.Context, api.Key) (api.Object, error), code, audience string) (*corev1.Secret, Credential, error) {
	parts := codeFormat.FindStringSubmatch(code)
	if parts == nil {
		return nil, Credential{}, ErrInvalid
	}
	id, key := parts[1], parts[2]
	o, err := read(ctx, api.Key{Resource: api.Secrets, Namespace: metav1.NamespaceSystem, Name: namePrefix + id})
	if err != nil && !apierrors.IsNotFound(err) {
		return nil, Credential{}, err
	}
	secret, ok := o.(*corev1.Secret)
	if !ok || secret.Type != SecretType || secret.DeletionTimestamp != nil {
		return nil, Credential{}, ErrInvalid
	}
	var claims jwt.Claims
	var c Credential
	token, err := jwt.ParseEncrypted(string(secret.Data[tokenKey]))
	if err != nil {
		return nil, Credential{}, ErrInvalid
	}
	if err := token.Claims(aesKey(key), &claims, &c); err != nil {
		return nil, Credential{}, ErrInvalid
	}
	expected := jwt.Expected{Audience: jwt.Audience{audience}, Time: s.Now()}
	if err := claims.ValidateWithLeeway(expected, 0); err != nil {
		return nil, Credential{}, ErrInvalid
	}
	return secret, c, nil
}

// encrypt stores c in secret under a new key, and returns the code that opens it.
func encrypt(secret *corev1.Secret, c Credential, audience string, expires time.Time) (string, error) {
	key := randomText()
	encrypter, err := jose.NewEncrypter(jose.A256GCM, jose.Recipient{Algorithm: jose.DIRECT, Key: aesKey(key)}, nil)
	if err != nil {
		return "", err
	}
	token, err := jwt.Encrypted(encrypter).Claims(jwt.Claims{Audience: jwt.Audience{audience}, Expiry: jwt.NewNumericDate(expires)}).Claims(c).CompactSerialize()
	if err != nil {
		return "", err
	}
	if len(token) > maxTokenBytes {
		return "", fmt.Errorf("the encrypted credential is larger than %d bytes", maxTokenBytes)
	}
	secret.Data[tokenKey], secret.Data[expiresKey] = []byte(token), []byte(expires.UTC().Format(time.RFC3339Nano))
	return strings.TrimPrefix(secret.Name, namePrefix) + "-" + key, nil
}

// obsolete returns the Secrets to delete before owner gets another: all that have expired, and those
// of owner that exceed the limit and expire first.
func obsolete(all []corev1.Secret, owner string, now time.Time) (names []string) {
	expiry := func(s corev1.Secret) time.Time {
		t, _ := time.Parse(time.RFC3339, string(s.Data[expiresKey])) // an invalid time has expired
		return t
	}
	slices.SortFunc(all, func(a, b corev1.Secret) int { return expiry(b).Compare(expiry(a)) }) // the latest expiry first
	owned := 0
	for _, s := range all {
		sameOwner := string(s.Data[ownerKey]) == owner
		if sameOwner {
			owned++
		}
		if expiry(s).Before(now) || sameOwner && owned >= MaxPerOwner {
			names = append(names, s.Name)
		}
	}
	return names
}

func randomText() string { return strings.ToLower(rand.Text()) }

func aesKey(random string) []byte {
	sum := sha256.Sum256([]byte(random))
	return sum[:]
}

// detach returns a context that ends with ctx, but lacks the user and the audit event of its request.
func detach(ctx context.Context) (context.Context, context.CancelFunc) {
	detached, cancel := context.WithTimeout(context.Background(), storeTimeout)
	stop := context.AfterFunc(ctx, cancel)
	return detached, func() { stop(); cancel() }
}
