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

const (
	// One envelope goes in one piece (batch), so that the receiver's limit is
	// never passed by many that are small.
	batch      = 1
	pieceMax   = envelope.Max + 1<<20
	queue      = 1024 // the library's default costs 15 MiB a peer
	dialWithin = 3 * time.Second
	showWithin = 10 * time.Second // who connects has to show who he is
	idleAfter  = 10 * time.Second // then a peer is asked whether it is there
	goneAfter  = 2 * time.Second  // without an answer to that
	askedOften = 5 * time.Second  // who asks more often is cut off
	takesAfter = 10 * time.Second // at the latest a peer takes a message, or says that it listens
)

// The leader has two connections with each node, which mostly carry heartbeats.
const (
	// flowWindow is fixed, because gRPC otherwise follows each message with a ping to estimate
	// the bandwidth.
	flowWindow = 1 << 20
	// readBuffer is small, because TLS buffers a whole record already.
	readBuffer = 1 << 10
)

// receiveMethod is the one method of the library that is served.
const receiveMethod = "/remote.Remoting/Receive"

// transport are the options of the library's remote.
func (m *Membership) transport() []remote.ConfigOption {
	options := []remote.ConfigOption{
		remote.WithEndpointWriterBatchSize(batch),
		remote.WithEndpointWriterQueueSize(queue),
		remote.WithEndpointManagerQueueSize(queue),
		remote.WithServerOptions(
			grpc.Creds(credentials.NewTLS(m.server())),
			grpc.ConnectionTimeout(showWithin),
			grpc.MaxRecvMsgSize(pieceMax),
			grpc.StaticStreamWindowSize(flowWindow), grpc.StaticConnWindowSize(flowWindow),
			grpc.ReadBufferSize(readBuffer), grpc.SharedWriteBuffer(true),
			grpc.KeepaliveParams(keepalive.ServerParameters{Time: idleAfter, Timeout: goneAfter}),
			grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: askedOften, PermitWithoutStream: true}),
			grpc.ChainStreamInterceptor(m.screen),
			grpc.ChainUnaryInterceptor(refuseUnary),
		),
		remote.WithDialOptions( // these replace the library's own
			grpc.WithTransportCredentials(dialing{credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS13}), m}),
			grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(pieceMax)),
			grpc.WithStaticStreamWindowSize(flowWindow), grpc.WithStaticConnWindowSize(flowWindow),
			grpc.WithReadBufferSize(readBuffer), grpc.WithSharedWriteBuffer(true),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: idleAfter, Timeout: goneAfter, PermitWithoutStream: true}),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: dialWithin}),
			grpc.WithChainStreamInterceptor(impatiently, m.sendClaim),
			grpc.WithNoProxy(),
		),
	}
	if m.config.Advertise != "" {
		options = append(options, remote.WithAdvertisedHost(m.config.Advertise))
	}
	return options
}

// impatient is a stream to a machine that has to take what it is sent. The library
// would wait for ever for one whose connection stands, and keep in memory all that
// is meant for it.
type impatient struct {
	grpc.ClientStream
	end   context.CancelFunc
	heard bool // something of the peer: it need not say more
}

func impatiently(ctx context.Context, d *grpc.StreamDesc, c *grpc.ClientConn, method string, stream grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, end := context.WithCancel(ctx)
	s, err := stream(ctx, d, c, method, o...)
	if err != nil {
		end()
		return nil, err
	}
	return &impatient{ClientStream: s, end: end}, nil
}

// SendMsg implements [grpc.ClientStream].
func (s *impatient) SendMsg(m any) error {
	defer time.AfterFunc(takesAfter, s.end).Stop()
	return s.ClientStream.SendMsg(m)
}

// RecvMsg implements [grpc.ClientStream].
func (s *impatient) RecvMsg(m any) error {
	if !s.heard {
		defer time.AfterFunc(takesAfter, s.end).Stop()
	}
	err := s.ClientStream.RecvMsg(m)
	s.heard = true
	if err != nil {
		s.end()
	}
	return err
}

// dialing is the TLS of connections to members, to each its own.
type dialing struct {
	credentials.TransportCredentials
	membership *Membership
}

// ClientHandshake implements [credentials.TransportCredentials].
func (d dialing) ClientHandshake(ctx context.Context, address string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	member, ok := d.membership.at(address)
	if !ok {
		return nil, nil, fmt.Errorf("no member is known at %s", address)
	}
	conn, info, err := credentials.NewTLS(d.membership.config.Client(member)).ClientHandshake(ctx, address, conn)
	if err != nil {
		return nil, nil, err
	}
	spoken, err := d.membership.answered(address, conn, info)
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	return spoken, info, nil
}

