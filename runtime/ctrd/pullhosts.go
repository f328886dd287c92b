package ctrd

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"

	"github.com/troupe-sh/troupe/internal/redirect"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/registries"
)

// pullHosts are the registry and the mirrors of one pull.
type pullHosts struct {
	registry   string
	repository string // without the registry
	certsDir   string
	settings   registries.Settings

	auth        container.Auth
	loginByHost bool // auth is only for the registry, and mirrors get their entries in keys
	keys        *pod.Keyring

	observed []*observedHost
	pools    []*http.Client // without wrappers, to close their connections
}

// openHosts reads the settings for an image once, so that all requests of a pull share connections and tokens.
func (r *Runtime) openHosts(ctx context.Context, fullName string, auth container.Auth, m *meter) (_ *pullHosts, err error) {
	h := &pullHosts{auth: auth, certsDir: r.config.CertsDir}
	h.registry, h.repository, _ = strings.Cut(repositoryOf(fullName), "/")
	h.keys, h.loginByHost = pod.MirrorLogins(ctx)
	wrap := func(next http.RoundTripper) http.RoundTripper {
		h.pools = append(h.pools, &http.Client{Transport: next})
		return r.rateLimits.transport(auth, resumingTransport{redirect.Guard(next)})
	}
	h.settings, err = registries.Load(ctx, h.certsDir, h.registry, config.HostOptions{
		UpdateClient: func(c *http.Client) error { m.measure(c, wrap); return nil },
	})
	if err != nil {
		return nil, err
	}
	for i, host := range h.settings.Hosts {
		observed := &observedHost{name: host.Host, plainHTTP: host.Scheme == "http", login: h.login(host), next: host.Client.Transport}
		h.observed = append(h.observed, observed)
		h.settings.Hosts[i].Client = &http.Client{Transport: observed}
		h.settings.Hosts[i].Authorizer = h.authorizer(host)
	}
	return h, nil
}

func (h *pullHosts) close() {
	for _, pool := range h.pools {
		pool.CloseIdleConnections()
	}
}

func (h *pullHosts) resolver() remotes.Resolver {
	return plainStorageResolver{docker.NewResolver(docker.ResolverOptions{
		Headers: http.Header{"User-Agent": {"troupe"}},
		Hosts:   markTokenRequests(func(string) ([]docker.RegistryHost, error) { return slices.Clone(h.settings.Hosts), nil }),
	})}
}

// login returns the credentials for the registry or one of its mirrors.
func (h *pullHosts) login(host docker.RegistryHost) container.Auth {
	if !h.loginByHost || !registries.IsMirror(host.Host, h.registry) {
		return h.auth
	}
	project := strings.TrimPrefix(host.Path, "/v2") // of a mirror with override_path
	entryFor := func(name string) container.Auth { return h.keys.MirrorLogin(path.Join(name, project, h.repository)) }
	return cmp.Or(entryFor(host.Host), entryFor(registries.Canonical(host.Host)))
}

// authorizer authenticates the requests to host, and their redirects. A redirect selects no other entry of the
// node, or a tenant's registry could use that login for any path.
func (h *pullHosts) authorizer(host docker.RegistryHost) docker.Authorizer {
	credentials := func(challenger string) (username, password string, _ error) {
		login := h.auth
		if registries.IsMirror(challenger, h.registry) {
			login = h.login(host)
		}
		return login.Username, login.Password, nil
	}
	return docker.NewDockerAuthorizer(docker.WithAuthClient(host.Client), docker.WithAuthHeader(host.Header), docker.WithAuthCreds(credentials))
}

// explain classifies a pull's error, and adds the hosts' problems. containerd reports only one host's error, so a
// mirror's response can hide the registry's.
func (h *pullHosts) explain(err error) error {
	err = pullError(err)
	if n := len(h.observed); n > 1 {
		err = h.withOriginResult(err, h.observed[:n-1], h.observed[n-1])
	}
	for _, problem := range h.problems() {
		err = fmt.Errorf("%w; %s", err, problem)
	}
	for _, host := range h.observed {
		if registries.IsMirror(host.name, h.registry) && host.denied() {
			return pod.MirrorDeniedError{Err: err}
		}
	}
	return err
}

