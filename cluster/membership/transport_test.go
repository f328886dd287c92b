package membership

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/cluster"
	"github.com/asynkron/protoactor-go/remote"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// The only actor message that a node accepts from a peer is an Envelope for its gate, the actor that receives other
// nodes' requests. screenMessage drops the rest, and replaces the claimed sender with the authenticated one.

const gatePath = "cluster/gate"

// n2 is the peer in these tests.
var n2 = pki.Identity{Cluster: "c", Node: "n2", Machine: "m"}

var localGate = actor.NewPID("10.0.0.1:7421", gatePath)

// envelopeBytes returns an envelope that claims to come from the server node.
func envelopeBytes(t *testing.T, node string) []byte {
	t.Helper()
	data, err := proto.Marshal(&messages.Envelope{Version: 1, Kind: 1, Id: 7, Body: []byte("x"), Node: node, Machine: node, Server: true, Cluster: node})
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// batchOf returns a batch with a single message. Serializer 0 is protobuf, the only one that is accepted. The batch has
// a forged sender, target address and header, which must not survive.
func batchOf(typeName, target string, data []byte, serializer int32) *remote.RemoteMessage {
	return &remote.RemoteMessage{MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
		TypeNames: []string{typeName}, Targets: []*actor.PID{actor.NewPID("10.0.0.66:7421", target)}, Senders: []*actor.PID{actor.NewPID("10.0.0.66:7421", "evil")},
		Envelopes: []*remote.MessageEnvelope{{MessageData: data, Sender: 1, SerializerId: serializer, MessageHeader: &remote.MessageHeader{HeaderData: map[string]string{"a": "b"}}}},
	}}}
}

func TestAnEnvelopeToTheGatePasses(t *testing.T) {
	in := batchOf(envelopeType, gatePath, envelopeBytes(t, "somebody else"), 0)
	if dropped := screenMessage(in, n2, localGate); dropped != nil {
		t.Fatal(dropped)
	}
	b := in.GetMessageBatch()
	e := b.Envelopes[0]
	var m messages.Envelope
	if err := proto.Unmarshal(e.MessageData, &m); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(envelope.Sender(&m), n2) || m.Id != 7 || string(m.Body) != "x" {
		t.Errorf("got %v, want the same envelope with n2 as its sender", &m)
	}
	if b.Senders != nil || e.Sender != 0 || e.MessageHeader != nil || len(b.Targets) != 1 || !b.Targets[0].Equal(localGate) {
		t.Errorf("got %v, want no senders or headers, and the local gate as the target", b)
	}
}

func TestOtherMessagesAreDropped(t *testing.T) {
	good := envelopeBytes(t, "")
	for wantError, in := range map[string]*remote.RemoteMessage{
		"not an envelope":             batchOf("actor.Stop", gatePath, nil, 0),
		"not addressed to the gate":   batchOf(envelopeType, "control/registry", good, 0),
		"serializer 1":                batchOf(envelopeType, gatePath, good, 1),
		"proto":                       batchOf(envelopeType, gatePath, []byte("nonsense"), 0),
		"unsupported connection type": {MessageType: &remote.RemoteMessage_ConnectRequest{ConnectRequest: &remote.ConnectRequest{}}},
		"Disconnect":                  {MessageType: &remote.RemoteMessage_DisconnectRequest{}},
		"a <nil>":                     {},
		"envelope is not addressed": {MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
			TypeNames: []string{envelopeType}, Envelopes: []*remote.MessageEnvelope{{Target: 7, MessageData: good}},
		}}},
		"message is not an envelope": {MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
			Targets: []*actor.PID{localGate}, Envelopes: []*remote.MessageEnvelope{{TypeId: -1, MessageData: good}},
		}}},
	} {
		dropped := screenMessage(in, n2, localGate)
		if dropped == nil || !strings.Contains(dropped.Error(), wantError) || in.GetMessageType() != nil {
			t.Errorf("want an error with %s and an empty message, got %v and %v", wantError, dropped, in)
		}
	}
	connect := &remote.RemoteMessage{MessageType: &remote.RemoteMessage_ConnectRequest{ConnectRequest: &remote.ConnectRequest{
		ConnectionType: &remote.ConnectRequest_ServerConnection{ServerConnection: &remote.ServerConnection{SystemId: "x"}},
	}}}
	if dropped := screenMessage(connect, n2, localGate); dropped != nil || connect.GetConnectRequest() == nil {
		t.Error(dropped)
	}
}

func TestOnlyValidEnvelopesOfABatchPass(t *testing.T) {
	good := envelopeBytes(t, "")
	in := &remote.RemoteMessage{MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
		TypeNames: []string{"actor.PoisonPill", envelopeType}, Targets: []*actor.PID{localGate},
		Envelopes: []*remote.MessageEnvelope{{}, {TypeId: 1, MessageData: good}, {}, {TypeId: 1, MessageData: good}},
	}}}
	if dropped := screenMessage(in, n2, localGate); dropped == nil || len(in.GetMessageBatch().GetEnvelopes()) != 2 {
		t.Errorf("got %v and the batch %v, want an error and the two envelopes", dropped, in)
	}
}

// directory is a Provider whose members the test sets.
type directory struct {
	Provider
	members []Member
	claimed map[string]string // addresses by node
}

func (d *directory) Members() []Member { return d.members }

func (d *directory) LocateActors(node, connected string) string {
	listed, _ := newRoster(d.members).Named(node)
	return cmp.Or(connected, d.claimed[node], listed.Address)
}

