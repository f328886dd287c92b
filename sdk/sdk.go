// Package sdk is the Go client for Troupe. It calls an agent over gRPC and uses the
// standard Kubernetes types from k8s.io/api.
//
// # Connecting
//
// On a node, [Dial] connects to the agent's unix socket. From another host, read a
// kubeconfig with [ReadCredential] and pass the result to [DialCluster].
// In a pod, use [InClusterCredential] instead. [DialTransport] covers other credentials.
//
// # Working with objects
//
// [For] returns a typed client for one kind:
//
//	client, err := sdk.Dial("/run/troupe/troupe.sock")
//	if err != nil {
//		return err
//	}
//	defer client.Close()
//	pods := sdk.For[*corev1.Pod](client).Namespace("default")
//	pod, err := pods.Get(ctx, "web", metav1.GetOptions{})
//
// The agent handles these calls like requests to its Kubernetes REST API. Defaults,
// validation, admission, subresources and options are the same.
//
// # Errors and warnings
//
// A request that the API rejects returns an [*Error]. Use [errors.Is] to compare it
// with [ErrNotFound], [ErrConflict], [ErrInvalid] and the other errors of this package.
// API warnings are logged, unless the context has a handler from [WithWarnings].
//
// # Retries
//
// Every write of an object carries an idempotency key. If the connection is lost before
// the response arrives, the client repeats the write with the same key, and the cluster
// applies it only once. If there is still no result after one minute, or when the
// context ends, the call returns [ErrOutcomeUnknown]. Use [WithID] to choose the key
// yourself.
//
// # Writing a controller
//
// A [Cache] is the counterpart of a client-go informer. It keeps a local copy of the
// selected objects, reports each change once, and resumes after the agent restarts. The
// repository has a complete controller in examples/controller. A custom scheduler
// assigns pods to nodes with [Client.Bind].
//
// # Pods and volumes
//
// [Objects.WaitCondition] waits for an object, [Client.Logs] reads a container's log, and
// [Client.Exec] runs a command. [Client.BackUpVolume], [Client.RestoreVolume] and
// [Client.MoveVolume] manage the data of a PersistentVolumeClaim.
//
// # Managing nodes and the cluster
//
// The other methods of [Client] cover what the Kubernetes API does not have: cluster
// membership, join tokens, credentials, state snapshots, images, volume backups, change
// history and the agent's actors.
package sdk

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/messages"
)

const (
	partSize         = 256 << 10 // how much of an archive one message carries
	maxResponseBytes = 32 << 20

	minRetryDelay  = 50 * time.Millisecond // doubles with each retry or reconnection
	maxRetryDelay  = time.Second
	connectTimeout = 5 * time.Second // for an agent that does not accept the connection
)

var userAgent = filepath.Base(os.Args[0]) + "/troupe-sdk"

// Client is a connection to one agent. Create it with [Dial] or [DialCluster]. It is
// safe for concurrent use.
type Client struct {
	target   string                                  // the socket path or the server addresses
	dialRaw  func(context.Context) (net.Conn, error) // opens a connection for logs and exec
	conn     *serverPool
	agent    messages.AgentClient
	disks    messages.DisksClient
	usages   messages.UsagesClient
	objects  messages.ObjectsClient
	upgrades messages.UpgradesClient

	transport Transport // the credentials for logs and exec
}

// Dial returns a client for the agent that listens on the given unix socket, usually
// /run/troupe/troupe.sock. The client connects on the first call and reconnects
// automatically. The name of the running program is the default field manager of its
// writes.
func Dial(socket string) (*Client, error) {
	return dial(socket, func(ctx context.Context) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", socket)
	}, insecure.NewCredentials())
}

// dial returns a client for a single endpoint.
func dial(target string, server dialFunc, creds credentials.TransportCredentials, options ...grpc.DialOption) (*Client, error) {
	return dialServers(target, []dialFunc{server}, creds, options...)
}

// dialServers returns a client that fails over between servers.
func dialServers(target string, servers []dialFunc, creds credentials.TransportCredentials, options ...grpc.DialOption) (*Client, error) {
	if remote := creds.Info().SecurityProtocol == "tls"; remote {
		options = append(options, keepaliveFor(len(servers)))
	}
	reconnectBackoff := backoff.Config{BaseDelay: minRetryDelay, Multiplier: 2, Jitter: 0.2, MaxDelay: maxRetryDelay}
	conn, err := newServerPool(servers, append([]grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnectBackoff, MinConnectTimeout: connectTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)),
		grpc.WithUserAgent(userAgent),
	}, options...))
	if err != nil {
		return nil, fmt.Errorf("agent at %q: %w", target, err)
	}
	c := &Client{target: target, dialRaw: conn.dial}
	c.conn = conn
	c.agent = messages.NewAgentClient(conn)
	c.objects = messages.NewObjectsClient(conn)
	c.usages = messages.NewUsagesClient(conn)
	c.disks = messages.NewDisksClient(conn)
	c.upgrades = messages.NewUpgradesClient(conn)
	return c, nil
}

// On returns a client whose node-level calls, such as [Client.Images], [Client.Actors]
// and [Client.Disks], are forwarded to the agent of the named node. Cluster-level calls
// are not affected. The returned client shares the connection of c, so closing either
// one closes both.
func (c *Client) On(node string) *Client {
	on := *c
	routed := nodeRoutedConn{c.conn, node}
	on.agent = messages.NewAgentClient(routed)
	on.usages = messages.NewUsagesClient(routed)
	on.disks = messages.NewDisksClient(routed)
	on.upgrades = messages.NewUpgradesClient(routed)
	return &on
}

