// Package tokens issues and verifies service account tokens with Kubernetes' code. A token
// is valid only while its service account and the object that it is bound to exist.
package tokens

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"net/http"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/group"
	"k8s.io/apiserver/pkg/authentication/request/bearertoken"
	"k8s.io/apiserver/pkg/authentication/request/union"
	"k8s.io/apiserver/pkg/authentication/request/websocket"
	tokenunion "k8s.io/apiserver/pkg/authentication/token/union"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/kubernetes/pkg/serviceaccount"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Issuer signs and verifies tokens with the cluster's keys.
type Issuer struct {
	serviceaccount.TokenGenerator
	// Old generates legacy tokens, which are stored in Secrets of type kubernetes.io/service-account-token.
	Old  serviceaccount.TokenGenerator
	name string
	keys *keyring
	uses *uses
}

func issuerName(domain string) string { return "https://kubernetes.default.svc." + domain }

// Issuers returns the issuer names of service account tokens in a cluster with that domain.
func Issuers(domain string) []string {
	return []string{issuerName(domain), serviceaccount.LegacyIssuer}
}

// New returns the issuer for a cluster with the given DNS domain.
func New(key *ecdsa.PrivateKey, domain string) (*Issuer, error) {
	i := &Issuer{name: issuerName(domain), keys: &keyring{}, uses: &uses{byUID: map[string]Use{}}}
	i.TokenGenerator, i.Old = generator{i.keys, i.name}, generator{i.keys, serviceaccount.LegacyIssuer}
	return i, i.SetKeys(key)
}

// Audiences returns the token audiences of the API server.
func (i *Issuer) Audiences() authenticator.Audiences { return authenticator.Audiences{i.name} }

// Metadata returns the OpenID Connect discovery data, with which third parties verify tokens.
func (i *Issuer) Metadata() (serviceaccount.OpenIDMetadataProvider, error) {
	return serviceaccount.NewOpenIDMetadataProvider(i.name, i.name+serviceaccount.JWKSPath, "", i.keys)
}

// Objects reads the objects that tokens are bound to.
type Objects func(ctx context.Context, key api.Key) (api.Object, error)

// Authenticator returns a bearer token authenticator. It looks up bound objects in cached first, and in consistent
// before it rejects a validly signed token, because a new ServiceAccount or pod may not have reached this node. It
// records the use of legacy tokens through secrets. A token that is not a service account's is passed to external.
func (i *Issuer) Authenticator(cached, consistent Objects, secrets clientcorev1.SecretsGetter, external ...authenticator.Token) (authenticator.Request, error) {
	var all []authenticator.Token
	for _, objects := range []Objects{cached, consistent} {
		const checkExistence = true // of the token's Secret and ServiceAccount
		old, err := serviceaccount.NewLegacyValidator(checkExistence, objects, secrets)
		if err != nil {
			return nil, err
		}
		all = append(all,
			newCachingAuthenticator(i, i.name, withRecording(serviceaccount.NewValidator(objects), i.uses)),
			newCachingAuthenticator(i, serviceaccount.LegacyIssuer, old))
	}
	for _, e := range external {
		all = append(all, authenticator.WrapAudienceAgnosticToken(i.Audiences(), e))
	}
	token := withExpiryAdvice(tokenunion.New(all...))
	return group.NewAuthenticatedGroupAdder(union.New(bearertoken.New(token), websocket.NewProtocolAuthenticator(token))), nil
}

// None rejects all tokens. It is for nodes that have no key to verify them.
var None authenticator.Request = authenticator.RequestFunc(func(r *http.Request) (*authenticator.Response, bool, error) {
	refuse := authenticator.TokenFunc(func(context.Context, string) (*authenticator.Response, bool, error) {
		return nil, false, errors.New("a worker node cannot verify tokens: send the request to a server")
	})
	return bearertoken.New(refuse).AuthenticateRequest(r)
})

func read[T api.Object](ctx context.Context, o Objects, namespace, name string) (none T, err error) {
	found, err := o(ctx, journal.Key[T](namespace, name))
	if err != nil {
		return none, err
	}
	return found.(T), nil
}

// GetServiceAccount implements [serviceaccount.ServiceAccountTokenGetter].
func (o Objects) GetServiceAccount(ctx context.Context, namespace, name string) (*corev1.ServiceAccount, error) {
	return read[*corev1.ServiceAccount](ctx, o, namespace, name)
}

// GetPod implements [serviceaccount.ServiceAccountTokenGetter].
func (o Objects) GetPod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	return read[*corev1.Pod](ctx, o, namespace, name)
}

// GetSecret implements [serviceaccount.ServiceAccountTokenGetter].
func (o Objects) GetSecret(ctx context.Context, namespace, name string) (*corev1.Secret, error) {
	return read[*corev1.Secret](ctx, o, namespace, name)
}

// GetNode implements [serviceaccount.ServiceAccountTokenGetter].
func (o Objects) GetNode(ctx context.Context, name string) (*corev1.Node, error) {
	return read[*corev1.Node](ctx, o, "", name)
}

// GetValidatingWebhookConfiguration implements [serviceaccount.ServiceAccountTokenGetter].
func (o Objects) GetValidatingWebhookConfiguration(ctx context.Context, name string) (*admissionv1.ValidatingWebhookConfiguration, error) {
	return read[*admissionv1.ValidatingWebhookConfiguration](ctx, o, "", name)
}

// GetMutatingWebhookConfiguration implements [serviceaccount.ServiceAccountTokenGetter].
func (o Objects) GetMutatingWebhookConfiguration(ctx context.Context, name string) (*admissionv1.MutatingWebhookConfiguration, error) {
	return read[*admissionv1.MutatingWebhookConfiguration](ctx, o, "", name)
}
