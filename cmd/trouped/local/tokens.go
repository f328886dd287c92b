package local

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	clientrest "k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/loopback"
)

const tokenWait = 10 * time.Second // for an answer to one request

// issuer signs service account tokens; nil on a node without the CA's key.
func (p *process) issuer() (*tokens.Issuer, error) {
	if p.signer() == nil {
		return nil, nil
	}
	ca := p.store().Authority()
	key, err := ca.TokenKey()
	if err != nil {
		return nil, err
	}
	issuer, err := tokens.New(key, p.settings.ClusterDomain)
	if err != nil {
		return nil, err
	}
	return issuer, setTokenKeys(issuer, ca)
}

func setTokenKeys(issuer *tokens.Issuer, ca *pki.Authority) error {
	key, err := ca.TokenKey()
	if err != nil {
		return err
	}
	others, err := ca.OtherTokenKeys()
	if err != nil {
		return err
	}
	return issuer.SetKeys(key, others...)
}

// podTokens asks the API, as this machine, for the tokens of its pods.
type podTokens struct {
	api     clientcorev1.CoreV1Interface
	process *process
}

func (p *process) podTokens() (podTokens, error) {
	api, err := clientcorev1.NewForConfig(p.asMachine())
	return podTokens{api, p}, err
}

// tokenCipher encrypts saved tokens with the key that protects the Secrets on this node's disk.
func (p *process) tokenCipher() *seal.Sealer {
	if p.cluster != nil && !p.cluster.server() {
		return p.cluster.remote.Sealer()
	}
	return p.sealer
}

// asMachine is for asking the API as this machine: a server's, or its own with further groups.
func (p *process) asMachine(groups ...string) *clientrest.Config {
	own := &user.DefaultInfo{Name: pki.NodeUserPrefix + p.settings.Name, Groups: append([]string{pki.NodesGroup, user.AllAuthenticated}, groups...)}
	config := loopback.Config(func() http.Handler { return p.api.Handles() }, own, "trouped")
	if p.cluster != nil && !p.cluster.server() {
		config.Host, config.Transport = "https://"+pki.ServerName, p.cluster.toAnyServer()
	}
	return config
}

// toAnyServer asks the first server that answers.
func (c *cluster) toAnyServer() http.RoundTripper {
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: tokenWait / 5}, Config: c.store.ToServer("http/1.1")}
	return &http.Transport{
		DialTLSContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			failed := errors.New("no server of the cluster is known")
			for _, address := range c.serverAddresses() {
				conn, err := dialer.DialContext(ctx, network, address)
				if err == nil {
					return conn, nil
				}
				failed = err
			}
			return nil, failed
		},
		DisableKeepAlives: true, // a connection outlives certificates
	}
}

// Old implements [volume.Tokens].
func (t podTokens) Old(token string) bool {
	store := t.process.store()
	return store != nil && store.Latest(t.process.hub().Snapshot()).Previous.IssuedToken(token)
}

// Token implements [volume.Tokens].
func (t podTokens) Token(ctx context.Context, p *corev1.Pod, source *corev1.ServiceAccountTokenProjection) (string, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenWait)
	defer cancel()
	r := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		ExpirationSeconds: source.ExpirationSeconds,
		BoundObjectRef:    &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: p.Name, UID: p.UID},
	}}
	if source.Audience != "" {
		r.Spec.Audiences = []string{source.Audience}
	}
	made, err := t.api.ServiceAccounts(p.Namespace).CreateToken(ctx, p.Spec.ServiceAccountName, r, metav1.CreateOptions{})
	if err != nil {
		return "", 0, err
	}
	return made.Status.Token, tokenLifetime(made, time.Now()), nil
}

// tokenLifetime returns how long a new token can be relied on. That is short if the server's clock
// disagrees with this node's, because correcting the server's clock invalidates the token.
func tokenLifetime(r *authenticationv1.TokenRequest, now time.Time) time.Duration {
	const leeway = time.Minute // of the API server, for a token's validity
	life := time.Duration(*r.Spec.ExpirationSeconds) * time.Second
	if (r.Status.ExpirationTimestamp.Sub(now) - life).Abs() > leeway {
		return leeway
	}
	return life
}
