package members

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// leader is a fake client for the leader. Its calls return err.
type leader struct {
	messages.MembersClient
	err error
}

func (l leader) ListMembers(context.Context, *messages.ListMembers, ...grpc.CallOption) (*messages.MemberList, error) {
	return &messages.MemberList{Cluster: "as the leader says"}, l.err
}

// hub returns a replica of the cluster state with the given Nodes.
func hub(t *testing.T, nodes ...*corev1.Node) *journal.Hub {
	t.Helper()
	e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}}
	for _, n := range nodes {
		n.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}
		value, err := api.Encode(n)
		if err != nil {
			t.Fatal(err)
		}
		e.Changes = append(e.Changes, journal.Change{Key: api.Key{Resource: "nodes", Name: n.Name}, Value: value})
	}
	s, err := journal.NewState(api.Decode).Apply(1, e)
	if err != nil {
		t.Fatal(err)
	}
	return journal.NewHub(s)
}

// node returns a server with that journal (Raft) ID, or a worker node if the ID is empty.
func node(name, journal string, ready corev1.ConditionStatus, cordoned bool) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{api.AddressAnnotation: name + ":1"}}}
	if journal != "" {
		n.Annotations[api.JournalAnnotation] = journal
	}
	n.Spec.Unschedulable = cordoned
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	n.Status.NodeInfo.KubeletVersion = "v1"
	return n
}

// Only the leader knows the servers' replication lag. A follower forwards the call, and falls back to its own list
// without the lag. The Raft server 9 has no Node and is left out. a is the leader, b a cordoned server without a vote,
// and c a worker node. The incarnation and term are those that hub stores.
func TestListMembersOnLeaderAndFollower(t *testing.T) {
	h := hub(t, node("a", "1", corev1.ConditionTrue, false), node("b", "2", corev1.ConditionFalse, true), node("c", "", corev1.ConditionUnknown, false))
	leads := true
	d := Deps{
		Cluster: "main", Hub: h, Epoch: h.Snapshot().Epoch, Leads: func() bool { return leads },
		Servers: func() []JournalServer {
			return []JournalServer{{ID: "1", Voter: true, Leader: true}, {ID: "2", LastContact: 2 * time.Second, Lag: 7}, {ID: "9"}}
		},
	}
	want := func(name, text string) {
		t.Helper()
		got, err := New(d).ListMembers(t.Context(), &messages.ListMembers{})
		if err != nil {
			t.Fatal(err)
		}
		wanted := &messages.MemberList{}
		if err := prototext.Unmarshal([]byte(text), wanted); err != nil {
			t.Fatal(err)
		}
		if prototext.Format(got) != prototext.Format(wanted) {
			t.Errorf("%s: unexpected member list:\n%s", name, prototext.Format(got))
		}
	}
	all := `cluster: "main" leader: "a" incarnation: 1 term: 1
		members { node: "a" roles: "server" roles: "node" address: "a:1" state: "Ready" version: "v1" journal: "voter" lag: 0 last_contact {} }
		members { node: "b" roles: "server" roles: "node" address: "b:1" state: "NotReady,SchedulingDisabled" version: "v1" journal: "follower" %s last_contact { seconds: 2 } }
		members { node: "c" roles: "node" address: "c:1" state: "Unknown" version: "v1" }`
	with := func(lag string) string { return strings.Replace(all, "%s", lag, 1) }
	want("the leader", with("lag: 7"))
	leads = false
	d.Leader = func() (messages.MembersClient, error) { return leader{}, nil }
	want("a follower forwards the call", `cluster: "as the leader says"`)
	d.Leader = func() (messages.MembersClient, error) { return leader{err: errors.New("gone")}, nil }
	want("the leader does not answer", with(""))
	d.Leader = func() (messages.MembersClient, error) { return nil, errors.New("none") }
	want("there is no leader", with(""))
}

// A single node that does not lead yet has no other leader to refer to. Unavailable tells the client to retry.
func TestRestoreIsUnavailableOnAStartingSingleNode(t *testing.T) {
	s := New(Deps{Leads: func() bool { return false }})
	if err := s.RestoreSnapshot(nil); status.Code(err) != codes.Unavailable {
		t.Errorf("restore: %v, want Unavailable", err)
	}
}

