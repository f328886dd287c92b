package local

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/messages"
)

// alone is the API by TLS on a machine that is in no cluster: for its pods, which find
// it by the service kubernetes at an address that no other machine has a way to; for
// clients on the machine; and for others where --advertise says that they reach it.
// The machine has a CA of its own for it.
type alone struct {
	pods  netip.AddrPort
	users []netip.AddrPort
	store *pki.Store
	log   *slog.Logger

	renewer  join.Renewer
	service  *join.Server
	requests *listener.Clients
}

const (
	aloneDir   = "api"            // of the CA and the certificate, in the data directory
	aloneAgain = 10 * time.Second // after somebody else had the port
	maxAlone   = 4000             // connections at once, at each address
)

// openAlone creates the CA, or opens the one that prepareDataDir has verified. A node that
// cannot write its certificates runs without the TLS API, so that its pods keep running.
func (p *process) openAlone() {
	o := p.settings
	l := &alone{pods: p.aloneAt(), log: p.log, requests: &p.requests}
	for _, a := range []netip.Addr{o.Address, netip.AddrFrom4([4]byte{127, 0, 0, 1})} {
		if a.IsValid() {
			l.users = append(l.users, netip.AddrPortFrom(a, uint16(o.Port)))
		}
	}
	if err := l.open(p, filepath.Join(o.DataDir, aloneDir)); err != nil {
		p.log.Warn("the TLS API is unavailable, so pods and kubeconfigs cannot reach the API server", "error", err)
		return
	}
	p.alone = l
}

func (l *alone) open(p *process, dir string) (err error) {
	o := p.settings
	c := pki.Cluster{Name: o.Name, Pods: o.Pods, Services: o.Services.Prefix, Domain: o.ClusterDomain}
	if l.store, err = pki.Open(dir, nil); err != nil {
		return err
	}
	ca, err := l.store.Found(p.sealer, c, c.Name, o.Address)
	if err != nil {
		return err
	}
	l.renewer = join.Renewer{Store: l.store, API: p.apiAddress, Address: o.Address, Log: l.log}
	if l.store.Cluster() != c || o.Address.IsValid() && l.store.Certificate().VerifyHostname(o.Address.String()) != nil {
		return l.store.Recertify(ca, c, c.Name, o.Address)
	}
	return nil
}

// aloneAt is where a machine in no cluster serves the API to its pods: at the
// address that it has among the services, where DNS is, too. It is not valid in a
// cluster, whose servers are found at their own addresses.
func (p *process) aloneAt() netip.AddrPort {
	if p.settings.Cluster != "" {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(p.settings.Services.DNS(), uint16(p.settings.Port))
}

// apiAddress is that of the service by which pods find the API; not valid if there
// is none.
func (p *process) apiAddress() netip.Addr {
	r, ok := p.hub().Get(api.APIService)
	if !ok {
		return netip.Addr{}
	}
	o, err := r.Object()
	if err != nil {
		return netip.Addr{}
	}
	at, _ := netip.ParseAddr(o.(*corev1.Service).Spec.ClusterIP) // a headless one of somebody's has none
	return at
}

// identify is who stands behind a request: whoever shows no certificate is nobody, or
// who his token says.
func (l *alone) identify(s *tls.ConnectionState) (user.Info, error) {
	who, err := l.store.Who(*s)
	if errors.Is(err, pki.ErrNoCertificate) {
		err = nil
	} else if err == nil && !who.IsMachine() {
		err = l.service.CheckCredential(s.PeerCertificates[0])
	}
	return rights.UserInfo(who), err
}

// run serves until ctx ends.
func (l *alone) run(ctx context.Context, server func() *http.Server) {
	go l.renewer.Run(ctx)
	for _, at := range append([]netip.AddrPort{l.pods}, l.users...) {
		go l.keep(ctx, at, server)
	}
}

// keep serves at one address. Another program may have the port: the machine's pods
// run without the API as well.
func (l *alone) keep(ctx context.Context, at netip.AddrPort, server func() *http.Server) {
	for said := ""; ctx.Err() == nil; {
		err := l.serve(ctx, at, server())
		if err != nil && err.Error() != said {
			said = err.Error()
			l.log.Warn("cannot serve the API on a TLS address", "address", at, "for_pods", at == l.pods, "error", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(aloneAgain):
		}
	}
}

func (l *alone) serve(ctx context.Context, at netip.AddrPort, server *http.Server) error {
	e, err := listener.Listen(listener.Config{Listen: at.String(), Early: true, Store: l.store, Limit: maxAlone, Clients: l.requests, Log: l.log})
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = e.Close() })()
	return errors.Join(e.Serve(server), e.Close())
}

// certifier is the part of the service Cluster that a single node has: credentials and the CA.
type certifier struct {
	messages.UnimplementedClusterServer
	join *join.Server
	at   []string
}

func (l *alone) certifier() certifier {
	c := certifier{join: l.service}
	for _, at := range l.users {
		c.at = append(c.at, at.String())
	}
	return c
}

// CreateCredential implements [messages.ClusterServer].
func (c certifier) CreateCredential(ctx context.Context, m *messages.CreateCredential) (*messages.CredentialCreated, error) {
	made, err := c.join.CreateCredential(ctx, m)
	if err == nil {
		made.Servers = c.at
	}
	return made, err
}

// ListCredentials implements [messages.ClusterServer].
func (c certifier) ListCredentials(ctx context.Context, m *messages.ListCredentials) (*messages.CredentialList, error) {
	return c.join.ListCredentials(ctx, m)
}

// RevokeCredentials implements [messages.ClusterServer].
func (c certifier) RevokeCredentials(ctx context.Context, m *messages.RevokeCredentials) (*messages.CredentialList, error) {
	return c.join.RevokeCredentials(ctx, m)
}

// GetCAStatus implements [messages.ClusterServer].
func (c certifier) GetCAStatus(ctx context.Context, m *messages.GetCAStatus) (*messages.CAStatus, error) {
	return c.join.GetCAStatus(ctx, m)
}

// RotateCA implements [messages.ClusterServer].
func (c certifier) RotateCA(ctx context.Context, m *messages.RotateCA) (*messages.CAStatus, error) {
	return c.join.RotateCA(ctx, m)
}

// FinishCARotation implements [messages.ClusterServer].
func (c certifier) FinishCARotation(ctx context.Context, m *messages.FinishCARotation) (*messages.CAStatus, error) {
	return c.join.FinishCARotation(ctx, m)
}
