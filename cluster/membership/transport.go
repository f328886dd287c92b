package membership

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime/debug"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/remote"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// This file secures protoactor's gRPC transport. Outgoing connections verify which node responded. Incoming
// streams may carry only envelopes, Troupe's one node-to-node message type, addressed to the gate actor.

const (
	// Each gRPC message has one envelope, so that a batch cannot exceed the receiver's size limit.
	batchSize        = 1
	maxMessageSize   = envelope.Max + 1<<20
	queueSize        = 1024 // protoactor's default costs 15 MiB per peer
	dialTimeout      = 3 * time.Second
	handshakeTimeout = 10 * time.Second // for an incoming connection
	keepaliveTime    = 10 * time.Second // idle time before a ping
	keepaliveTimeout = 2 * time.Second  // for the response to a ping
	minPingInterval  = 5 * time.Second  // a peer that pings more often is disconnected
	streamTimeout    = 10 * time.Second // for each send, and for the peer's first response
)

// The leader has two connections with each node, which mostly carry heartbeats.
const (
	// flowWindow is fixed, because gRPC otherwise follows each message with a ping to estimate
	// the bandwidth.
	flowWindow = 1 << 20
	// readBuffer is small, because TLS buffers a whole record already.
	readBuffer = 1 << 10
)

// receiveMethod is the only gRPC method of protoactor that is served.
const receiveMethod = "/remote.Remoting/Receive"

// transport returns the options for protoactor's remote.
func (m *Membership) transport() []remote.ConfigOption {
	options := []remote.ConfigOption{
		remote.WithEndpointWriterBatchSize(batchSize),
		remote.WithEndpointWriterQueueSize(queueSize),
		remote.WithEndpointManagerQueueSize(queueSize),
		remote.WithServerOptions(
			grpc.Creds(credentials.NewTLS(m.serverTLS())),
			grpc.ConnectionTimeout(handshakeTimeout),
			grpc.MaxRecvMsgSize(maxMessageSize),
			grpc.StaticStreamWindowSize(flowWindow), grpc.StaticConnWindowSize(flowWindow),
			grpc.ReadBufferSize(readBuffer),
			grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
			grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPingInterval, PermitWithoutStream: true}),
			grpc.ChainStreamInterceptor(m.screen),
			grpc.ChainUnaryInterceptor(refuseUnary),
		),
		remote.WithDialOptions( // these replace protoactor's defaults
			grpc.WithTransportCredentials(memberCredentials{credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS13}), m}),
			grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(maxMessageSize)),
			grpc.WithStaticStreamWindowSize(flowWindow), grpc.WithStaticConnWindowSize(flowWindow),
			grpc.WithReadBufferSize(readBuffer),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout, PermitWithoutStream: true}),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: dialTimeout}),
			grpc.WithChainStreamInterceptor(withStreamTimeout, m.sendClaim),
			grpc.WithNoProxy(),
		),
	}
	if m.config.Advertise != "" {
		options = append(options, remote.WithAdvertisedHost(m.config.Advertise))
	}
	return options
}

// timeoutStream cancels an outgoing stream whose peer stops reading or never responds. Protoactor would wait
// for as long as the connection is open, and queue all messages for that peer in memory.
type timeoutStream struct {
	grpc.ClientStream
	cancel    context.CancelFunc
	responded bool // after its first response, the peer may stay idle
}

func withStreamTimeout(ctx context.Context, d *grpc.StreamDesc, c *grpc.ClientConn, method string, stream grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, end := context.WithCancel(ctx)
	s, err := stream(ctx, d, c, method, o...)
	if err != nil {
		end()
		return nil, err
	}
	return &timeoutStream{ClientStream: s, cancel: end}, nil
}

// SendMsg implements [grpc.ClientStream].
func (s *timeoutStream) SendMsg(m any) error {
	timeout := time.AfterFunc(streamTimeout, s.cancel)
	defer timeout.Stop()
	return s.ClientStream.SendMsg(m)
}

// RecvMsg implements [grpc.ClientStream].
func (s *timeoutStream) RecvMsg(m any) error {
	if !s.responded {
		timeout := time.AfterFunc(streamTimeout, s.cancel)
		defer timeout.Stop()
	}
	err := s.ClientStream.RecvMsg(m)
	s.responded = true
	if err != nil {
		s.cancel()
	}
	return err
}

// memberCredentials selects the TLS configuration by the member that is dialed.
type memberCredentials struct {
	credentials.TransportCredentials
	membership *Membership
}

