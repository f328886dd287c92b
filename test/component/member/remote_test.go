//go:build integration

package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/remote"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A node forwards writes through its link actor to the leader's gate actor, in Envelope messages. The fixture b is in
// node_test.go. Node a is the leader unless b.leader is set; it acknowledges every commit, and its read index is
// always 42.
//
// b.start starts servers, b.run one node in this process, and b.spawn one in a child process. written counts the
// commits that a node has received as the leader. withEachProvider repeats a test with discovery through Consul, Node
// objects and both.

// createPod returns a commit that creates a pod with an annotation of size bytes.
func createPod(id string, size int) *command.Commit {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p", Annotations: map[string]string{"x": strings.Repeat("x", size)}}}
	return &command.Commit{ID: id, Author: command.Author{Actor: "test"}, Changes: []command.Change{
		{Op: command.Create, Key: api.Key{Resource: "pods", Namespace: "default", Name: "p"}, Object: pod},
	}}
}

// write sends a commit to the leader through the link of m, and retries until it succeeds.
func write(t testing.TB, m *testNode, id string) {
	t.Helper()
	must.EventuallySucceed(t, waitTimeout, "a write through "+m.Node, func() error {
		done, err := m.storage.Commit(context.Background(), createPod(id, 10))
		if err != nil {
			return err
		}
		return done.Err
	})
}

func TestRequestsReachTheLeader(t *testing.T) { withEachProvider(t, testRequestsReachTheLeader) }

func testRequestsReachTheLeader(t *testing.T, b *fixture) {
	all := b.start("a", "b", "c")
	for _, m := range all[1:] {
		write(t, m, "by "+m.Node)
		if n, err := m.storage.ReadIndex(context.Background()); err != nil || n != 42 {
			t.Errorf("%s: ReadIndex returned %d, %v; want 42", m.Node, n, err)
		}
	}
	// A node that does not know the leader queries a server.
	s := b.nodeConfig("d")
	s.Leader = ""
	d := b.run(s)
	b.waitForMembers("a b c d", d)
	write(t, d, "without a known leader")
	if n := all[0].written.Load(); n < 3 {
		t.Errorf("the leader received %d commits, want at least 3", n)
	}
}

// Concurrent commits of 3 MiB must get through, and one of 20 MiB must be rejected, because an envelope holds at most
// 16 MiB.
func TestBigMessages(t *testing.T) {
	b := newFixture(t, startConsul(t, ""))
	all := b.start("a", "b")
	var requests sync.WaitGroup
	for i := range 16 {
		requests.Go(func() {
			done, err := all[1].storage.Commit(context.Background(), createPod(fmt.Sprint(i), 3<<20))
			switch {
			case errors.Is(err, journal.ErrUnknownOutcome) || err == nil && errors.Is(done.Err, journal.ErrUnknownOutcome): // a timeout on a slow host
			case err != nil || done.Err != nil || len(done.Results) != 1:
				t.Errorf("commit %d returned %v, %v; want one result", i, done, err)
			}
		})
	}
	requests.Wait()
	must.EventuallySucceed(t, waitTimeout, "a large commit succeeds", func() error { // it queues behind the earlier commits
		done, err := all[1].storage.Commit(context.Background(), createPod("big", 3<<20))
		if err != nil {
			return err
		}
		if done.Err == nil && len(done.Results[0].Object.GetAnnotations()["x"]) != 3<<20 {
			t.Error("the returned annotation has a different size")
		}
		return done.Err
	})
	done, err := all[1].storage.Commit(context.Background(), createPod("too big", 20<<20))
	if err != nil || !apierrors.IsRequestEntityTooLargeError(done.Err) {
		t.Errorf("an oversized commit returned %v, %v; want RequestEntityTooLarge", done, err)
	}
}