// newMembership returns a Membership, its directory, and a function that connects it to n2 at address "1". The peer
// always authenticates as the worker n2, whatever the directory lists.
func newMembership(members ...Member) (*Membership, *directory, func() (net.Conn, error)) {
	d := &directory{members: members}
	m := &Membership{outbound: map[string]*outboundConn{}, config: Config{
		Provider: d, Gate: gatePath, Who: func(tls.ConnectionState) (pki.Identity, error) { return n2, nil },
	}}
	return m, d, func() (net.Conn, error) {
		conn, _ := net.Pipe()
		return m.verifyOutbound("1", conn, credentials.TLSInfo{})
	}
}

func TestAConnectedWorkerCannotClaimTheServerRole(t *testing.T) {
	m, d, connect := newMembership(Member{Node: "n2", Address: "1"})
	conn, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	d.members = []Member{{Node: "n2", Address: "1", Roles: []string{Server}}} // n2 now claims the role
	if servers := m.Servers(); len(servers) > 0 {
		t.Errorf("got the servers %v, want none: n2 has a worker's certificate", servers)
	}
	conn.Close() // the next connection is verified again
	if servers := m.Servers(); len(servers) != 1 {
		t.Errorf("after the connection closed: got the servers %v, want n2 as listed", servers)
	}
	if _, err := connect(); err == nil {
		t.Error("a connection was made to a worker as to a server")
	}
}

func TestANodeAtAnotherNodesAddressIsRejected(t *testing.T) {
	m, d, connect := newMembership(Member{Node: "n2", Address: "1"})
	conn, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	d.members = []Member{{Node: "n2", Address: "1"}, {Node: "n3", Address: "1"}} // as Consul might report
	if m := (lookup{m}); m.Get(cluster.NewClusterIdentity("n3", Machine)) != nil || m.Get(cluster.NewClusterIdentity("n2", Machine)) == nil {
		t.Error("want n2 to resolve at its address, and n3 not")
	}
	conn.Close()
	if _, err := connect(); err == nil {
		t.Error("connected to n2 at n3's address")
	}
}

// The address of a node's open connection takes precedence, until the node has claimed a new address and Admit rejects
// the old copy.
func TestMessagesDoNotFollowASupersededConnection(t *testing.T) {
	m, d, _ := newMembership(Member{Node: "n2", Address: "listed"})
	expect := func(want string) {
		t.Helper()
		if got := (lookup{m}).Get(cluster.NewClusterIdentity("n2", Machine)).GetAddress(); got != want {
			t.Errorf("got address %q, want %q", got, want)
		}
		if member, _ := m.memberAt(want); member.Node != "n2" {
			t.Errorf("a connection to %q expects node %q, want n2", want, member.Node)
		}
	}
	m.callers = map[string]caller{}
	m.addCaller(n2, "connected", &screenedStream{})
	expect("connected")
	d.claimed = map[string]string{"n2": "claimed"}
	m.config.Admit = func(pki.Identity, string, string) error { return errors.New("n2 has moved") }
	expect("claimed")
}

func TestAConnectionToARemovedNodeIsRejected(t *testing.T) {
	removed := errors.New("node n2 is another machine")
	m, _, connect := newMembership(Member{Node: "n2", Address: "1"})
	m.config.Who = func(tls.ConnectionState) (pki.Identity, error) { return n2, removed }
	if _, err := connect(); !errors.Is(err, removed) {
		t.Errorf("got %v, want the authentication error", err)
	}
}

// stream has a peer that sends a number of responses, never reads, and never disconnects.
type stream struct {
	grpc.ClientStream
	ctx       context.Context //nolint:containedctx // as a stream has it
	responses int
}

func (s *stream) SendMsg(any) error {
	<-s.ctx.Done()
	return s.ctx.Err()
}

func (s *stream) RecvMsg(m any) error {
	if s.responses--; s.responses >= 0 {
		return nil
	}
	return s.SendMsg(m)
}

func TestAStalledStreamTimesOut(t *testing.T) {
	open := func(t *testing.T, responses int) grpc.ClientStream {
		s, err := withStreamTimeout(t.Context(), nil, nil, "", func(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
			return &stream{ctx: ctx, responses: responses}, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	synctest.Test(t, func(t *testing.T) {
		if err := open(t, 0).RecvMsg(nil); err == nil {
			t.Error("the first receive did not time out")
		}
		s := open(t, 1)
		if err := s.RecvMsg(nil); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- s.RecvMsg(nil) }()
		time.Sleep(time.Hour) // the peer is idle
		select {
		case err := <-ended:
			t.Fatalf("an idle stream was closed: %v", err)
		default:
		}
		if err := s.SendMsg(nil); err == nil {
			t.Error("a blocked send did not time out")
		}
		<-ended
	})
}

// A node is lost if it has left the member list, or the connection to its address is broken.
func TestLostNodes(t *testing.T) {
	a, b, c := Member{Node: "a", Address: "1"}, Member{Node: "b", Address: "2"}, Member{Node: "c", Address: "3"}
	for _, s := range []struct {
		last, now []Member
		broken    []string
		want      string
	}{
		{[]Member{a, b}, []Member{a, b}, nil, ""},
		{[]Member{a, b}, []Member{a}, nil, "b"},
		{[]Member{a, b}, []Member{a, b}, []string{"2"}, "b"},
		{[]Member{a, b}, []Member{a}, []string{"2", "2", "9"}, "b"},
		{[]Member{a}, []Member{a, c}, []string{"3", "1"}, "a c"},
	} {
		if got := strings.Join(lostNodes(newRoster(s.last), newRoster(s.now), s.broken), " "); got != s.want {
			t.Errorf("lost nodes: got %q, want %q", got, s.want)
		}
	}
}