// ClientHandshake implements [credentials.TransportCredentials].
func (d memberCredentials) ClientHandshake(ctx context.Context, address string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	member, ok := d.membership.memberAt(address)
	if !ok {
		return nil, nil, fmt.Errorf("no member is known at %s", address)
	}
	conn, info, err := credentials.NewTLS(d.membership.config.Client(member)).ClientHandshake(ctx, address, conn)
	if err != nil {
		return nil, nil, err
	}
	verified, err := d.membership.verifyOutbound(address, conn, info)
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return verified, info, nil
}

// verifyOutbound checks the peer of a new outgoing connection, and registers the connection. It rejects a
// removed node, whose name may have been reused, and a node at an address that another member claims. It also
// rejects a listed server without a server's certificate, because servers receive clients' writes.
func (m *Membership) verifyOutbound(address string, conn net.Conn, info credentials.AuthInfo) (net.Conn, error) {
	secured, ok := info.(credentials.TLSInfo)
	if !ok {
		return nil, errors.New("the connection does not use TLS")
	}
	who, err := m.config.Who(secured.State)
	if err != nil {
		return nil, err
	}
	s := &outboundConn{Conn: conn, membership: m, address: address, who: who}
	m.connMu.Lock()
	m.outbound[address] = s // before reading the members, so that later members are checked against it
	m.connMu.Unlock()
	for _, member := range m.Members() {
		switch {
		case member.Address == address && member.Node != who.Node:
			err = fmt.Errorf("%s responded at %s, which is also the address of node %s", who, address, member.Node)
		case member.Node == who.Node && member.Is(Server) && !who.Server:
			err = fmt.Errorf("%s is registered as a server but has no server certificate", who)
		}
	}
	if err != nil {
		s.forget()
		return nil, err
	}
	return s, nil
}

// outboundConn is an outgoing connection with its peer's verified identity.
type outboundConn struct {
	net.Conn
	membership *Membership
	address    string
	who        pki.Identity
}

// Close implements [net.Conn].
func (s *outboundConn) Close() error {
	s.forget()
	return s.Conn.Close()
}

func (s *outboundConn) forget() {
	m := s.membership
	m.connMu.Lock()
	defer m.connMu.Unlock()
	if m.outbound[s.address] == s {
		delete(m.outbound, s.address)
	}
}

// outboundPeer returns the peer of the outgoing connection to address, if there is one.
func (m *Membership) outboundPeer(address string) (who pki.Identity, ok bool) {
	m.connMu.Lock()
	defer m.connMu.Unlock()
	s, ok := m.outbound[address]
	if !ok {
		return who, false
	}
	return s.who, true
}

// Clone implements [credentials.TransportCredentials].
func (d memberCredentials) Clone() credentials.TransportCredentials {
	return memberCredentials{d.TransportCredentials.Clone(), d.membership}
}

// refuseUnary rejects protoactor's process diagnostics calls, which would make it panic.
func refuseUnary(_ context.Context, _ any, info *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
	return nil, status.Errorf(codes.PermissionDenied, "%s is not served", info.FullMethod)
}

// screen is a stream interceptor that passes only envelopes for the gate, and sets their sender from the
// peer's certificate. A panic in protoactor ends the stream instead of the process.
func (m *Membership) screen(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) (err error) {
	if info.FullMethod != receiveMethod {
		return status.Errorf(codes.PermissionDenied, "%s is not served", info.FullMethod)
	}
	from, ok := peer.FromContext(stream.Context())
	if !ok {
		return status.Error(codes.Unauthenticated, "the connection has no peer")
	}
	secured, ok := from.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return status.Error(codes.Unauthenticated, "the connection does not use TLS")
	}
	s := &screenedStream{ServerStream: stream, membership: m, state: secured.State, claim: receivedClaim(stream.Context()), log: m.config.Log.With("peer", from.Addr.String())}
	defer m.removeCaller(s)
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("recovered from a panic while handling a message from another node", "error", p, "stack", string(debug.Stack()))
			err = status.Error(codes.Internal, "the message could not be handled")
		}
	}()
	return handle(server, s)
}

// screenedStream filters an incoming stream before protoactor reads it.
type screenedStream struct {
	grpc.ServerStream
	membership *Membership
	state      tls.ConnectionState
	log        *slog.Logger
	warned     bool
	address    string // that the sender has reported
	claim      string // the sender's Config.Claim
}