// answered takes a connection to whoever answers at an address. Not spoken to are
// one that was removed, for another may have its name by now; one at an address
// that another member gives, too; and one that stands among the servers and is
// none: servers are told what clients write.
func (m *Membership) answered(address string, conn net.Conn, info credentials.AuthInfo) (net.Conn, error) {
	secured, ok := info.(credentials.TLSInfo)
	if !ok {
		return nil, errors.New("the connection does not use TLS")
	}
	who, err := m.config.Who(secured.State)
	if err != nil {
		return nil, err
	}
	s := &spoken{Conn: conn, membership: m, address: address, who: who}
	m.noted.Lock()
	m.spoken[address] = s // before it is looked who is a member: who becomes one later is compared with it
	m.noted.Unlock()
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

// spoken is a connection to whom its certificate names.
type spoken struct {
	net.Conn
	membership *Membership
	address    string
	who        pki.Identity
}

// Close implements [net.Conn].
func (s *spoken) Close() error {
	s.forget()
	return s.Conn.Close()
}

func (s *spoken) forget() {
	m := s.membership
	m.noted.Lock()
	defer m.noted.Unlock()
	if m.spoken[s.address] == s {
		delete(m.spoken, s.address)
	}
}

// connected is who is connected at an address.
func (m *Membership) connected(address string) (who pki.Identity, ok bool) {
	m.noted.Lock()
	defer m.noted.Unlock()
	s, ok := m.spoken[address]
	if !ok {
		return who, false
	}
	return s.who, true
}

// Clone implements [credentials.TransportCredentials].
func (d dialing) Clone() credentials.TransportCredentials {
	return dialing{d.TransportCredentials.Clone(), d.membership}
}

// refuseUnary refuses the library's questions about processes, at which it
// would panic.
func refuseUnary(_ context.Context, _ any, info *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
	return nil, status.Errorf(codes.PermissionDenied, "%s is not served", info.FullMethod)
}

// screen lets nothing but envelopes to the gate through a stream, and each with
// its sender from the certificate. A panic in the library ends the
// stream, and not the process.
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
	s := &screened{ServerStream: stream, membership: m, state: secured.State, claim: receivedClaim(stream.Context()), log: m.config.Log.With("peer", from.Addr.String())}
	defer m.hungUp(s)
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("recovered from a panic while handling a message from another node", "error", p, "stack", string(debug.Stack()))
			err = status.Error(codes.Internal, "the message could not be handled")
		}
	}()
	return handle(server, s)
}

// screened is a stream as the library sees it.
type screened struct {
	grpc.ServerStream
	membership *Membership
	state      tls.ConnectionState
	log        *slog.Logger
	warned     bool
	address    string // that the sender has reported
	claim      string // the sender's Config.Claim
}

// RecvMsg implements [grpc.ServerStream].
func (s *screened) RecvMsg(m any) error {
	in, ok := m.(*remote.RemoteMessage)
	if !ok {
		return status.Errorf(codes.Internal, "unexpected message type %T", m)
	}
	for {
		if err := s.ServerStream.RecvMsg(in); err != nil {
			return err
		}
		who, err := s.membership.config.Who(s.state)
		if err != nil {
			return status.Error(codes.Unauthenticated, err.Error())
		}
		dropped := screenMessage(in, who, s.membership.own)
		if dropped != nil && !s.warned {
			s.warned = true // once for each connection
			s.log.Warn("dropping invalid messages from another node", "node", who.Node, "error", dropped)
		}
		reported := in.GetConnectRequest().GetServerConnection().GetAddress()
		s.address = cmp.Or(reported, s.address)
		if admit := s.membership.config.Admit; admit != nil {
			if err := admit(who, s.address, s.claim); err != nil {
				return status.Error(codes.PermissionDenied, err.Error())
			}
		}
		if reported != "" {
			s.membership.called(who.Node, reported, s)
		}
		if in.GetMessageType() != nil {
			return nil
		}
	}
}

// envelopeType is the one message that is let through.
var envelopeType = string((&messages.Envelope{}).ProtoReflect().Descriptor().FullName())

// screenMessage leaves of in what may pass, nothing maybe, and says what was dropped.
func screenMessage(in *remote.RemoteMessage, who pki.Identity, gate *actor.PID) (dropped error) {
	switch t := in.GetMessageType().(type) {
	case *remote.RemoteMessage_ConnectRequest:
		if t.ConnectRequest.GetServerConnection() != nil {
			return nil
		}
		dropped = errors.New("unsupported connection type")
	case *remote.RemoteMessage_MessageBatch:
		var clean *remote.MessageBatch
		if clean, dropped = screenBatch(t.MessageBatch, who, gate); clean != nil {
			in.MessageType = &remote.RemoteMessage_MessageBatch{MessageBatch: clean}
			return dropped
		}
	default:
		dropped = fmt.Errorf("a %T", t)
	}
	in.MessageType = nil
	return dropped
}

// screenBatch makes a batch of what may pass; nil if nothing does. Senders and
// headers are left behind: who sends is who the certificate names. The target is
// this machine's own gate, for the library would pass on what names another
// machine, in this one's name.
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

// screenEnvelope returns one message with its sender.
func screenEnvelope(in *remote.MessageBatch, e *remote.MessageEnvelope, who pki.Identity, gate string) ([]byte, error) {
	switch {
	case int(e.GetTypeId()) >= len(in.GetTypeNames()) || e.GetTypeId() < 0 || in.GetTypeNames()[e.GetTypeId()] != envelopeType:
		return nil, errors.New("message is not an envelope")
	case int(e.GetTarget()) >= len(in.GetTargets()) || e.GetTarget() < 0 || in.GetTargets()[e.GetTarget()].GetId() != gate:
		return nil, errors.New("envelope is not addressed to the gate")
	case e.GetSerializerId() != 0:
		return nil, fmt.Errorf("unsupported serializer %d", e.GetSerializerId())
	}
	var message messages.Envelope
	if err := proto.Unmarshal(e.GetMessageData(), &message); err != nil {
		return nil, err
	}
	envelope.Sign(&message, who)
	return proto.Marshal(&message)
}
