package sdk

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/messages"
)

// ServersExtension is the name of the kubeconfig cluster extension that lists the
// addresses of all servers, as a JSON array of HOST:PORT strings. Troupe's clients use
// it to fail over when a server is unreachable. Other clients use only the first
// server.
//
// Java clients reject a file with such an array, so "troupe kubeconfig" writes the list
// as the field "servers" of the extension "troupe.sh/cluster". [ReadCredential] reads both.
const ServersExtension = "troupe.sh/servers"

// Credential holds what a client needs to connect to a cluster over TLS. Create it with
// [ReadCredential] or [InClusterCredential].
type Credential struct {
	Servers []string    // HOST:PORT addresses, tried in order
	TLS     *tls.Config // the cluster CA and the client certificate

	Token     string // a bearer token, in place of a client certificate
	TokenFile string // overrides Token; it is read for each call, so the token can rotate
	Namespace string // of the kubeconfig's context or of the pod; calls do not apply it by themselves

	Impersonate http.Header // from the kubeconfig's "as" fields; see [Transport.Impersonate]
}

// Dial opens a TCP connection to the first reachable server. It does not perform the
// TLS handshake. Most programs use [DialCluster] instead.
func (c *Credential) Dial(ctx context.Context) (net.Conn, error) {
	dialers := c.dialers()
	if len(dialers) == 0 {
		return nil, errors.New("the credential has no server address")
	}
	conn, err := firstSuccess(ctx, len(dialers),
		func(ctx context.Context, i int) (net.Conn, error) { return dialers[i](ctx) },
		func(late net.Conn) { late.Close() })
	if err != nil {
		return nil, fmt.Errorf("no server of the cluster is reachable: %w", err)
	}
	return conn, nil
}

func (c *Credential) dialers() (dialers []dialFunc) {
	for _, address := range c.Servers {
		dialers = append(dialers, func(ctx context.Context) (net.Conn, error) {
			d := net.Dialer{Timeout: connectTimeout}
			return d.DialContext(ctx, "tcp", address)
		})
	}
	return dialers
}

// DialCluster returns a client for a cluster. The client uses one server at a time and
// fails over to another when that server stops responding or has no leader.
func DialCluster(c *Credential) (*Client, error) {
	t := Transport{Address: strings.Join(c.Servers, ", "), TLS: cmp.Or(c.TLS, &tls.Config{}), Authorization: c.authorization, Impersonate: c.Impersonate}
	return t.client(c.dialers()...)
}

// Members lists the nodes of the cluster and identifies the leader.
func (c *Client) Members(ctx context.Context) (*messages.MemberList, error) {
	l, err := messages.NewMembersClient(c.conn).ListMembers(ctx, &messages.ListMembers{})
	return l, c.translateError(ctx, err)
}

// Mesh returns the phase of the WireGuard mesh. With paths, it also queries every node for its paths.
func (c *Client) Mesh(ctx context.Context, paths bool) (*messages.MeshStatus, error) {
	s, err := messages.NewMeshClient(c.conn).GetMesh(ctx, &messages.GetMesh{Paths: paths})
	return s, c.translateError(ctx, err)
}

// SetMesh starts to turn the WireGuard mesh on or off. [Client.Mesh] shows the progress.
func (c *Client) SetMesh(ctx context.Context, enabled bool) (*messages.MeshStatus, error) {
	s, err := messages.NewMeshClient(c.conn).SetMesh(ctx, &messages.SetMesh{Enabled: enabled})
	return s, c.translateError(ctx, err)
}

// Leave drains a node and removes it from the cluster. It calls progress, which must
// not be nil, at each stage, and returns when the node has left. Unless force is set,
// Leave fails if the node has pods that no controller would replace. If ctx ends first,
// the node stays in the cluster, cordoned.
func (c *Client) Leave(ctx context.Context, node string, force bool, progress func(*messages.Leaving)) error {
	ctx, cancel := context.WithCancel(ctx) // closes the stream on an early return
	defer cancel()
	err := c.conn.withLeaderWait(ctx, func() error {
		steps, err := messages.NewClusterClient(c.conn).Leave(ctx, &messages.Leave{Node: node, Force: force})
		for err == nil {
			var step *messages.Leaving
			if step, err = steps.Recv(); err == nil {
				progress(step)
				if step.GetStage() == messages.Leaving_STAGE_LEFT {
					return nil
				}
			}
		}
		return err
	})
	return c.translateError(ctx, err)
}