// RecvMsg implements [grpc.ServerStream].
func (s *screenedStream) RecvMsg(m any) error {
	in, ok := m.(*remote.RemoteMessage)
	if !ok {
		return status.Errorf(codes.Internal, "unexpected message type %T", m)
	}
	for {
		if err := s.ServerStream.RecvMsg(in); err != nil {
			return err
		}
		// The peer is authenticated for every message, because it can be removed at any time.
		who, err := s.membership.config.Who(s.state)
		if err != nil {
			return status.Error(codes.Unauthenticated, err.Error())
		}
		dropped := screenMessage(in, who, s.membership.localGate)
		if dropped != nil && !s.warned {
			s.warned = true // once for each connection
			s.log.Warn("dropping invalid messages from another node", "node", who.Node, "error", dropped)
		}
		// Only the connect request carries the sender's address. Admit checks it with the claim, which tells apart
		// copies of a node that share an address. addCaller then makes it the address for messages to that node.
		reported := in.GetConnectRequest().GetServerConnection().GetAddress()
		s.address = cmp.Or(reported, s.address)
		if admit := s.membership.config.Admit; admit != nil {
			if err := admit(who, s.address, s.claim); err != nil {
				return status.Error(codes.PermissionDenied, err.Error())
			}
		}
		if reported != "" {
			s.membership.addCaller(who, reported, s)
		}
		if in.GetMessageType() != nil { // otherwise all of it was dropped, so read the next message
			return nil
		}
	}
}

// envelopeType is the only message type that is accepted.
var envelopeType = string((&messages.Envelope{}).ProtoReflect().Descriptor().FullName())

// screenMessage removes everything from in that is not allowed, which may leave it empty. It returns the
// reason if it removed anything.
func screenMessage(in *remote.RemoteMessage, who pki.Identity, gate *actor.PID) (dropped error) {
	switch t := in.GetMessageType().(type) {
	case *remote.RemoteMessage_ConnectRequest:
		if t.ConnectRequest.GetServerConnection() != nil {
			return nil
		}
		dropped = errors.New("unsupported connection type")
	case *remote.RemoteMessage_MessageBatch:
		var clean *remote.MessageBatch
		clean, dropped = screenBatch(t.MessageBatch, who, gate)
		if clean != nil {
			in.MessageType = &remote.RemoteMessage_MessageBatch{MessageBatch: clean}
			return dropped
		}
	default:
		dropped = fmt.Errorf("a %T", t)
	}
	in.MessageType = nil
	return dropped
}

// screenBatch returns a batch of the allowed envelopes, or nil if there are none. It drops senders and
// headers, because the certificate identifies the sender. It sets the target to the local gate, because
// protoactor would forward a message for another node with this node's credentials.
func screenBatch(in *remote.MessageBatch, who pki.Identity, gate *actor.PID) (out *remote.MessageBatch, dropped error) {
	for _, e := range in.GetEnvelopes() {
		passed, err := screenEnvelope(in, e, who, gate.GetId())
		if err != nil {
			dropped = err
			continue
		}
		if out == nil {
			out = &remote.MessageBatch{TypeNames: []string{envelopeType}, Targets: []*actor.PID{gate}}
		}
		out.Envelopes = append(out.Envelopes, &remote.MessageEnvelope{MessageData: passed})
	}
	return out, dropped
}

// screenEnvelope validates one message, and encodes it again with who as its sender.
func screenEnvelope(in *remote.MessageBatch, e *remote.MessageEnvelope, who pki.Identity, gate string) ([]byte, error) {
	typeIndex, targetIndex := int(e.GetTypeId()), int(e.GetTarget())
	typeInRange := typeIndex >= 0 && typeIndex < len(in.GetTypeNames())
	targetInRange := targetIndex >= 0 && targetIndex < len(in.GetTargets())
	switch {
	case !typeInRange || in.GetTypeNames()[typeIndex] != envelopeType:
		return nil, errors.New("message is not an envelope")
	case !targetInRange || in.GetTargets()[targetIndex].GetId() != gate:
		return nil, errors.New("envelope is not addressed to the gate")
	case e.GetSerializerId() != 0: // 0 is protobuf
		return nil, fmt.Errorf("unsupported serializer %d", e.GetSerializerId())
	}
	var message messages.Envelope
	if err := proto.Unmarshal(e.GetMessageData(), &message); err != nil {
		return nil, err
	}
	envelope.Sign(&message, who)
	return proto.Marshal(&message)
}
