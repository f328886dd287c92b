package discovery

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
)

var quiet = slog.New(slog.DiscardHandler)

// worker returns a Node whose agent has its TLS port at address. Actor messages use the next port.
func worker(name, address string, changes ...func(*corev1.Node)) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{pki.MachineAnnotation: "id-" + name, api.AddressAnnotation: address}}}
	for _, change := range changes {
		change(n)
	}
	return n
}

// server returns the Node of a control plane server.
func server(name, address string, changes ...func(*corev1.Node)) *corev1.Node {
	n := worker(name, address, changes...)
	n.Annotations[api.JournalAnnotation] = "journal-" + name
	return n
}

func unreachable(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable}} }

// newer makes n more recently created than the other Nodes.
func newer(n *corev1.Node) { n.CreationTimestamp = metav1.NewTime(time.Unix(1e9, 0)) }

func stateOf(t *testing.T, nodes ...*corev1.Node) *journal.State {
	t.Helper()
	state := journal.NewState(api.Decode)
	entry := journal.Entry{Epoch: journal.Epoch{Incarnation: state.Incarnation(), Term: 1}}
	for _, n := range nodes {
		value, err := api.Encode(n)
		if err != nil {
			t.Fatal(err)
		}
		entry.Changes = append(entry.Changes, journal.Change{Key: api.KeyOf(n), Value: value})
	}
	state, err := state.Apply(1, entry)
	if err != nil {
		t.Fatal(err)
	}
	return state
}

// merge combines the Nodes with the entries of a directory, which is an external member list such as Consul. Each name
// and address goes to the first source that has it: this node, a reachable Node, the directory, an unreachable Node.
func TestMerge(t *testing.T) {
	self := membership.Member{Node: "self", Address: "10.0.0.9:7421", TLS: "10.0.0.9:7420"}
	moved := membership.Member{Node: "a", Machine: "id-a", Address: "10.0.0.7:7421", TLS: "10.0.0.7:7420", Roles: []string{membership.Server}}
	for name, c := range map[string]struct {
		listed           []membership.Member // by the directory
		nodes            []*corev1.Node
		members, servers string // expected: NAME@ACTOR-ADDRESS, and TLS addresses in the order in which to try them
	}{
		"reachable servers come first": {
			nodes:   []*corev1.Node{server("a", "10.0.0.1:7420", unreachable), server("b", "10.0.0.2:9000"), worker("c", "10.0.0.3:7420")},
			members: "[a@10.0.0.1:7421 b@10.0.0.2:9001 c@10.0.0.3:7421 self@10.0.0.9:7421]", servers: "[10.0.0.2:9000 10.0.0.1:7420]",
		},
		"this node knows its own address": {
			nodes:   []*corev1.Node{worker("self", "10.0.0.1:7420"), server("former", "10.0.0.9:7420")},
			members: "[self@10.0.0.9:7421]", servers: "[]",
		},
		"a reachable Node overrides the directory, whose server is tried last": {
			listed: []membership.Member{moved, self}, nodes: []*corev1.Node{server("a", "10.0.0.1:7420")},
			members: "[a@10.0.0.1:7421 self@10.0.0.9:7421]", servers: "[10.0.0.1:7420 10.0.0.7:7420]",
		},
		"an entry cannot take the address of a reachable Node": {
			listed: []membership.Member{moved, self}, nodes: []*corev1.Node{worker("b", "10.0.0.7:7420")},
			members: "[b@10.0.0.7:7421 self@10.0.0.9:7421]", servers: "[10.0.0.7:7420]",
		},
		"an entry cannot take a server's role": {
			listed: []membership.Member{{Node: "a", Machine: "id-a", Address: moved.Address, TLS: moved.TLS}, self}, nodes: []*corev1.Node{server("a", moved.TLS)},
			members: "[a@10.0.0.7:7421 self@10.0.0.9:7421]", servers: "[10.0.0.7:7420]",
		},
		"servers that the directory confirms come first": {
			listed: []membership.Member{moved, self}, nodes: []*corev1.Node{server("a", moved.TLS), server("b", "10.0.0.2:7420", newer)},
			members: "[a@10.0.0.7:7421 b@10.0.0.2:7421 self@10.0.0.9:7421]", servers: "[10.0.0.7:7420 10.0.0.2:7420]",
		},
		"the directory overrides an unreachable Node": {
			listed: []membership.Member{moved, self}, nodes: []*corev1.Node{server("a", "10.0.0.1:7420", unreachable), server("b", "10.0.0.2:7420")},
			members: "[a@10.0.0.7:7421 b@10.0.0.2:7421 self@10.0.0.9:7421]", servers: "[10.0.0.7:7420 10.0.0.2:7420]",
		},
		// Among Nodes with the same address, a reachable Node wins, then a server, then the newest.
		"a lost node's address is reused": {
			nodes:   []*corev1.Node{server("a", "10.0.0.1:7420", unreachable), worker("b", "10.0.0.1:7420"), worker("c", "10.0.0.2:7420"), worker("d", "10.0.0.2:7420", newer)},
			members: "[b@10.0.0.1:7421 d@10.0.0.2:7421 self@10.0.0.9:7421]", servers: "[]",
		},
		"a worker claims a server's address": {
			nodes:   []*corev1.Node{worker("a", "10.0.0.1:7420", newer), server("b", "10.0.0.1:7420")},
			members: "[b@10.0.0.1:7421 self@10.0.0.9:7421]", servers: "[10.0.0.1:7420]",
		},
		// The address must be an IP, and port 65535 leaves no next port for actor messages.
		"Nodes without a usable address": {
			nodes:   []*corev1.Node{worker("a", ""), worker("b", "example.org:7420"), worker("c", "10.0.0.1:65535"), {ObjectMeta: metav1.ObjectMeta{Name: "d"}}},
			members: "[self@10.0.0.9:7421]", servers: "[]",
		},
	} {
		t.Run(name, func(t *testing.T) {
			members, servers := merge(self, c.listed, readNodes(stateOf(t, c.nodes...), quiet))
			var got []string
			for _, m := range members {
				got = append(got, m.Node+"@"+m.Address)
			}
			if fmt.Sprint(got) != c.members || fmt.Sprint(servers) != c.servers {
				t.Errorf("got members %v and servers %v, want %s and %s", got, servers, c.members, c.servers)
			}
		})
	}
}

