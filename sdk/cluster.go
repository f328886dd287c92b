package sdk

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/durationpb"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/messages"
)

// ServersExtension is the extension of a cluster in a kubeconfig that holds the
// addresses of all of its servers, a JSON list of HOST:PORT. Troupe's own tools
// go on with the next one where one does not answer; others know the first.
const ServersExtension = "troupe.sh/servers"

// Credential leads a user to a cluster: where its servers are, whom of them to
// believe, and what to show them.
type Credential struct {
	Servers []string // HOST:PORT, in the order in which they are tried
	TLS     *tls.Config
}

// ReadCredential reads a kubeconfig with a client certificate, as "troupe
// credential create" writes it; of several contexts it is the current one.
func ReadCredential(file string) (*Credential, error) {
	refused := func(err error) (*Credential, error) {
		return nil, fmt.Errorf("credential %s: %w; run \"troupe credential create\" on a server to create a new one", file, err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("credential: %w", err)
	}
	var all kubeconfig
	if err := yaml.Unmarshal(text, &all); err != nil {
		return refused(err)
	}
	cluster, user, err := all.current()
	if err != nil {
		return refused(err)
	}
	at, err := url.Parse(cluster.Server)
	if err != nil || at.Scheme != "https" {
		return refused(fmt.Errorf("server %q: want https://HOST:PORT", cluster.Server))
	}
	c := &Credential{Servers: []string{at.Host}}
	for _, x := range cluster.Extensions {
		if x.Name != ServersExtension {
			continue
		}
		if err := json.Unmarshal(x.Extension, &c.Servers); err != nil || len(c.Servers) == 0 {
			return refused(fmt.Errorf("extension %s: want a list of HOST:PORT: %v", ServersExtension, err))
		}
	}
	own, err := tls.X509KeyPair(user.Certificate, user.Key)
	if err != nil {
		return refused(err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(cluster.CA) {
		return refused(errors.New("certificate-authority-data is not a certificate"))
	}
	c.TLS = &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: roots, ServerName: cluster.ServerName, Certificates: []tls.Certificate{own},
	}
	return c, nil
}

// kubeconfig is what a Credential needs of one
// (https://kubernetes.io/docs/reference/config-api/kubeconfig.v1/).
type kubeconfig struct {
	Current  string `json:"current-context"`
	Contexts []struct {
		Name    string `json:"name"`
		Context struct {
			Cluster string `json:"cluster"`
			User    string `json:"user"`
		} `json:"context"`
	} `json:"contexts"`
	Clusters []struct {
		Name    string      `json:"name"`
		Cluster kubeCluster `json:"cluster"`
	} `json:"clusters"`
	Users []struct {
		Name string   `json:"name"`
		User kubeUser `json:"user"`
	} `json:"users"`
}

type kubeCluster struct {
	Server     string `json:"server"`
	ServerName string `json:"tls-server-name"`
	CA         []byte `json:"certificate-authority-data"`
	Extensions []struct {
		Name      string          `json:"name"`
		Extension json.RawMessage `json:"extension"`
	} `json:"extensions"`
}

type kubeUser struct {
	Certificate []byte `json:"client-certificate-data"`
	Key         []byte `json:"client-key-data"`
}

// current is what the current context names.
func (k kubeconfig) current() (cluster kubeCluster, user kubeUser, err error) {
	for _, in := range k.Contexts {
		if in.Name != k.Current {
			continue
		}
		found := 0
		for _, c := range k.Clusters {
			if c.Name == in.Context.Cluster {
				cluster = c.Cluster
				found++
			}
		}
		for _, u := range k.Users {
			if u.Name == in.Context.User {
				user = u.User
				found++
			}
		}
		if found != 2 {
			return cluster, user, fmt.Errorf("context %s has no cluster or no user", k.Current)
		}
		return cluster, user, nil
	}
	return cluster, user, errors.New("no current context is set")
}

// Dial connects to the first server that takes the connection.
func (c *Credential) Dial(ctx context.Context) (net.Conn, error) {
	var errs []error
	for _, address := range c.Servers {
		d := net.Dialer{Timeout: callWait}
		conn, err := d.DialContext(ctx, "tcp", address)
		if err == nil {
			return conn, nil
		}
		errs = append(errs, err)
	}
	return nil, fmt.Errorf("no server of the cluster is reachable: %w", errors.Join(errs...))
}

// DialCluster makes a client of a cluster: it talks to one of its servers, and to
// another when that is gone.
func DialCluster(c *Credential) (*Client, error) {
	return dial(strings.Join(c.Servers, ", "), c.Dial, credentials.NewTLS(c.TLS.Clone()))
}

// Members are the cluster's machines, and who leads.
func (c *Client) Members(ctx context.Context) (*messages.MemberList, error) {
	l, err := messages.NewMembersClient(c.conn).ListMembers(ctx, &messages.ListMembers{})
	return l, c.plain(ctx, err)
}

// Leave takes a machine out of the cluster in order, and returns when that is
// done; told hears how far it is. Pods that no controller replaces refuse it,
// without force. When ctx ends before, the machine stays, without new pods.
func (c *Client) Leave(ctx context.Context, node string, force bool, told func(*messages.Leaving)) error {
	steps, err := messages.NewClusterClient(c.conn).Leave(ctx, &messages.Leave{Node: node, Force: force})
	for err == nil {
		var step *messages.Leaving
		if step, err = steps.Recv(); err == nil {
			told(step)
			if step.GetStage() == messages.Leaving_STAGE_LEFT {
				return nil
			}
		}
	}
	return c.plain(ctx, err)
}

// CreateToken makes a token with which one machine can join, within ttl (0: an
// hour). Role is "server" or "node". The token is not shown again.
func (c *Client) CreateToken(ctx context.Context, role string, ttl time.Duration) (*messages.TokenCreated, error) {
	m := &messages.CreateToken{Role: role}
	if ttl != 0 {
		m.Ttl = durationpb.New(ttl)
	}
	t, err := messages.NewClusterClient(c.conn).CreateToken(ctx, m)
	return t, c.plain(ctx, err)
}

// Tokens are those that can still be used, without what is secret of them.
func (c *Client) Tokens(ctx context.Context) ([]*messages.TokenState, error) {
	l, err := messages.NewClusterClient(c.conn).ListTokens(ctx, &messages.ListTokens{})
	return l.GetTokens(), c.plain(ctx, err)
}

// CreateCredential certifies a user whose key is asked for by the request (PKCS
// #10, DER; ECDSA P-256), for ttl (0: a day).
func (c *Client) CreateCredential(ctx context.Context, user string, groups []string, ttl time.Duration, request []byte) (*messages.CredentialCreated, error) {
	m := &messages.CreateCredential{User: user, Groups: groups, CertificateRequest: request}
	if ttl != 0 {
		m.Ttl = durationpb.New(ttl)
	}
	r, err := messages.NewClusterClient(c.conn).CreateCredential(ctx, m)
	return r, c.plain(ctx, err)
}

// SaveSnapshot writes all of the cluster's state, also of a machine that is in none.
// It holds Secrets sealed: whoever restores it needs the keys too.
func (c *Client) SaveSnapshot(ctx context.Context, w io.Writer) error {
	parts, err := messages.NewMembersClient(c.conn).SaveSnapshot(ctx, &messages.SaveSnapshot{})
	for err == nil {
		var part *messages.SnapshotPart
		if part, err = parts.Recv(); err == nil {
			if _, err := w.Write(part.GetData()); err != nil {
				return err
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return c.plain(ctx, err)
}

// RestoreSnapshot replaces all of the cluster's state by what SaveSnapshot wrote.
// The server must be the one that leads, and have the keys of the one that saved it.
func (c *Client) RestoreSnapshot(ctx context.Context, r io.Reader) (*messages.SnapshotRestored, error) {
	return c.RestoreSealedSnapshot(ctx, r, nil)
}

// RestoreSealedSnapshot is RestoreSnapshot on a machine with other keys than those
// that the Secrets were sealed with: sealKeys is the text of the seal.key that has them.
func (c *Client) RestoreSealedSnapshot(ctx context.Context, r io.Reader, sealKeys []byte) (*messages.SnapshotRestored, error) {
	up, err := messages.NewMembersClient(c.conn).RestoreSnapshot(ctx)
	if err != nil {
		return nil, c.plain(ctx, err)
	}
	part := make([]byte, partSize)
	for {
		n, err := r.Read(part)
		if n > 0 {
			if err := up.Send(&messages.SnapshotPart{Data: part[:n], SealKeys: sealKeys}); err != nil {
				break // what the server says of it comes with the answer
			}
			sealKeys = nil
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	done, err := up.CloseAndRecv()
	return done, c.plain(ctx, err)
}
