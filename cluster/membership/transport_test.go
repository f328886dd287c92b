package membership

import (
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

const gatePath = "cluster/gate"

// n2 is who sends.
var n2 = pki.Identity{Cluster: "c", Node: "n2", Machine: "m"}

var own = actor.NewPID("10.0.0.1:7421", gatePath)

func envelopeBytes(t *testing.T, node string) []byte {
	t.Helper()
	data, err := proto.Marshal(&messages.Envelope{Version: 1, Kind: 1, Id: 7, Body: []byte("x"), Node: node, Machine: node, Server: true, Cluster: node})
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// one is a batch with a single message.
func one(typeName, target string, data []byte, serializer int32) *remote.RemoteMessage {
	return &remote.RemoteMessage{MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
		TypeNames: []string{typeName}, Targets: []*actor.PID{actor.NewPID("10.0.0.66:7421", target)}, Senders: []*actor.PID{actor.NewPID("10.0.0.66:7421", "evil")},
		Envelopes: []*remote.MessageEnvelope{{MessageData: data, Sender: 1, SerializerId: serializer, MessageHeader: &remote.MessageHeader{HeaderData: map[string]string{"a": "b"}}}},
	}}}
}

func TestAnEnvelopeToTheGatePasses(t *testing.T) {
	in := one(envelopeType, gatePath, envelopeBytes(t, "somebody else"), 0)
	if dropped := screenMessage(in, n2, own); dropped != nil {
		t.Fatal(dropped)
	}
	b := in.GetMessageBatch()
	e := b.Envelopes[0]
	var m messages.Envelope
	if err := proto.Unmarshal(e.MessageData, &m); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(envelope.Sender(&m), n2) || m.Id != 7 || string(m.Body) != "x" {
		t.Errorf("%v", &m)
	}
	if b.Senders != nil || e.Sender != 0 || e.MessageHeader != nil || len(b.Targets) != 1 || !b.Targets[0].Equal(own) {
		t.Errorf("%v", b)
	}
}

func TestNothingElseDoes(t *testing.T) {
	good := envelopeBytes(t, "")
	for says, in := range map[string]*remote.RemoteMessage{
		"not an envelope":             one("actor.Stop", gatePath, nil, 0),
		"not addressed to the gate":   one(envelopeType, "control/registry", good, 0),
		"serializer 1":                one(envelopeType, gatePath, good, 1),
		"proto":                       one(envelopeType, gatePath, []byte("nonsense"), 0),
		"unsupported connection type": {MessageType: &remote.RemoteMessage_ConnectRequest{ConnectRequest: &remote.ConnectRequest{}}},
		"Disconnect":                  {MessageType: &remote.RemoteMessage_DisconnectRequest{}},
		"a <nil>":                     {},
		"envelope is not addressed": {MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
			TypeNames: []string{envelopeType}, Envelopes: []*remote.MessageEnvelope{{Target: 7, MessageData: good}},
		}}},
		"message is not an envelope": {MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
			Targets: []*actor.PID{own}, Envelopes: []*remote.MessageEnvelope{{TypeId: -1, MessageData: good}},
		}}},
	} {
		dropped := screenMessage(in, n2, own)
		if dropped == nil || !strings.Contains(dropped.Error(), says) || in.GetMessageType() != nil {
			t.Errorf("%s: %v leaves %v", says, dropped, in)
		}
	}
	connect := &remote.RemoteMessage{MessageType: &remote.RemoteMessage_ConnectRequest{ConnectRequest: &remote.ConnectRequest{
		ConnectionType: &remote.ConnectRequest_ServerConnection{ServerConnection: &remote.ServerConnection{SystemId: "x"}},
	}}}
	if dropped := screenMessage(connect, n2, own); dropped != nil || connect.GetConnectRequest() == nil {
		t.Error(dropped)
	}
}

func TestTheGoodOfABatchPassesAlone(t *testing.T) {
	good := envelopeBytes(t, "")
	in := &remote.RemoteMessage{MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{
		TypeNames: []string{"actor.PoisonPill", envelopeType}, Targets: []*actor.PID{own},
		Envelopes: []*remote.MessageEnvelope{{}, {TypeId: 1, MessageData: good}, {}, {TypeId: 1, MessageData: good}},
	}}}
	if dropped := screenMessage(in, n2, own); dropped == nil || len(in.GetMessageBatch().GetEnvelopes()) != 2 {
		t.Errorf("%v leaves %v", dropped, in)
	}
}