func TestServerAddresses(t *testing.T) {
	behindNAT := func(n *corev1.Node) { n.Annotations[PublicAddressAnnotation] = "203.0.113.7:7420" }
	public, internal := ServerAddresses(stateOf(t, server("a", "10.0.0.1:7420", unreachable), server("b", "10.0.0.2:7420", behindNAT), worker("c", "10.0.0.3:7420", behindNAT)), quiet)
	if got := fmt.Sprint(public, internal); got != "[203.0.113.7:7420] [10.0.0.2:7420 10.0.0.1:7420]" {
		t.Errorf("got %s, want b's public address, then the internal addresses of b and the unreachable a", got)
	}
}

// Seeds are the server addresses that a node saves for its next start. Add supplies those of the join token, and
// replace those in the node's replica. The token's are kept until the replica has shown a change.
func TestSeeds(t *testing.T) {
	file := filepath.Join(t.TempDir(), "seeds.json")
	s := OpenSeeds(file, quiet)
	expect := func(what string, s *Seeds, want ...string) {
		t.Helper()
		if got := s.Addresses(); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	if err := s.Add([]string{"token"}); err != nil {
		t.Fatal(err)
	}
	s.replace(nil)
	expect("a restart before the first contact", OpenSeeds(file, quiet), "token")
	s.replace([]string{"outdated"})
	expect("a replica that may be older than the token", s, "outdated", "token")
	s.replace([]string{"b", "a"})
	expect("news from the cluster", s, "a", "b")
	expect("a restart", OpenSeeds(file, quiet), "a", "b")

	if err := os.WriteFile(file, []byte(`{"servers":["a"`), 0o600); err != nil {
		t.Fatal(err)
	}
	s = OpenSeeds(file, quiet)
	expect("a damaged file", s)
	s.replace([]string{"a"})
	expect("a repaired file", OpenSeeds(file, quiet), "a")
}
