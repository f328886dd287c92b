package join

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// This file is the joining node's side of the Join RPC, comparable to "kubeadm join".

// Options configure [Join].
type Options struct {
	Store      *pki.Store // this node's key and certificates
	SealPath   string     // where a server stores the encryption keys
	Token      string
	Servers    []string // HOST:PORT, in order of preference; verified against the token
	Node       string
	Address    netip.AddrPort // where other nodes reach this node's agent
	Version    string
	Labels     map[string]string
	Taints     []*messages.Taint
	ProviderID string

	// Locate, if set, replaces Address. It gets the address from which this host has reached a server. The server
	// then checks that it can connect back.
	Locate func(source netip.Addr) (netip.AddrPort, error)
	// Mesh is used with Locate, if the cluster has a WireGuard mesh.
	Mesh        NodeMesh
	RequireMesh bool // a cluster without one is an error

	// Requires, if set, is called after the join with the features that the cluster requires of every agent.
	Requires func(features []string)

	Now func() time.Time // nil: time.Now
}

// requestTimeout limits a request to one server.
const requestTimeout = 20 * time.Second

// connectParams limit the time that an unreachable server delays the next one.
var connectParams = grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 5 * time.Second}

// ErrRefused marks a permanent failure: neither a retry nor another server will help.
var ErrRefused = errors.New("the cluster refused the request")

// Join adds this node to a cluster. o.Store then holds the node's certificate, the CA, the cluster's settings
// and, on a server, the CA's key. It is safe to retry after any failure.
func Join(ctx context.Context, o Options) error {
	if o.Now == nil {
		o.Now = time.Now
	}
	token, err := pki.ParseToken(o.Token)
	if err != nil {
		return err
	}
	if err := o.Store.Belongs(token.CA); err != nil { // fails if the host has joined another cluster
		return err
	}
	if len(o.Servers) == 0 {
		return errors.New("join: no server was found: check that the first server is running, with the same --consul and --cluster")
	}
	request, err := o.Store.Request() // a certificate signing request
	if err != nil {
		return err
	}
	req := &messages.Join{
		Token: token.Text(), Node: o.Node, Address: o.Address.Addr().String(), Port: uint32(o.Address.Port()), Version: o.Version, CertificateRequest: request,
		Labels: o.Labels, Taints: o.Taints, ProviderId: o.ProviderID,
	}
	var failed []error
	caMismatches := 0
	for _, server := range nearestFirst(ctx, o.Servers) {
		joined, err := o.callJoin(ctx, server, token, proto.CloneOf(req))
		if err == nil {
			return o.save(joined)
		}
		err = fmt.Errorf("join at %s: %w", server, fromStatus(err))
		if errors.Is(err, ErrRefused) || errors.Is(err, ErrHost) {
			return err
		}
		if errors.Is(err, pki.ErrForeign) {
			caMismatches++
		}
		failed = append(failed, err)
	}
	if caMismatches == len(o.Servers) {
		return fmt.Errorf("%w: the token is for another cluster or for a retired CA: create a new token in this cluster; with Consul, also check --cluster and --consul: %w", ErrRefused, errors.Join(failed...))
	}
	return errors.Join(failed...)
}

// callJoin joins through one server, which it authenticates by the CA hash in the token.
func (o Options) callJoin(ctx context.Context, server string, token pki.Token, req *messages.Join) (*messages.Joined, error) {
	config := pki.Joining(token.CA, o.Now)
	config.NextProtos = []string{"h2"}
	var verifyErr atomic.Pointer[error] // gRPC would keep only this error's text
	verify := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		err := verify(s)
		verifyErr.Store(&err)
		return err
	}
	client, err := grpc.NewClient("passthrough:///"+server, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithConnectParams(connectParams), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	joined, err := o.exchange(ctx, messages.NewClusterClient(client), req)
	tlsErr := verifyErr.Load()
	verificationFailed := tlsErr != nil && *tlsErr != nil
	if err != nil && verificationFailed {
		err = *tlsErr
	}
	return joined, err
}

// exchange prepares the server's reachability check, and then joins.
func (o Options) exchange(ctx context.Context, client messages.ClusterClient, req *messages.Join) (*messages.Joined, error) {
	if o.Locate != nil {
		stop, err := o.prepare(ctx, client, req)
		if err != nil {
			return nil, err
		}
		defer stop()
	}
	req.Now = timestamppb.New(o.Now())
	return client.Join(ctx, req)
}

// fromStatus strips gRPC's prefix from err, and wraps permanent failures in [ErrRefused].
func fromStatus(err error) error {
	s, ok := status.FromError(err)
	if !ok {
		return err
	}
	switch s.Code() {
	case codes.Unauthenticated, codes.AlreadyExists, codes.FailedPrecondition, codes.InvalidArgument, codes.PermissionDenied:
		return fmt.Errorf("%w: %s", ErrRefused, s.Message())
	}
	return errors.New(s.Message())
}

// save stores the server's response. It writes the node's certificate last.
func (o Options) save(m *messages.Joined) error {
	ca, err := x509.ParseCertificate(m.Ca)
	if err != nil {
		return fmt.Errorf("invalid CA in the server's response: %w", err)
	}
	certificate, err := x509.ParseCertificate(m.Certificate)
	if err != nil {
		return fmt.Errorf("invalid certificate in the server's response: %w", err)
	}
	cluster := pki.Cluster{Name: m.Cluster, Domain: m.Domain}
	if cluster.Pods, err = netip.ParsePrefix(m.PodCidr); err != nil {
		return fmt.Errorf("invalid pod CIDR in the server's response: %w", err)
	}
	if cluster.Services, err = netip.ParsePrefix(m.ServiceCidr); err != nil {
		return fmt.Errorf("invalid service CIDR in the server's response: %w", err)
	}
	if len(m.Network) > 0 {
		if err := json.Unmarshal(m.Network, &cluster.Network); err != nil {
			return fmt.Errorf("invalid network options in the server's response: %w", err)
		}
	}
	if len(m.Mesh) > 0 {
		var t mesh.Topology
		if err := json.Unmarshal(m.Mesh, &t); err != nil {
			return fmt.Errorf("invalid mesh in the server's response: %w", err)
		}
		if err := o.Mesh.Joined(t); err != nil {
			return err
		}
	}
	if len(m.CaKey) > 0 {
		if err := o.saveCA(m); err != nil {
			return err
		}
	}
	if o.Requires != nil {
		o.Requires(m.RequiredFeatures)
	}
	return o.Store.JoinRotated(ca, m.CaState, certificate, cluster) // CaState describes any rotation of the CA
}

// saveCA stores what only a joining server receives: the keys for encryption at rest, and the CA's keys.
func (o Options) saveCA(m *messages.Joined) error {
	if err := seal.Import(o.SealPath, m.SealingKeys); err != nil {
		return err
	}
	sealer, err := seal.Load(o.SealPath)
	if err != nil {
		return err
	}
	cas, err := pki.ParseCAs(m.CaKey)
	if err != nil {
		return err
	}
	return o.Store.KeepCA(sealer, cas...)
}
