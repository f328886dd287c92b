package guests

import (
	"bytes"
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"
	tokencontroller "k8s.io/kubernetes/pkg/controller/serviceaccount"
	"k8s.io/kubernetes/pkg/serviceaccount"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// clearRetry is the interval between attempts to clear the tokens of a retired key.
const clearRetry = 10 * time.Second

var tokens = []Guest{{
	Name: "tokens", Why: "issues the tokens of Secrets of the type kubernetes.io/service-account-token",
	Kinds: []string{api.Secrets}, Only: isTokenSecret, FollowsCA: true,
	Account: user.KubeControllerManager, Package: controllers + "serviceaccount", New: newTokens,
}}

func isTokenSecret(o api.Object) bool {
	s, ok := o.(*corev1.Secret)
	return ok && s.Type == corev1.SecretTypeServiceAccountToken
}

func newTokens(ctx context.Context, h Host) (func(context.Context), error) {
	if h.CA == nil {
		return nil, errors.New("this node has no key to sign tokens with")
	}
	ca := h.CA()
	key, err := ca.TokenKey()
	if err != nil {
		return nil, err
	}
	generator, err := serviceaccount.JWTTokenGenerator(serviceaccount.LegacyIssuer, key)
	if err != nil {
		return nil, err
	}
	others, err := ca.OtherTokenKeys()
	if err != nil {
		return nil, err
	}
	public := []any{key.Public()}
	for _, other := range others {
		public = append(public, other)
	}
	trusted, err := serviceaccount.StaticPublicKeysGetter(public)
	if err != nil {
		return nil, err
	}
	core := h.Informers.Core().V1()
	c, err := tokencontroller.NewTokensController(klog.FromContext(ctx), core.ServiceAccounts(), core.Secrets(), h.Client,
		tokencontroller.TokensControllerOptions{TokenGenerator: generator, RootCA: ca.State.PodBundle(), MaxRetries: math.MaxInt})
	return func(ctx context.Context) {
		h.Informers.WaitForCacheSync(ctx.Done())
		var running sync.WaitGroup
		const workers = 2
		running.Go(func() { c.Run(ctx, workers) })
		// Try immediately, and then until all retired tokens are cleared. The only possible error is that of ctx.
		_ = wait.PollUntilContextCancel(ctx, clearRetry, true, func(ctx context.Context) (bool, error) {
			return clearRetiredTokens(ctx, h, trusted), nil
		})
		running.Wait()
	}, err
}

// clearRetiredTokens removes the tokens whose signing key is no longer trusted, so that the
// controller issues new ones. It reports whether all are gone. A token stays for as long as it is
// valid, because replacing it in the Secret revokes its copies.
func clearRetiredTokens(ctx context.Context, h Host, trusted serviceaccount.PublicKeysGetter) (done bool) {
	all, err := h.Informers.Core().V1().Secrets().Lister().List(labels.Everything())
	done = err == nil
	for _, s := range all {
		if !isTokenSecret(s) || ptr.Deref(s.Immutable, false) {
			continue
		}
		if keyID := signingKeyID(s); keyID == "" || len(trusted.GetPublicKeys(ctx, keyID)) > 0 {
			continue
		}
		err := retry.RetryOnConflict(retry.DefaultRetry, func() error { return clearToken(ctx, h, s) }) // the controller updates ca.crt meanwhile
		if err != nil && !apierrors.IsNotFound(err) && ctx.Err() == nil {
			utilruntime.HandleErrorWithContext(ctx, err, "cannot replace a token that a CA rotation has invalidated", "secret", klog.KObj(s))
			done = false
		}
	}
	return done
}

// clearToken removes the token of s, if the stored Secret still has it.
func clearToken(ctx context.Context, h Host, s *corev1.Secret) error {
	secrets := h.Client.CoreV1().Secrets(s.Namespace)
	stored, err := secrets.Get(ctx, s.Name, metav1.GetOptions{})
	if err != nil || !bytes.Equal(stored.Data[corev1.ServiceAccountTokenKey], s.Data[corev1.ServiceAccountTokenKey]) {
		return err
	}
	delete(stored.Data, corev1.ServiceAccountTokenKey)
	_, err = secrets.Update(ctx, stored, metav1.UpdateOptions{})
	return err
}

// signingKeyID returns the ID of the key that signed a Secret's token. It is empty unless the token
// was issued for the Secret's ServiceAccount: a user may have stored another cluster's token there.
func signingKeyID(s *corev1.Secret) string {
	var claims struct {
		AccountUID string `json:"kubernetes.io/serviceaccount/service-account.uid"`
	}
	token, err := jwt.ParseSigned(string(s.Data[corev1.ServiceAccountTokenKey]))
	if err != nil || len(token.Headers) != 1 {
		return ""
	}
	if err := token.UnsafeClaimsWithoutVerification(&claims); err != nil {
		return ""
	}
	if claims.AccountUID == "" || claims.AccountUID != s.Annotations[corev1.ServiceAccountUIDKey] {
		return ""
	}
	return token.Headers[0].KeyID
}
