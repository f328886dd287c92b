package apiservertest_test

import (
	"bytes"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

// A ServiceAccount token Secret is filled in, and renewed when the CA rotates. Deleting the Secret or the
// ServiceAccount revokes the token. The embedded controller starts only with the first such Secret.
func TestTokenSecrets(t *testing.T) {
	s := apiservertest.StartControl(t, nil)
	secrets, accounts := s.Client("").CoreV1().Secrets("default"), s.Client("").CoreV1().ServiceAccounts("default")
	create := func(name, account string, token []byte) {
		must.Get(secrets.Create(t.Context(), &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{corev1.ServiceAccountNameKey: account}},
			Type:       corev1.SecretTypeServiceAccountToken, Data: map[string][]byte{corev1.ServiceAccountTokenKey: token},
		}, metav1.CreateOptions{}))(t)
	}
	// await returns a Secret's token once it differs from notToken and the Secret holds ca.
	await := func(name string, ca *pki.CA, notToken []byte) (token []byte) {
		must.Eventually(t, timeout, "the token and the CA of "+name, func() bool {
			secret, err := secrets.Get(t.Context(), name, metav1.GetOptions{})
			token = secret.Data[corev1.ServiceAccountTokenKey]
			return err == nil && len(token) > 0 && !bytes.Equal(token, notToken) &&
				bytes.Equal(secret.Data[corev1.ServiceAccountRootCAKey], pki.InitialAuthority(ca).State.PodBundle())
		})
		return token
	}
	authenticates := func(token []byte) bool {
		config := s.Config()
		config.BearerToken = string(token)
		_, err := kubernetes.NewForConfigOrDie(config).CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{})
		return apierrors.IsForbidden(err) // an invalid token would get Unauthorized
	}

	must.Get(secrets.Create(t.Context(), &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "opaque"}}, metav1.CreateOptions{}))(t)
	for _, name := range []string{"ci", "other"} {
		must.Get(accounts.Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}))(t)
	}
	if a := guestStatus(s, "tokens"); a.Path != "" {
		t.Errorf("without a token Secret there is %+v", a)
	}
	create("first", "ci", nil)
	create("second", "ci", nil)
	first, second := await("first", s.CA, nil), await("second", s.CA, nil)
	must.Succeed(t, secrets.Delete(t.Context(), "first", metav1.DeleteOptions{}))
	if authenticates(first) || !authenticates(second) {
		t.Errorf("after the first Secret was deleted, the tokens authenticate: %t, %t", authenticates(first), authenticates(second))
	}

	create("foreign", "other", second) // not issued for this Secret's ServiceAccount
	next, err := pki.NewCA("test", time.Now())
	must.Succeed(t, err)
	key, err := next.TokenKey()
	must.Succeed(t, err)
	must.Succeed(t, s.Tokens.SetKeys(key))
	s.ReplaceCA(next)
	renewed := await("second", next, second)
	if authenticates(second) || !authenticates(renewed) {
		t.Errorf("after a rotation, the old and the new token authenticate: %t, %t", authenticates(second), authenticates(renewed))
	}
	if !bytes.Equal(await("foreign", next, nil), second) {
		t.Error("a token that the user had stored was replaced")
	}

	// The controller must also resume after a restart of the agent.
	s.Down()
	s.Up()
	must.Succeed(t, accounts.Delete(t.Context(), "ci", metav1.DeleteOptions{}))
	if authenticates(renewed) {
		t.Error("the token outlives its ServiceAccount")
	}
	must.Eventually(t, timeout, "the Secret is deleted with its ServiceAccount", func() bool {
		_, err := secrets.Get(t.Context(), "second", metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}
