package tokens

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	apiserverserviceaccount "k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/kubernetes/pkg/serviceaccount"

	"github.com/troupe-sh/troupe/internal/expiry"
)

// Tokens are not stored, so a server learns of one that expires soon only when a client uses it.

// useMemory is how long a token counts as in use. It spans the pauses of a client that runs daily.
const useMemory = 48 * time.Hour

// Use is the latest use of a long-lived token that is near its expiry.
type Use struct {
	Namespace, Name, UID string // of the ServiceAccount
	Issued, Expires      time.Time

	at time.Time
}

func (u Use) isObsolete(now time.Time) bool { return now.Sub(u.at).Abs() > useMemory }

// uses holds, for each ServiceAccount, the token in use that expires first.
type uses struct {
	mu    sync.Mutex
	byUID map[string]Use
}

func (u *uses) record(use Use) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.forgetObsolete(use.at)
	if known, ok := u.byUID[use.UID]; !ok || !known.Expires.Before(use.Expires) {
		u.byUID[use.UID] = use
	}
}

func (u *uses) forgetObsolete(now time.Time) {
	maps.DeleteFunc(u.byUID, func(_ string, use Use) bool { return use.isObsolete(now) })
}

// Expiring returns the tokens near their expiry that this server has recently accepted.
func (i *Issuer) Expiring(now time.Time) []Use {
	i.uses.mu.Lock()
	defer i.uses.mu.Unlock()
	i.uses.forgetObsolete(now)
	return slices.Collect(maps.Values(i.uses.byUID))
}

// recordingValidator records the uses of valid tokens. It is generic because Kubernetes does not export its claims' type.
type recordingValidator[Claims any] struct {
	next serviceaccount.Validator[Claims]
	uses *uses
}

func withRecording[Claims any](next serviceaccount.Validator[Claims], u *uses) serviceaccount.Validator[Claims] {
	return recordingValidator[Claims]{next: next, uses: u}
}

// Validate implements [serviceaccount.Validator].
func (v recordingValidator[Claims]) Validate(ctx context.Context, token string, public *jwt.Claims, private *Claims) (*apiserverserviceaccount.ServiceAccountInfo, error) {
	account, err := v.next.Validate(ctx, token, public, private)
	if err != nil {
		return nil, err
	}
	now := time.Now().Round(0) // by the wall clock, so that correcting it discards the use
	issued, expires := public.IssuedAt.Time(), public.Expiry.Time()
	renewedByNode := account.PodName != ""
	if !renewedByNode && expiry.IsNear(issued, expires, now) {
		v.uses.record(Use{Namespace: account.Namespace, Name: account.Name, UID: account.UID, Issued: issued, Expires: expires, at: now})
	}
	return account, nil
}
