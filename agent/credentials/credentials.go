// Package credentials keeps a node's certificate, CAs and token keys current, and disconnects
// clients whose credentials become invalid.
package credentials

import (
	"context"
	"errors"
	"net/netip"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Credentials are the keys and certificates of a running agent.
type Credentials struct {
	// Renewer has the node's certificate store, which is nil on a single node without the TLS API.
	join.Renewer
	// Tokens signs service account tokens; nil on a node without the CA's key.
	Tokens *tokens.Issuer

	agent     *agent.Agent
	clients   *listener.Clients
	oldTokens atomic.Pointer[func() int] // set by TrackOldTokens
}

// Open returns the credentials in renewer's certificate store, with a token issuer if this node has the
// CA's key. clients are the connections on the node's TLS ports.
func Open(a *agent.Agent, renewer join.Renewer, clients *listener.Clients) (*Credentials, error) {
	c := &Credentials{Renewer: renewer, agent: a, clients: clients}
	c.API, c.Log = c.apiAddress, a.Log
	if c.Signer() == nil {
		return c, nil
	}
	key, err := c.Store.Authority().TokenKey()
	if err != nil {
		return nil, err
	}
	if c.Tokens, err = tokens.New(key, a.Domain); err != nil {
		return nil, err
	}
	return c, setTokenKeys(c.Tokens, c.Store.Authority())
}

// apiAddress returns the cluster IP of the Service "kubernetes"; it is invalid if there is none.
func (c *Credentials) apiAddress() netip.Addr {
	service := journal.LookupOrSkip[*corev1.Service](c.agent.Replica(), api.APIService)
	if service == nil {
		return netip.Addr{}
	}
	at, _ := netip.ParseAddr(service.Spec.ClusterIP) // a headless Service has none
	return at
}

// Signer returns a function for the CA that issues certificates; nil on a node without the CA's key.
func (c *Credentials) Signer() func() *pki.Authority {
	store := c.Store
	if store == nil || store.Authority() == nil {
		return nil
	}
	return func() *pki.Authority { return store.LatestAuthority(c.agent.Replica().Snapshot()) }
}

// SaveNetwork stores the cluster's network options beside the node's certificate.
func (c *Credentials) SaveNetwork(o clusternet.Options) error {
	if c.Store == nil {
		return errors.New("the node's certificates could not be written: see the agent's log")
	}
	return c.Store.SetNetwork(o)
}

// CABundle returns the CAs that pods trust, in PEM; nil if there is no CA.
func (c *Credentials) CABundle() []byte {
	if c.Store == nil {
		return nil
	}
	return c.Store.Latest(c.agent.Replica().Snapshot()).PodBundle()
}

// JoinServer completes config with the agent's replica. It puts the API's floating address, if
// there is one, before the other addresses for a kubeconfig.
func JoinServer(a *agent.Agent, config join.Config) *join.Server {
	config.Hub = a.Replica()
	config.Commit = a.Asker().Commit
	config.Verify = a.Verify
	config.Local = pki.Identity{User: "root", Groups: []string{pki.MastersGroup}}
	config.Log = a.Log
	if servers := config.ClientServers; servers != nil {
		config.ClientServers = func() []netip.AddrPort {
			if at := floating.Read(a.Replica()).APIEndpoint(); at.IsValid() {
				return append([]netip.AddrPort{at}, servers()...)
			}
			return servers()
		}
	}
	return join.NewServer(config)
}

// Services returns the loops for renewal, CA rotation and revocation. issuer is nil on a worker node.
func (c *Credentials) Services(issuer *join.Server) []lifecycle.Service {
	if c.Store == nil {
		return nil
	}
	rotation := join.Follower{Hub: c.agent.Replica(), Renewer: c.Renewer, Server: issuer, OldTokens: c.countOldTokens, Adopted: c.onCAChange}
	all := []lifecycle.Service{
		{Name: "certificate-renewal", Purpose: "renews this node's certificate", Run: lifecycle.Loop(c.Run)},
		{Name: "ca-rotation", Purpose: "applies CA rotations to this node", Run: lifecycle.Loop(rotation.Run)},
	}
	if issuer == nil {
		return all
	}
	isRevoked := func(client *listener.Client) bool {
		who, _ := c.Store.Who(*client.TLS) // ignores ErrExpired: a stream outlives the expiry of its certificate
		return who.User != "" && errors.Is(issuer.CheckCredential(client.TLS.PeerCertificates[0]), join.ErrRevoked)
	}
	watch := func(ctx context.Context) {
		issuer.WatchRevocations(ctx, func() { c.clients.Disconnect(isRevoked) })
	}
	return append(all, lifecycle.Service{Name: "revocation", Purpose: "disconnects clients whose credential was revoked", Run: lifecycle.Loop(watch)})
}

// TrackOldTokens supplies the number of pods' tokens that a CA rotation has yet to replace.
func (c *Credentials) TrackOldTokens(count func() int) { c.oldTokens.Store(&count) }

func (c *Credentials) countOldTokens() int {
	if count := c.oldTokens.Load(); count != nil {
		return (*count)()
	}
	return 0 // the node replaces all tokens when it starts
}

// onCAChange runs after the CA state has changed. It replaces the service account keys. If the
// change retired a CA, it also disconnects that CA's clients.
func (c *Credentials) onCAChange(before *pki.CAState) {
	if c.Tokens != nil {
		if err := setTokenKeys(c.Tokens, c.Store.Authority()); err != nil {
			c.agent.Fell("token issuer", err)
		}
	}
	old := before.Previous
	if old == nil || old.ID() == c.Store.State().Previous.ID() {
		return // no CA was retired
	}
	c.clients.Disconnect(func(client *listener.Client) bool {
		if len(client.TLS.PeerCertificates) > 0 {
			return old.Issued(client.TLS.PeerCertificates[0])
		}
		// client.Token is from the Authorization header. A WebSocket client can send its token in the subprotocol
		// header instead. Its issuer is then unknown here, so the client must reconnect.
		webSocketWithoutToken := client.Token == "" && client.WebSocket
		return old.IssuedToken(client.Token) || webSocketWithoutToken
	})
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