// CreateToken creates a join token for one node. The role is "server", "witness" or "node". The
// token expires after ttl, or after one hour if ttl is 0. The token's secret cannot be
// retrieved again.
func (c *Client) CreateToken(ctx context.Context, role string, ttl time.Duration) (*messages.TokenCreated, error) {
	m := &messages.CreateToken{Role: role}
	if ttl != 0 {
		m.Ttl = durationpb.New(ttl)
	}
	t, err := messages.NewClusterClient(c.conn).CreateToken(ctx, m)
	return t, c.translateError(ctx, err)
}

// Tokens lists the join tokens that are still valid, without their secrets.
func (c *Client) Tokens(ctx context.Context) ([]*messages.TokenState, error) {
	l, err := messages.NewClusterClient(c.conn).ListTokens(ctx, &messages.ListTokens{})
	return l.GetTokens(), c.translateError(ctx, err)
}

// CreateCredential issues a client certificate for user, as a member of groups. The
// request is a DER-encoded PKCS #10 certificate signing request for an ECDSA P-256 key
// or an RSA key of 2048 to 4096 bits; an older server refuses RSA as a bad request.
// The certificate expires after ttl, or after one day if ttl is 0.
func (c *Client) CreateCredential(ctx context.Context, user string, groups []string, ttl time.Duration, request []byte) (*messages.CredentialCreated, error) {
	m := &messages.CreateCredential{User: user, Groups: groups, CertificateRequest: request}
	if ttl != 0 {
		m.Ttl = durationpb.New(ttl)
	}
	r, err := messages.NewClusterClient(c.conn).CreateCredential(ctx, m)
	return r, c.translateError(ctx, err)
}

// SaveSnapshot writes a snapshot of the entire cluster state to w. It also works on a
// single-node cluster. Secrets in the snapshot are encrypted, so restoring it requires
// the encryption keys (the file seal.key) as well.
func (c *Client) SaveSnapshot(ctx context.Context, w io.Writer) error {
	ctx, cancel := context.WithCancel(ctx) // closes the stream on an early return
	defer cancel()
	var parts grpc.ServerStreamingClient[messages.SnapshotPart]
	var part *messages.SnapshotPart
	err := c.conn.withLeaderWait(ctx, func() (err error) {
		if parts, err = messages.NewMembersClient(c.conn).SaveSnapshot(ctx, &messages.SaveSnapshot{}); err == nil {
			part, err = parts.Recv()
		}
		return err
	})
	for ; err == nil; part, err = parts.Recv() {
		if _, err := w.Write(part.GetData()); err != nil {
			return err
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return c.translateError(ctx, err)
}

// RestoreSnapshot replaces the entire cluster state with a snapshot written by
// [Client.SaveSnapshot]. The client must be connected to the leader, and the leader
// must have the encryption keys of the server that saved the snapshot.
func (c *Client) RestoreSnapshot(ctx context.Context, r io.Reader) (*messages.SnapshotRestored, error) {
	return c.RestoreSealedSnapshot(ctx, r, nil)
}

// RestoreSealedSnapshot is like [Client.RestoreSnapshot], for a server that has
// different encryption keys. Pass the content of the seal.key file of the server that
// saved the snapshot as sealKeys.
func (c *Client) RestoreSealedSnapshot(ctx context.Context, r io.Reader, sealKeys []byte) (*messages.SnapshotRestored, error) {
	ctx, cancel := context.WithCancel(ctx) // closes the stream on an early return
	defer cancel()
	upload, err := messages.NewMembersClient(c.conn).RestoreSnapshot(ctx)
	if err != nil {
		return nil, c.translateError(ctx, err)
	}
	part := make([]byte, partSize)
	for {
		n, err := r.Read(part)
		if n > 0 {
			if err := upload.Send(&messages.SnapshotPart{Data: part[:n], SealKeys: sealKeys}); err != nil {
				break // the response carries the server's error
			}
			sealKeys = nil // only the first part carries the keys
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	done, err := upload.CloseAndRecv()
	return done, c.translateError(ctx, err)
}
