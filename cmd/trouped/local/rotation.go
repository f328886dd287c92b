package local

import (
	"context"
	"errors"

	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// store has this node's certificate and the CAs; nil on a single node without the TLS API.
func (p *process) store() *pki.Store {
	switch {
	case p.alone != nil:
		return p.alone.store
	case p.cluster != nil:
		return p.cluster.store
	}
	return nil
}

// signer returns what issues certificates; nil on a node without the CA's key.
func (p *process) signer() func() *pki.Authority {
	store := p.store()
	if store == nil || store.Authority() == nil {
		return nil
	}
	return func() *pki.Authority { return store.LatestAuthority(p.hub().Snapshot()) }
}

// ca is the CA bundle of pods, in PEM; nil if there is no CA.
func (p *process) ca() []byte {
	if p.store() == nil {
		return nil
	}
	return p.store().Latest(p.hub().Snapshot()).PodBundle()
}

// followCredentials applies CA rotations and revocations to this node until ctx ends.
func (p *process) followCredentials(ctx context.Context) {
	f := join.Follower{Hub: p.hub(), OldTokens: p.oldTokens, Adopted: p.adopted}
	switch {
	case p.alone != nil:
		f.Renewer, f.Server = p.alone.renewer, p.alone.service
	case p.cluster != nil:
		f.Renewer, f.Server = p.cluster.renewer(), p.cluster.service
	default:
		return
	}
	go f.Run(ctx)
	if f.Server == nil {
		return
	}
	go f.Server.WatchRevocations(ctx, func() {
		p.requests.Disconnect(func(c *listener.Client) bool {
			who, _ := p.store().Who(*c.TLS) // a stream outlives the expiry of its certificate
			return who.User != "" && errors.Is(f.Server.CheckCredential(c.TLS.PeerCertificates[0]), join.ErrRevoked)
		})
	})
}

func (p *process) oldTokens() int {
	if volumes := p.volumes.Load(); volumes != nil {
		return volumes.OldTokens()
	}
	return 0 // the node replaces all tokens when it starts
}

// adopted runs after the CA state has changed. It replaces the service account keys. If the
// change retired a CA, it also disconnects that CA's clients.
func (p *process) adopted(before *pki.CAState) {
	if p.tokens != nil {
		if err := setTokenKeys(p.tokens, p.store().Authority()); err != nil {
			p.fall("token issuer", err)
		}
	}
	old := before.Previous
	if old == nil || old.ID() == p.store().State().Previous.ID() {
		return
	}
	p.requests.Disconnect(func(c *listener.Client) bool {
		if len(c.TLS.PeerCertificates) > 0 {
			return old.Issued(c.TLS.PeerCertificates[0])
		}
		return old.IssuedToken(c.Token) || c.Token == "" && c.WebSocket
	})
}