// The link allows 1,024 requests in flight. Those that it has sent time out with an unknown outcome, and the excess is
// rejected with TooManyRequests.
func TestStalledLeaderCausesBackpressure(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	b.leader = "z"
	m := b.run(b.nodeConfig("a", membership.Server))
	leader := b.spawn(b.nodeConfig("z", membership.Server))
	b.waitForMembers("a z", m)
	write(t, m, "before")
	leader.freeze()
	var busy, unknown, other atomic.Int64
	var requests sync.WaitGroup
	for i := range 3000 {
		requests.Go(func() {
			done, err := m.storage.Commit(context.Background(), createPod(fmt.Sprint(i), 1<<10))
			switch {
			case err == nil && apierrors.IsTooManyRequests(done.Err):
				busy.Add(1)
			case err == nil && errors.Is(done.Err, journal.ErrUnknownOutcome):
				unknown.Add(1)
			default:
				other.Add(1)
				t.Logf("commit %d: %v %v", i, done, err)
			}
		})
	}
	requests.Wait()
	if unknown.Load() < 1024 || busy.Load() == 0 {
		t.Errorf("%d busy, %d unknown, %d other; want some busy and at least 1024 unknown", busy.Load(), unknown.Load(), other.Load())
	}
	leader.signal(syscall.SIGCONT)
	write(t, m, "after")
}

func TestWritesResumeAfterLeaderRestarts(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	b.leader = "z"
	m := b.run(b.nodeConfig("a", membership.Server))
	leader := b.spawn(b.nodeConfig("z", membership.Server))
	b.waitForMembers("a z", m)
	write(t, m, "before")
	leader.kill()
	done, err := m.storage.Commit(context.Background(), createPod("x", 10))
	if err != nil || done.Err == nil {
		t.Errorf("a commit to a killed leader returned %v, %v; want a failed result", done, err)
	}
	b.spawn(b.nodeConfig("z", membership.Server)) // at another address
	write(t, m, "after")
}

// A node that registers under the leader's name without its certificate receives no requests.
func TestImpostorReceivesNoWrites(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	s := b.nodeConfig("a", membership.Server)
	s.CertifiedAs = "evil"
	impostor := b.run(s)
	m := b.run(b.nodeConfig("b", membership.Server))
	b.waitForMembers("a b", m, impostor)
	done, err := m.storage.Commit(context.Background(), createPod("secret", 10))
	if err != nil || done.Err == nil || impostor.written.Load() != 0 {
		t.Errorf("Commit returned %v, %v, and the impostor received %d commits; want a failed result and none", done, err, impostor.written.Load())
	}
}

// A node can register any role in Consul. Writes can contain Secrets, so only certified servers may receive or
// acknowledge them. The tests' authenticate (authority_test.go) treats the name "worker" as a worker's certificate.
func TestWorkerRegisteredAsServerReceivesNoWrites(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	s := b.nodeConfig("worker", membership.Server)
	s.Leader = "worker"
	worker := b.run(s)
	s = b.nodeConfig("a", membership.Server)
	s.Leader = "" // so the node queries the servers for the leader
	m := b.run(s)
	b.waitForMembers("a worker", m, worker)
	done, err := m.storage.Commit(context.Background(), createPod("secret", 10))
	if err != nil || done.Err == nil || worker.written.Load() != 0 {
		t.Errorf("Commit returned %v, %v, and the worker received %d commits; want a failed result and none", done, err, worker.written.Load())
	}
}

func TestConnectionWithoutHandshakeIsClosed(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	m := b.run(b.nodeConfig("a", membership.Server))
	conn, err := net.Dial("tcp", m.membership.Members()[0].Address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	var timeout net.Error
	if _, err := io.Copy(io.Discard, conn); errors.As(err, &timeout) && timeout.Timeout() {
		t.Error("the idle connection is still open after a minute")
	}
}

func TestAForeignCertificateIsRefused(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	m := b.run(b.nodeConfig("a", membership.Server))
	address := m.membership.Members()[0].Address
	foreign, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	stranger, err := foreign.issue("a")
	if err != nil {
		t.Fatal(err)
	}
	anyServer := func(certificates ...tls.Certificate) *tls.Config {
		return &tls.Config{Certificates: certificates, InsecureSkipVerify: true, NextProtos: []string{"h2"}}
	}
	for name, config := range map[string]*tls.Config{"another CA's": anyServer(stranger.own), "none": anyServer()} {
		conn, err := tls.Dial("tcp", address, config)
		if err == nil { // with TLS 1.3, the rejection arrives with the first read
			_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
			_, err = conn.Read(make([]byte, 1))
			conn.Close()
		}
		var timeout net.Error
		if err == nil || errors.As(err, &timeout) && timeout.Timeout() {
			t.Errorf("%s: the connection was not rejected: %v", name, err)
		}
	}
	plain, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(anyServer(stranger.own))))
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if stream, err := remote.NewRemotingClient(plain).Receive(ctx); err == nil {
		if _, err := stream.Recv(); status.Code(err) != codes.Unavailable {
			t.Errorf("the stream failed with %v, want Unavailable", err)
		}
	}
}

