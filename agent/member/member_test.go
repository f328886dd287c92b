package member

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

// A node with its own cluster state must be purged before it joins as a server. The refusal must come before any
// request, which would use up the token. The canceled context makes the worker's join fail for another reason.
func TestANodeWithAJournalDoesNotJoinAsAServer(t *testing.T) {
	o := &settings.Settings{}
	o.DataDir = t.TempDir()
	if err := os.Mkdir(filepath.Join(o.DataDir, datadir.JournalDir), 0o700); err != nil {
		t.Fatal(err)
	}
	store, err := pki.Open(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for role, wantPurgeAdvice := range map[pki.Role]bool{pki.RoleServer: true, pki.RoleNode: false} {
		o.Join = pki.NewToken(role, [32]byte{}).Text()
		if err := (&Cluster{settings: o, log: slog.New(slog.DiscardHandler), store: store}).join(canceled); err == nil || strings.Contains(err.Error(), "troupe down --purge") != wantPurgeAdvice {
			t.Errorf("as %s: got %v, want an error with advice to purge=%t", role, err, wantPurgeAdvice)
		}
	}
}

func TestSharedConnectionsAreReplacedAfterARenewal(t *testing.T) {
	dir := t.TempDir()
	sealer, err := seal.Load(filepath.Join(dir, datadir.SealKey))
	must.Succeed(t, err)
	store, err := pki.Open(filepath.Join(dir, datadir.PKIDir), nil)
	must.Succeed(t, err)
	ca, err := store.Found(sealer, pki.Cluster{Name: "test", Domain: "cluster.local"}, "s1")
	must.Succeed(t, err)
	c := &Cluster{store: store, conns: map[string]*grpc.ClientConn{}}
	connection := func() *grpc.ClientConn {
		conn, err := c.connection("127.0.0.1:1") // gRPC dials only for a call
		must.Succeed(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	first := connection()
	if connection() != first {
		t.Error("the connection is not shared")
	}
	must.Succeed(t, store.IssueOwn(ca))
	if connection() == first {
		t.Error("the connection with the old certificate is still used")
	}
}

// The cache lists the Nodes that have a journal (Raft) ID, shown here as NAME=ID. A Node without one is a worker node,
// whose changes must not rebuild the list. The hub is the node's replica of the cluster state, and a change without a
// value is a deletion.
func TestServerNodesFollowTheReplica(t *testing.T) {
	hub := journal.NewHub(journal.NewState(api.Decode))
	apply := func(c journal.Change) {
		t.Helper()
		state := hub.Snapshot()
		next, err := state.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: state.Incarnation(), Term: 1}, Base: state.Seq(), Changes: []journal.Change{c}})
		if err != nil {
			t.Fatal(err)
		}
		hub.Publish(next)
	}
	set := func(name, journalID string) {
		t.Helper()
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{api.JournalAnnotation: journalID}}}
		value, err := api.Encode(n)
		if err != nil {
			t.Fatal(err)
		}
		apply(journal.Change{Key: api.KeyOf(n), Value: value})
	}
	var cache serverNodes
	expect := func(want string) []*corev1.Node {
		t.Helper()
		nodes := cache.list(hub)
		var got []string
		for _, n := range nodes {
			got = append(got, n.Name+"="+n.Annotations[api.JournalAnnotation])
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("servers are %v, want %s", got, want)
		}
		return nodes
	}
	expect("")
	set("b", "1")
	before := expect("b=1")
	set("a", "")
	if after := expect("b=1"); &after[0] != &before[0] {
		t.Error("a worker's change caused a scan")
	}
	set("a", "2")
	set("b", "3")
	expect("a=2 b=3")
	set("a", "")
	expect("b=3")
	apply(journal.Change{Key: api.Key{Resource: "nodes", Name: "b"}})
	expect("")
}
