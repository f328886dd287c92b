// Package oidc authenticates users by the ID tokens of OpenID Connect providers. It reads
// Kubernetes' AuthenticationConfiguration and uses Kubernetes' JWT authenticator.
package oidc

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/apis/apiserver"
	"k8s.io/apiserver/pkg/apis/apiserver/install"
	"k8s.io/apiserver/pkg/apis/apiserver/validation"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/cel"
	"k8s.io/apiserver/pkg/authentication/token/union"
	jwt "k8s.io/apiserver/plugin/pkg/authenticator/token/oidc"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/api/yamlsize"
	"github.com/troupe-sh/troupe/internal/redirect"
)

// maxExpanded is the size limit of a configuration with its YAML aliases expanded.
const maxExpanded = 1 << 20

// requestTimeout limits a request to a provider, as in kube-apiserver.
const requestTimeout = 30 * time.Second

// Config is a validated AuthenticationConfiguration. The zero value has no providers.
type Config struct{ providers []apiserver.JWTAuthenticator }

// Load reads and validates an AuthenticationConfiguration. reserved are the issuers of service
// account tokens, which no provider can use.
func Load(file string, reserved []string) (Config, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return Config{}, fmt.Errorf("authenticationConfig: %w", err)
	}
	c, err := parse(text, reserved)
	if err != nil {
		return Config{}, fmt.Errorf("authenticationConfig: %s: %w", file, err)
	}
	return c, nil
}

func parse(text []byte, reserved []string) (Config, error) {
	if err := yamlsize.Check(text, maxExpanded); err != nil {
		return Config{}, err
	}
	scheme := runtime.NewScheme()
	install.Install(scheme)
	decoded, err := runtime.Decode(serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDecoder(), text)
	if err != nil {
		return Config{}, err
	}
	c, ok := decoded.(*apiserver.AuthenticationConfiguration)
	if !ok {
		return Config{}, errors.New("kind must be AuthenticationConfiguration")
	}
	if c.Anonymous != nil {
		return Config{}, errors.New("anonymous: not supported, because the anonymous endpoints are fixed; remove it")
	}
	for i, p := range c.JWT {
		if p.Issuer.EgressSelectorType != "" {
			return Config{}, fmt.Errorf("jwt[%d].issuer.egressSelectorType: not supported, because the agent connects directly; remove it", i)
		}
	}
	if err := validation.ValidateAuthenticationConfiguration(cel.NewDefaultCompiler(), c, reserved).ToAggregate(); err != nil {
		return Config{}, err
	}
	return Config{c.JWT}, nil
}

// Authenticator verifies ID tokens. The zero value has no providers and runs nothing.
type Authenticator struct {
	mu        sync.Mutex
	providers []provider
}

// provider is the running authenticator of one issuer.
type provider struct {
	authenticator.Token
	config apiserver.JWTAuthenticator
	stop   context.CancelFunc
}

// Set replaces the providers, or changes nothing if it fails. Unchanged providers keep running. A
// new one fetches its issuer's keys in the background and rejects tokens until it has them.
func (a *Authenticator) Set(c Config) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var next []provider
	for _, config := range c.providers {
		if i := indexOf(a.providers, config); i >= 0 {
			next = append(next, a.providers[i])
			continue
		}
		p, err := start(config)
		if err != nil {
			stopExcept(next, a.providers)
			return fmt.Errorf("authenticationConfig: issuer %s: %w", config.Issuer.URL, err)
		}
		next = append(next, p)
	}
	stopExcept(a.providers, next)
	a.providers = next
	return nil
}

// Close stops and removes all providers.
func (a *Authenticator) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	stopExcept(a.providers, nil)
	a.providers = nil
}

func indexOf(providers []provider, config apiserver.JWTAuthenticator) int {
	return slices.IndexFunc(providers, func(p provider) bool { return reflect.DeepEqual(p.config, config) })
}

func stopExcept(providers, keep []provider) {
	for _, p := range providers {
		if indexOf(keep, p.config) < 0 {
			p.stop()
		}
	}
}

func start(config apiserver.JWTAuthenticator) (provider, error) {
	trust := &tls.Config{}
	if ca := config.Issuer.CertificateAuthority; ca != "" {
		var err error
		if trust.RootCAs, err = cert.NewPoolFromBytes([]byte(ca)); err != nil {
			return provider{}, err
		}
	}
	client := &http.Client{Transport: redirect.Guard(utilnet.SetTransportDefaults(&http.Transport{TLSClientConfig: trust})), Timeout: requestTimeout}
	options := jwt.Options{JWTAuthenticator: config, SupportedSigningAlgs: jwt.AllValidSigningAlgorithms(), Client: client}
	ctx, stop := context.WithCancel(context.Background())
	token, err := jwt.New(ctx, options)
	if err != nil {
		stop()
		return provider{}, err
	}
	return provider{token, config, stop}, nil
}

// AuthenticateToken implements [authenticator.Token].
func (a *Authenticator) AuthenticateToken(ctx context.Context, token string) (*authenticator.Response, bool, error) {
	var all []authenticator.Token
	a.mu.Lock()
	for _, p := range a.providers {
		all = append(all, p.Token)
	}
	a.mu.Unlock()
	return union.New(all...).AuthenticateToken(ctx, token)
}