// directory says what it is told to.
type directory struct {
	Provider
	members []Member
}

func (d *directory) Members() []Member { return d.members }

// answering is a machine to which n2 answers at an address.
func answering(members ...Member) (*Membership, *directory, func() (net.Conn, error)) {
	d := &directory{members: members}
	m := &Membership{spoken: map[string]*spoken{}, config: Config{
		Provider: d, Gate: gatePath, Who: func(tls.ConnectionState) (pki.Identity, error) { return n2, nil },
	}}
	return m, d, func() (net.Conn, error) {
		conn, _ := net.Pipe()
		return m.answered("1", conn, credentials.TLSInfo{})
	}
}

func TestAConnectedWorkerBecomesNoServer(t *testing.T) {
	m, d, connect := answering(Member{Node: "n2", Address: "1"})
	conn, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	d.members = []Member{{Node: "n2", Address: "1", Roles: []string{Server}}} // it says so now
	if servers := m.Servers(); len(servers) > 0 {
		t.Errorf("servers: %v", servers)
	}
	conn.Close() // who is found there next is asked again
	if servers := m.Servers(); len(servers) != 1 {
		t.Errorf("servers after it has gone: %v", servers)
	}
	if _, err := connect(); err == nil {
		t.Error("a connection was made to a worker as to a server")
	}
}

func TestWhoIsFoundAtAnothersAddressIsNotTakenForThat(t *testing.T) {
	m, d, connect := answering(Member{Node: "n2", Address: "1"})
	conn, err := connect()
	if err != nil {
		t.Fatal(err)
	}
	d.members = []Member{{Node: "n2", Address: "1"}, {Node: "n3", Address: "1"}} // says Consul
	if m := (lookup{m}); m.Get(cluster.NewClusterIdentity("n3", Machine)) != nil || m.Get(cluster.NewClusterIdentity("n2", Machine)) == nil {
		t.Error("what is for n3 goes to n2")
	}
	conn.Close()
	if _, err := connect(); err == nil {
		t.Error("n2 answers where n3 should, and is spoken to")
	}
}

func TestWhoWasRemovedIsNotSpokenTo(t *testing.T) {
	removed := errors.New("node n2 is another machine")
	m, _, connect := answering(Member{Node: "n2", Address: "1"})
	m.config.Who = func(tls.ConnectionState) (pki.Identity, error) { return n2, removed }
	if _, err := connect(); !errors.Is(err, removed) {
		t.Error(err)
	}
}

// stream is to a peer that says so many words, takes nothing, and never hangs up.
type stream struct {
	grpc.ClientStream
	ctx   context.Context //nolint:containedctx // as a stream has it
	words int
}

func (s *stream) SendMsg(any) error {
	<-s.ctx.Done()
	return s.ctx.Err()
}

func (s *stream) RecvMsg(m any) error {
	if s.words--; s.words >= 0 {
		return nil
	}
	return s.SendMsg(m)
}

func TestAPeerThatTakesNothingIsGivenUp(t *testing.T) {
	open := func(t *testing.T, words int) grpc.ClientStream {
		s, err := impatiently(t.Context(), nil, nil, "", func(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
			return &stream{ctx: ctx, words: words}, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	synctest.Test(t, func(t *testing.T) {
		if err := open(t, 0).RecvMsg(nil); err == nil {
			t.Error("it never said that it listens")
		}
		s := open(t, 1)
		if err := s.RecvMsg(nil); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- s.RecvMsg(nil) }()
		time.Sleep(time.Hour) // it has nothing to say
		select {
		case err := <-ended:
			t.Fatalf("a quiet peer was given up: %v", err)
		default:
		}
		if err := s.SendMsg(nil); err == nil {
			t.Error("it took nothing")
		}
		<-ended
	})
}

func TestWhatIsLost(t *testing.T) {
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
		if got := strings.Join(lost(newRoster(s.last), newRoster(s.now), s.broken), " "); got != s.want {
			t.Errorf("%q, want %q", got, s.want)
		}
	}
}
