package local

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// known is who stands at the other end of a connection, if it is somebody of this
// cluster who was not removed.
func (c *cluster) known(s tls.ConnectionState) (pki.Identity, error) {
	who, err := c.store.Who(s)
	if err != nil {
		return who, err
	}
	switch {
	case who.Server: // one that is not known here may be new
		err = c.removedServers.Refuse(who)
	case who.IsMachine():
		err = rights.Known(c.process.hub(), who)
	}
	return who, err
}

// peer says why a server has no business with the journal. Its servers have
// until they are taken out: the others could not agree on that without them.
func (c *cluster) peer(who pki.Identity) error {
	why := c.removedServers.Refuse(who)
	if why == nil || c.raft == nil {
		return why
	}
	own := c.removedServers.Journal(who.Machine)
	if slices.ContainsFunc(c.raft.Servers(), func(s raftlog.Server) bool { return s.ID == own }) {
		return nil
	}
	return why
}

// identify is who stands behind a request.
func (c *cluster) identify(s *tls.ConnectionState) (user.Info, error) {
	who, err := c.known(*s)
	if errors.Is(err, pki.ErrNoCertificate) || err != nil && who.IsMachine() { // it may renew an old one, and the services that are machines' say what is wrong
		return &user.DefaultInfo{Name: user.Anonymous, Groups: []string{user.AllUnauthenticated}}, nil
	}
	if err != nil {
		return nil, err
	}
	if who.Server { // it passes on what it has judged itself, and could certify anybody
		return &user.DefaultInfo{Name: rights.UserInfo(who).GetName(), Groups: []string{user.NodesGroup, user.SystemPrivilegedGroup}}, nil
	}
	if !who.IsMachine() {
		if c.service == nil { // only servers know which certificates are revoked
			return nil, errors.New("a worker node does not authenticate users: send the request to a server")
		}
		if err := c.service.CheckCredential(s.PeerCertificates[0]); err != nil {
			return nil, err
		}
	}
	return rights.UserInfo(who), nil
}

// mayGet lets this machine's socket read what the machine itself may.
func (c *cluster) mayGet(who user.Info, key api.Key) bool {
	own := c.store.Identity()
	is := rights.UserInfo(own)
	return who.GetName() == is.GetName() && who.GetUID() == is.GetUID() && // a certificate that somebody requested may have the name
		rights.Read(c.process.hub(), own, key) == nil
}

// caller is the machine that a call by gRPC comes from.
func (c *cluster) caller(ctx context.Context) (string, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return "", errors.New("the call has no peer")
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return "", errors.New("the call does not use TLS")
	}
	who, err := c.known(info.State)
	if errors.Is(err, rights.ErrRemoved) { // or this replica does not show yet that it joined
		if err := c.process.agent.Verify(ctx); err != nil {
			return "", status.Errorf(codes.Unavailable, "cannot verify that node %s is a member: %v", who.Node, err)
		}
		if err = rights.Known(c.process.hub(), who); errors.Is(err, rights.ErrRemoved) { // by committed state, not by servers.json
			return "", fmt.Errorf("%w: %w", feed.ErrRemoved, err)
		}
	}
	return who.Node, err
}
