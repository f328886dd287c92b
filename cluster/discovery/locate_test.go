package discovery

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// fixedDirectory is an external member list, such as Consul, that never changes.
type fixedDirectory struct {
	membership.Provider
	members []membership.Member
}

func (d fixedDirectory) Members() []membership.Member { return d.members }

// A node that has moved cannot update its Node until it is reached. Locate therefore prefers the address of an open
// connection, then the one that the node has claimed (see package identity), then the one listed in the directory, to
// the one published in the unreachable Node. Node a has the machine ID id-a. The helper server (discovery_test.go)
// builds its Node. Port 7420 is an agent's TLS port, and actor messages use the next port.
func TestLocate(t *testing.T) {
	const published, listed, connected, claimed = "10.0.0.1:7420", "10.0.0.2:7420", "10.0.0.3:7420", "10.0.0.4:7420"
	for name, c := range map[string]struct{ listedMachine, connected, claimed, want string }{
		"an entry of another host with the same name": {"other", "", "", published},
		"the directory overrides an unreachable Node": {"id-a", "", "", listed},
		"a connection overrides the directory":        {"id-a", connected, "", connected},
		"a claim overrides the directory":             {"id-a", "", claimed, claimed},
		"a connection overrides an earlier claim":     {"id-a", connected, claimed, connected},
	} {
		n := server("a", published, unreachable)
		claim, _ := netip.ParseAddrPort(c.claimed)
		p := New(Config{
			Self:      membership.Member{Node: "self"},
			Directory: fixedDirectory{members: []membership.Member{{Node: "a", Machine: c.listedMachine, TLS: listed, Address: "10.0.0.2:7421"}}},
			MovedTo:   func(string, string) netip.AddrPort { return claim },
			Connected: func(string) string { return c.connected },
		})
		p.nodes = readNodes(stateOf(t, n), quiet)
		if got := p.Locate(n); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
		if c.listedMachine != "id-a" {
			continue // actor messages are addressed by name only
		}
		actorPort := strings.NewReplacer(":7420", ":7421").Replace
		if got, want := p.LocateActors("a", actorPort(c.connected)), actorPort(c.want); got != want {
			t.Errorf("%s: got %s for actor messages, want %s", name, got, want)
		}
	}
}

// ListedServers are the servers in the directory, and the seeds are those in the node's replica of the cluster state.
// The replica gains one server in each round, and UnknownServers must return the rest.
func TestAListedServerIsUnknownUntilTheReplicaShowsIt(t *testing.T) {
	listed := []string{"203.0.113.1:7420", "203.0.113.2:7420"}
	seeds := OpenSeeds(filepath.Join(t.TempDir(), "seeds.json"), quiet)
	p := New(Config{Seeds: seeds, ListedServers: func() []string { return listed }})
	for known := range len(listed) + 1 {
		seeds.replace(listed[:known])
		if got := p.UnknownServers(); !slices.Equal(got, listed[known:]) {
			t.Errorf("unknown servers: got %v, want %v", got, listed[known:])
		}
	}
}