// Without a leader nothing updates the Nodes, so their Ready conditions cannot be trusted. Only the server a responds.
// b is cordoned, and c is a worker node.
func TestWithoutALeaderOnlyRespondingServersAreReady(t *testing.T) {
	h := hub(t, node("a", "1", corev1.ConditionTrue, false), node("b", "2", corev1.ConditionTrue, true), node("c", "", corev1.ConditionTrue, false))
	l, err := New(Deps{
		Cluster: "main", Hub: h, Epoch: h.Snapshot().Epoch, Leads: func() bool { return false },
		Leader:     func() (messages.MembersClient, error) { return nil, errors.New("none") },
		Servers:    func() []JournalServer { return []JournalServer{{ID: "1", Voter: true}, {ID: "2", Voter: true}} },
		Responding: func() []string { return []string{"1"} },
	}).ListMembers(t.Context(), &messages.ListMembers{})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"Ready", "Unknown,SchedulingDisabled", "Unknown"} {
		if m := l.Members[i]; m.State != want {
			t.Errorf("%s is %s, want %s", m.Node, m.State, want)
		}
	}
}

// The server a was unreachable when the quorum was lost, and has returned. The Nodes of b and d are deleted.
func TestEveryVoterIsListedAsMissingOrNot(t *testing.T) {
	h := hub(t, node("a", "1", corev1.ConditionUnknown, false), node("c", "3", corev1.ConditionTrue, false))
	servers := []JournalServer{{ID: "1", Voter: true}, {ID: "2", Node: "b", Voter: true}, {ID: "3", Node: "c", Voter: true}, {ID: "4", Node: "d"}}
	l, err := New(Deps{
		Cluster: "main", Hub: h, Epoch: h.Snapshot().Epoch, Leads: func() bool { return false },
		Leader:     func() (messages.MembersClient, error) { return nil, errors.New("none") },
		Servers:    func() []JournalServer { return servers },
		Responding: func() []string { return []string{"1"} },
	}).ListMembers(t.Context(), &messages.ListMembers{})
	var got []string
	for _, m := range l.GetMembers() {
		got = append(got, m.Node+" "+m.Journal+" "+m.State)
	}
	if want := "a voter NotReady, b voter Unknown, c voter Unknown"; err != nil || strings.Join(got, ", ") != want {
		t.Errorf("got %q, %v; want %s", got, err, want)
	}
}

// The other servers no longer respond to a removed one, which must not report that as a loss of quorum.
func TestARemovedServerReportsItsRemoval(t *testing.T) {
	h := hub(t, node("b", "2", corev1.ConditionTrue, false))
	l, err := New(Deps{
		Cluster: "main", Hub: h, Epoch: h.Snapshot().Epoch, Leads: func() bool { return false },
		Leader:     func() (messages.MembersClient, error) { return nil, errors.New("none") },
		Servers:    func() []JournalServer { return []JournalServer{{ID: "2", Voter: true}} },
		Responding: func() []string { return []string{"1"} },
		Removed:    func() bool { return true },
	}).ListMembers(t.Context(), &messages.ListMembers{})
	if status.Code(err) != codes.FailedPrecondition {
		t.Errorf("got %v, %v; want FailedPrecondition", l, err)
	}
}

// A witness is a server that runs no workloads, so it lacks the role "node".
func TestAWitnessIsListedWithItsRole(t *testing.T) {
	n := node("w", "1", corev1.ConditionTrue, false)
	witness.Set(n, true)
	h := hub(t, n)
	l, err := New(Deps{
		Cluster: "main", Hub: h, Epoch: h.Snapshot().Epoch, Leads: func() bool { return true },
		Servers: func() []JournalServer { return []JournalServer{{ID: "1", Voter: true, Leader: true}} },
	}).ListMembers(t.Context(), &messages.ListMembers{})
	if err != nil || strings.Join(l.Members[0].Roles, ",") != "server,witness" {
		t.Errorf("got %v, %v; want the roles server and witness", l, err)
	}
}