// Messages from an authenticated node that are not valid envelopes must not affect the process, its
// actors or other nodes.
func TestInvalidRemoteMessagesAreDropped(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	all := b.start("a", "b")
	leader := all[0]
	address := leader.membership.Gate("a").Address
	rogue, err := b.ca.issue("rogue")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(rogue.client(membership.Member{Node: "a"}))))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := remote.NewRemotingClient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := client.ListProcesses(ctx, &remote.ListProcessesRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a diagnostic call returned %v, want PermissionDenied", err)
	}
	if _, err := client.GetProcessDiagnostics(ctx, &remote.GetProcessDiagnosticsRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a diagnostic call returned %v, want PermissionDenied", err)
	}
	var over atomic.Bool
	victim, err := leader.system.Root.SpawnNamed(actor.PropsFromFunc(func(ctx actor.Context) {
		switch m := ctx.Message().(type) {
		case *actor.Started:
		default:
			if !over.Load() {
				t.Errorf("an actor received an unexpected %T", m)
			}
		}
	}), "victim")
	if err != nil {
		t.Fatal(err)
	}
	envelope := func(e *messages.Envelope) []byte {
		data, err := proto.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	other := all[1].membership.Gate("b")
	for name, m := range map[string]*remote.MessageBatch{
		"an unknown type":              batch("nobody.Knows", victim, []byte("x")),
		"Stop":                         batch("actor.Stop", victim, nil),
		"PoisonPill":                   batch("actor.PoisonPill", victim, nil),
		"Watch":                        batch("actor.Watch", victim, nil),
		"Terminated":                   batch("actor.Terminated", victim, nil),
		"to the activator":             batch("remote.ActorPidRequest", actor.NewPID(address, "activator"), []byte{}),
		"an envelope to an actor":      batch("troupe.v1.Envelope", victim, envelope(&messages.Envelope{Version: 1})),
		"an envelope for another node": batch("troupe.v1.Envelope", actor.NewPID(other.Address, "victim"), envelope(&messages.Envelope{Version: 1})),
		"an unknown envelope kind":     batch("troupe.v1.Envelope", actor.NewPID(other.Address, actors.GatePath), envelope(&messages.Envelope{Version: 1, Kind: 99})),
		"an unknown envelope version":  batch("troupe.v1.Envelope", actor.NewPID(address, actors.GatePath), envelope(&messages.Envelope{Version: 99, Kind: 1})),
		"a malformed commit":           batch("troupe.v1.Envelope", actor.NewPID(address, actors.GatePath), envelope(&messages.Envelope{Version: 1, Kind: 1, Body: []byte("x")})),
		"a malformed envelope":         batch("troupe.v1.Envelope", actor.NewPID(address, actors.GatePath), []byte("nonsense")),
		"batch indexes out of range":   {Envelopes: []*remote.MessageEnvelope{{TypeId: 7, Target: 9, Sender: 4}}},
	} {
		t.Run(name, func(t *testing.T) {
			stream, err := client.Receive(ctx)
			if err != nil {
				t.Fatal(err)
			}
			connect := &remote.RemoteMessage{MessageType: &remote.RemoteMessage_ConnectRequest{ConnectRequest: &remote.ConnectRequest{
				ConnectionType: &remote.ConnectRequest_ServerConnection{ServerConnection: &remote.ServerConnection{SystemId: "rogue", Address: "127.0.0.1:1"}},
			}}}
			for _, in := range []*remote.RemoteMessage{connect, {MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: m}}, connect} {
				if err := stream.Send(in); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 { // the responses to both connect requests
				if _, err := stream.Recv(); err != nil {
					t.Fatalf("the stream has ended: %v", err)
				}
			}
			if err := stream.CloseSend(); err != nil {
				t.Error(err)
			}
		})
	}
	if n := leader.written.Load() + all[1].written.Load(); n != 0 {
		t.Errorf("the registries received %d commits, want none", n)
	}
	write(t, all[1], "after all that")
	over.Store(true)
	leader.system.Root.Stop(victim)
}

func batch(typeName string, target *actor.PID, data []byte) *remote.MessageBatch {
	return &remote.MessageBatch{
		TypeNames: []string{typeName}, Targets: []*actor.PID{target}, Senders: []*actor.PID{target},
		Envelopes: []*remote.MessageEnvelope{{MessageData: data, Sender: 1}},
	}
}