// nodeRoutedConn adds the target node to the metadata of each call.
type nodeRoutedConn struct {
	grpc.ClientConnInterface
	node string
}

func (t nodeRoutedConn) Invoke(ctx context.Context, method string, args, reply any, o ...grpc.CallOption) error {
	return t.ClientConnInterface.Invoke(metadata.AppendToOutgoingContext(ctx, nodeKey, t.node), method, args, reply, o...)
}

func (t nodeRoutedConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	return t.ClientConnInterface.NewStream(metadata.AppendToOutgoingContext(ctx, nodeKey, t.node), d, method, o...)
}

// nodeKey is the gRPC metadata key for the target node of a call.
const nodeKey = "troupe-node"

// Close closes the connection and ends all calls, watches and caches with [ErrClosed].
func (c *Client) Close() error { return c.conn.Close() }

// Version returns the agent's version information.
func (c *Client) Version(ctx context.Context) (*messages.Version, error) {
	v, err := c.agent.GetVersion(ctx, &messages.GetVersion{})
	return v, c.translateError(ctx, err)
}

// Actors lists the actors in the agent's supervision trees, sorted by path.
func (c *Client) Actors(ctx context.Context) ([]*messages.Actor, error) {
	l, err := c.agent.ListActors(ctx, &messages.ListActors{})
	return l.GetActors(), c.translateError(ctx, err)
}

// FindActors lists the actors that match q, sorted by path.
func (c *Client) FindActors(ctx context.Context, q *messages.ListActors) ([]*messages.Actor, error) {
	l, err := c.agent.ListActors(ctx, q)
	return l.GetActors(), c.translateError(ctx, err)
}

// RestartActor makes the actor at path fail, so that its supervisor restarts it.
func (c *Client) RestartActor(ctx context.Context, path string) error {
	_, err := c.agent.RestartActor(ctx, &messages.RestartActor{Path: path})
	return c.translateError(ctx, err)
}

// UsagePast returns up to one day of resource usage history. It reports on the agent's
// node if podUID is empty, and otherwise on that pod of the node.
func (c *Client) UsagePast(ctx context.Context, podUID string) (*messages.UsagePast, error) {
	u, err := c.usages.GetUsagePast(ctx, &messages.GetUsagePast{PodUid: podUID})
	return u, c.translateError(ctx, err)
}

// SetLogLevel sets the agent's log level to "debug", "info", "warn" or "error". The
// level applies until the agent reloads its configuration. An empty level changes
// nothing.
func (c *Client) SetLogLevel(ctx context.Context, level string) (*messages.LogLevelSet, error) {
	set, err := c.agent.SetLogLevel(ctx, &messages.SetLogLevel{Level: level})
	return set, c.translateError(ctx, err)
}

// Spans returns the recent trace spans that match q. A span is one step in the
// processing of a change.
func (c *Client) Spans(ctx context.Context, q *messages.ListSpans) ([]*messages.Span, error) {
	l, err := c.agent.ListSpans(ctx, q)
	return l.GetSpans(), c.translateError(ctx, err)
}

// Images lists the container images on the agent's node.
func (c *Client) Images(ctx context.Context) ([]*messages.Image, error) {
	l, err := c.agent.ListImages(ctx, &messages.ListImages{})
	return l.GetImages(), c.translateError(ctx, err)
}

// LoadImage imports an image archive into the agent's node and returns the images that
// it contained. The archive is a tar file in "docker save" format or OCI layout. It may
// be compressed with gzip, bzip2, xz or zstd. Images that are loaded on a server become
// available on every node.
func (c *Client) LoadImage(ctx context.Context, archive io.Reader) ([]*messages.Image, error) {
	ctx, cancel := context.WithCancel(ctx) // abort on a read error, so that a partial archive does not look complete
	defer cancel()
	upload, err := c.agent.LoadImage(ctx)
	if err != nil {
		return nil, c.translateError(ctx, err)
	}
	buf := make([]byte, partSize)
	for {
		n, err := archive.Read(buf) // io.ReadFull would hide the io.ErrUnexpectedEOF of a decompressor
		if n > 0 {
			if upload.Send(&messages.ImagePart{Data: buf[:n]}) != nil {
				break // the response carries the server's error
			}
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	l, err := upload.CloseAndRecv()
	return l.GetImages(), c.translateError(ctx, err)
}

// PullImage pulls an image from its registry to the agent's node and returns the image.
// If progress is not nil, it is called periodically during the pull. Concurrent
// requests for the same image share one pull.
func (c *Client) PullImage(ctx context.Context, m *messages.PullImage, progress func(*messages.PullStep)) (*messages.Image, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	steps, err := c.agent.PullImage(ctx, m)
	if err != nil {
		return nil, c.translateError(ctx, err)
	}
	for {
		s, err := steps.Recv()
		switch {
		case err != nil:
			return nil, c.translateError(ctx, err)
		case s.Image != nil:
			return s.Image, nil
		case progress != nil:
			progress(s)
		}
	}
}

// RemoveImage removes an image from the agent's node by name, digest or ID. A server
// removes a pushed or loaded image from every node.
func (c *Client) RemoveImage(ctx context.Context, name string) error {
	_, err := c.agent.RemoveImage(ctx, &messages.RemoveImage{Name: name})
	return c.translateError(ctx, err)
}