// withOriginResult corrects a pull's error with the result of origin, the host that is tried last.
func (h *pullHosts) withOriginResult(err error, mirrors []*observedHost, origin *observedHost) error {
	if errors.Is(err, container.ErrDenied) && origin.notFound() {
		return fmt.Errorf("%s: %w", origin.name, container.ErrNotFound)
	}
	outage := origin.outage()
	if outage == nil {
		return err
	}
	for _, mirror := range mirrors {
		if mirror.notFound() {
			err = fmt.Errorf("%w; mirror %s does not have the image: check the image's name, and the mirror's URL and override_path in %s", err, mirror.name, h.settings.File)
		}
	}
	return fmt.Errorf("%w; %w", err, outage)
}

// problems describes what an administrator can correct.
func (h *pullHosts) problems() (all []string) {
	if h.settings.Ignored != nil {
		all = append(all, h.settings.Ignored.Error()+": correct the file")
	}
	for _, host := range h.observed {
		if problem := h.problemOf(host); problem != "" {
			all = append(all, problem)
		}
	}
	return all
}

func (h *pullHosts) problemOf(host *observedHost) string {
	status, err := host.lastResult()
	isMirror := registries.IsMirror(host.name, h.registry)
	subject, setting, file := "registry "+host.name, "set server to", h.settings.File
	if isMirror {
		subject, setting = "mirror "+host.name, "change its URL to"
	} else if filepath.Base(filepath.Dir(file)) == "_default" { // which applies to other registries too
		file = filepath.Join(h.certsDir, h.registry, "hosts.toml")
	}
	var notTLS tls.RecordHeaderError
	denied := host.denied()
	switch {
	case errors.As(err, &notTLS) && string(notTLS.RecordHeader[:]) == "HTTP/":
		return fmt.Sprintf(`%s uses plain HTTP: to allow that, %s "http://%s" in %s`, subject, setting, host.name, file)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Sprintf(`%s has a certificate from an unknown CA: its ca setting in %s is missing or names another CA: set ca to the certificate file of the CA that signed it`, subject, file)
	case host.plainHTTP && status == http.StatusBadRequest:
		return fmt.Sprintf(`%s responded to plain HTTP with 400 Bad Request: if it uses TLS, %s "https://%s" in %s`, subject, setting, host.name, file)
	case !isMirror:
		return ""
	case err != nil:
		return fmt.Sprintf("%s failed: %v: repair it, or remove it from %s", subject, err, file)
	case denied && host.login == container.Auth{}:
		return fmt.Sprintf("%s requires a login: add an entry for %q to the node's registryAuth file", subject, host.name)
	case denied && h.loginByHost:
		return subject + " refused its login: correct its entry in the node's registryAuth file"
	case denied:
		return fmt.Sprintf("%s refused the credentials for %s: give them access to the mirror, or give the mirror its own entry in the node's registryAuth file", subject, h.registry)
	case status >= http.StatusBadRequest && status != http.StatusNotFound: // a mirror need not have every image
		return fmt.Sprintf("%s responded with %d %s: repair it, or remove it from %s", subject, status, http.StatusText(status), file)
	}
	return ""
}

// observedHost is a transport that remembers the result of its latest request.
type observedHost struct {
	name      string
	plainHTTP bool
	login     container.Auth
	next      http.RoundTripper

	mu     sync.Mutex
	status int
	err    error
}

// RoundTrip implements [http.RoundTripper].
func (o *observedHost) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := o.next.RoundTrip(r)
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case err == nil:
		o.status, o.err = response.StatusCode, nil
	case r.Context().Err() == nil: // a cancelled request is not the host's failure
		o.status, o.err = 0, err
	}
	return response, err
}

// outage returns an error if the latest request failed for a reason that can pass.
func (o *observedHost) outage() error {
	status, err := o.lastResult()
	if status == http.StatusTooManyRequests || status >= http.StatusInternalServerError {
		err = errors.New(http.StatusText(status))
	}
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w: %w", o.name, container.ErrUnreachable, err)
}

func (o *observedHost) denied() bool {
	status, _ := o.lastResult()
	return status == http.StatusUnauthorized || status == http.StatusForbidden
}

func (o *observedHost) notFound() bool {
	status, _ := o.lastResult()
	return status == http.StatusNotFound
}

func (o *observedHost) lastResult() (status int, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.status, o.err
}
