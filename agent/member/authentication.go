package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"google.golang.org/grpc/codes"
	grpccredentials "google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// authenticate returns the identity of a connection's certificate. It fails for a removed node.
func (c *Cluster) authenticate(s tls.ConnectionState) (pki.Identity, error) {
	who, err := c.store.Who(s)
	if err != nil {
		return who, err
	}
	return who, c.checkMember(who)
}

// authenticateLink is authenticate for a connection that carries actor messages. Its handshake has checked the
// certificate's dates, so the link lasts until the peer is removed or its CA is retired.
func (c *Cluster) authenticateLink(s tls.ConnectionState) (pki.Identity, error) {
	who, err := c.store.WhoRenews(s)
	if err != nil {
		return who, err
	}
	return who, c.checkMember(who)
}

// checkMember fails for a removed node.
func (c *Cluster) checkMember(who pki.Identity) error {
	switch {
	case who.Server: // a server without a Node in this replica may be new
		return c.removedServers.Refuse(who)
	case who.IsMachine():
		return rights.Known(c.Hub(), who) // fails unless the node's Node object has this machine ID
	}
	return nil
}

// authorizeRaftPeer refuses a removed server, but only after it has left Raft's configuration:
// that change may need its vote.
func (c *Cluster) authorizeRaftPeer(who pki.Identity) error {
	refusal := c.removedServers.Refuse(who)
	if refusal == nil || c.raft == nil {
		return refusal
	}
	raftID := c.removedServers.Journal(who.Machine)
	if slices.ContainsFunc(c.raft.Servers(), func(s raftlog.Server) bool { return s.ID == raftID }) {
		return nil
	}
	return refusal
}

// identify returns the API user of a TLS connection.
func (c *Cluster) identify(s *tls.ConnectionState) (user.Info, error) {
	who, err := c.authenticate(*s)
	// A rejected node is anonymous: it can still renew its certificate, and the services for nodes report the cause.
	rejectedNode := err != nil && who.IsMachine()
	if errors.Is(err, pki.ErrNoCertificate) || rejectedNode {
		return &user.DefaultInfo{Name: user.Anonymous, Groups: []string{user.AllUnauthenticated}}, nil
	}
	if err != nil {
		return nil, err
	}
	if who.Server { // a server relays requests that it has authorized, and has the CA's key
		return &user.DefaultInfo{Name: rights.UserInfo(who).GetName(), Groups: []string{user.NodesGroup, user.SystemPrivilegedGroup}}, nil
	}
	if !who.IsMachine() {
		if c.joinServer == nil { // only servers know which certificates are revoked
			return nil, errors.New("a worker node does not authenticate users: send the request to a server")
		}
		if err := c.joinServer.CheckCredential(s.PeerCertificates[0]); err != nil {
			return nil, err
		}
	}
	return rights.UserInfo(who), nil
}

// mayGet lets the clients of a worker's unix socket read what the node itself can.
func (c *Cluster) mayGet(who user.Info, key api.Key) bool {
	own := c.store.Identity()
	nodeUser := rights.UserInfo(own)
	return who.GetName() == nodeUser.GetName() && who.GetUID() == nodeUser.GetUID() && // a user's certificate could have the same name
		rights.Read(c.Hub(), own, key) == nil
}

// caller returns the node that has sent a gRPC call.
func (c *Cluster) caller(ctx context.Context) (string, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return "", errors.New("the call has no peer")
	}
	info, ok := p.AuthInfo.(grpccredentials.TLSInfo)
	if !ok {
		return "", errors.New("the call does not use TLS")
	}
	who, err := c.authenticate(info.State)
	if errors.Is(err, rights.ErrRemoved) { // or the replica does not show the node's join yet
		if err := c.agent.Verify(ctx); err != nil {
			return "", status.Errorf(codes.Unavailable, "cannot verify that node %s is a member: %v", who.Node, err)
		}
		// Decide by the committed state, which the replica now shows, and not by the local list of removed servers.
		err = rights.Known(c.Hub(), who)
		if errors.Is(err, rights.ErrRemoved) {
			return "", fmt.Errorf("%w: %w", feed.ErrRemoved, err)
		}
	}
	return who.Node, err
}

// Sender returns the node that has sent a request; "" if it is not a member.
func (c *Cluster) Sender(r *http.Request) string {
	who, err := c.authenticate(*r.TLS)
	if err != nil {
		return ""
	}
	return who.Node
}
