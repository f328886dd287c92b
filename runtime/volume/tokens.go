package volume

import (
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/volume/util"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// Tokens requests service account tokens for pods.
type Tokens interface {
	// Token returns a new token that is bound to p, and its lifetime.
	Token(ctx context.Context, p *corev1.Pod, source *corev1.ServiceAccountTokenProjection) (token string, life time.Duration, err error)
	// Old reports whether token is signed by a key that is being retired.
	Old(token string) bool
}

const (
	maxTokenAge     = 24 * time.Hour // a token is renewed by this age, whatever its lifetime
	renewJitter     = 10 * time.Second
	renewRetryDelay = time.Minute // after a failed renewal
)

// token is a cached service account token.
type token struct {
	text     string
	renewAt  time.Time
	restored bool // from before the boot, so it may have expired
}

// fresh reports whether t needs no renewal. A step of the clock can invalidate a token.
func (t token) fresh(now time.Time) bool {
	return now.Before(t.renewAt) && wallclock.Step(t.renewAt, now) == 0
}

// tokenCache holds tokens by pod and file path.
type tokenCache struct {
	issuer Tokens
	now    func() time.Time
	cipher Cipher // nil: tokens are not saved

	mu    sync.Mutex
	byPod map[types.UID]map[string]token
}

// renewals returns the times at which a pod's tokens are due.
func (h *tokenCache) renewals(uid types.UID) (all []time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, t := range h.byPod[uid] {
		all = append(all, t.renewAt)
	}
	return all
}

// OldTokens counts the pods' tokens that are signed by a key that is being retired.
func (v *Volumes) OldTokens() (n int) {
	h := &v.tokens
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, ofPod := range h.byPod {
		for _, t := range ofPod {
			if h.signedByRetiringKey(t.text) {
				n++
			}
		}
	}
	return n
}

func (h *tokenCache) signedByRetiringKey(token string) bool {
	return h.issuer != nil && h.issuer.Old(token)
}

func (h *tokenCache) put(uid types.UID, path string, t token) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byPod[uid] == nil {
		h.byPod[uid] = map[string]token{}
	}
	h.byPod[uid][path] = t
}

func (h *tokenCache) forget(uid types.UID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.byPod, uid)
}

// get returns p's token for the file at path, and renews it after four fifths of its lifetime.
// A restarted agent takes over the token in the file and renews it soon. After a boot the file
// is gone: if the API is unavailable then, get returns the token that was saved on disk.
func (h *tokenCache) get(ctx context.Context, p *corev1.Pod, path, savedPath string, source *corev1.ServiceAccountTokenProjection) (string, error) {
	h.mu.Lock()
	t, hasToken := h.byPod[p.UID][path]
	h.mu.Unlock()
	if !hasToken {
		text, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		if len(text) > 0 {
			hasToken = true
			t = token{text: string(text), renewAt: h.now().Add(rand.N(renewJitter))}
			h.put(p.UID, path, t)
		}
	}
	if hasToken && t.fresh(h.now()) && !h.signedByRetiringKey(t.text) {
		return t.text, nil
	}
	if h.issuer == nil {
		return "", errors.New("this node cannot request service account tokens")
	}
	text, life, err := h.issuer.Token(ctx, p, source)
	switch {
	case err == nil && h.signedByRetiringKey(text): // that server has not switched to the new key yet
		t = token{text: text, renewAt: h.now()}
	case err == nil:
		t = token{text: text, renewAt: h.now().Add(min(life*4/5, maxTokenAge) - rand.N(renewJitter))}
		save(h.cipher, savedTokenName, savedPath, []byte(text))
	case !hasToken: // the request failed, as in the cases below
		if text = string(load(h.cipher, savedTokenName, savedPath)); text == "" {
			return "", err
		}
		t = token{text: text, restored: true}
		fallthrough
	case t.restored: // it may have expired, so retry soon
		t.renewAt = h.now().Add(renewJitter/2 + rand.N(renewJitter/2))
	default: // keep the current token for now
		t.renewAt = h.now().Add(renewRetryDelay/2 + rand.N(renewRetryDelay/2))
	}
	h.put(p.UID, path, t)
	return t.text, nil
}

// credentialFile returns the file for a projected token, certificate or trust bundle. If the pod sets runAsUser or
// fsGroup, other users cannot read it.
func credentialFile(p *corev1.Pod, data []byte, mode *int32) util.FileProjection {
	f := util.FileProjection{Data: data, Mode: ptr.Deref(mode, corev1.ProjectedVolumeSourceDefaultMode), FsUser: util.FsUserFrom(p)}
	if c := p.Spec.SecurityContext; f.FsUser != nil || c != nil && c.FSGroup != nil {
		f.Mode = 0o600 // applying fsGroup adds the group's read permission
	}
	return f
}

// projectTokens adds the tokens of a projected volume to its files.
func (v *Volumes) projectTokens(ctx context.Context, p *corev1.Pod, vol corev1.Volume, at string, files Payload) error {
	if vol.Projected == nil {
		return nil
	}
	for i, s := range vol.Projected.Sources {
		if s.ServiceAccountToken == nil {
			continue
		}
		// The visible link can belong to the pod's user, and fs.protected_symlinks then keeps even root from following it.
		path := filepath.Join(at, dataLink, s.ServiceAccountToken.Path)
		text, err := v.tokens.get(ctx, p, path, v.savedTokenPath(p, vol, i), s.ServiceAccountToken)
		if err != nil {
			return err
		}
		files[s.ServiceAccountToken.Path] = credentialFile(p, []byte(text), vol.Projected.DefaultMode)
	}
	return nil
}
