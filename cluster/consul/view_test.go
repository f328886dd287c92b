package consul

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// A view is the member list that node n1 derives from Consul's records. A member that Consul stops listing is probed,
// and removed only if the probe fails. After an outage, or if half of the members disappear together, the probes wait
// for a grace period of one TTL, because Consul has probably lost the registrations.

const ttl = 2 * time.Second

var start = time.Unix(1_700_000_000, 0)

// registration returns the healthy Consul record of node n. Life identifies one run of its agent, and Created is
// Consul's index at registration.
func registration(n int) record {
	return record{
		Member:  membership.Member{Node: fmt.Sprintf("n%d", n), Machine: fmt.Sprintf("m%d", n), Cluster: "c1", Address: fmt.Sprintf("10.0.0.%d:7421", n)},
		Life:    fmt.Sprintf("life%d", n),
		Passing: true, Created: uint64(n),
	}
}

func registrations(ns ...int) (all []record) {
	for _, n := range ns {
		all = append(all, registration(n))
	}
	return all
}

// nodes returns the names of the other members in v.
func nodes(v *view) string {
	var names []string
	for _, r := range v.all() {
		if r.Node != v.self.Node {
			names = append(names, r.Node)
		}
	}
	return strings.Join(names, " ")
}

// update applies records to v. Only the probes of the nodes in alive succeed.
func update(v *view, now time.Time, records []record, alive string) (warnings []string) {
	toProbe, warnings := v.update(now, records)
	for _, r := range toProbe {
		v.recordProbe(now, r, slices.Contains(strings.Fields(alive), r.Node))
	}
	return warnings
}

// In each step, records is what Consul lists, and want names the members other than n1. After a successful probe, the
// next is due one TTL later, and that interval doubles each time.
func TestViewTracksMembers(t *testing.T) {
	type step struct {
		after   time.Duration // since the step before
		outage  bool          // the request to Consul fails
		records []record
		alive   string // the nodes whose probes succeed
		want    string
	}
	for name, steps := range map[string][]step{
		"a node leaves and returns": {
			{records: registrations(1, 2, 3, 4, 5), want: "n2 n3 n4 n5"},
			{after: ttl, records: registrations(1, 3, 4, 5), want: "n3 n4 n5"},
			{records: registrations(1, 2, 3, 4, 5), want: "n2 n3 n4 n5"},
		},
		"one of two nodes leaves": {
			{records: registrations(1, 2), want: "n2"},
			{after: ttl, records: registrations(1), want: ""},
		},
		"half disappear and one returns within the TTL": {
			{records: registrations(1, 2, 3, 4), want: "n2 n3 n4"},
			{after: ttl, records: registrations(1, 2), want: "n2 n3 n4"},
			{after: ttl / 2, records: registrations(1, 2, 3), want: "n2 n3 n4"},
			{after: ttl / 2, records: registrations(1, 2, 3), want: "n2 n3"},
		},
		"most disappear and are removed after the TTL": {
			{records: registrations(1, 2, 3, 4), want: "n2 n3 n4"},
			{after: ttl, records: registrations(1), want: "n2 n3 n4"},
			{after: ttl - 1, records: registrations(1), want: "n2 n3 n4"},
			{after: 1, records: registrations(1), want: ""},
		},
		"a node leaves during the grace period of others": {
			{records: registrations(1, 2, 3, 4, 5, 6), want: "n2 n3 n4 n5 n6"},
			{after: ttl, records: registrations(1, 2, 3), want: "n2 n3 n4 n5 n6"},
			{after: ttl / 2, records: registrations(1, 2), want: "n2 n4 n5 n6"},
			{after: ttl / 2, records: registrations(1, 2), want: "n2"},
		},
		"Consul returns without data": {
			{records: registrations(1, 2, 3), want: "n2 n3"},
			{after: time.Hour, outage: true, want: "n2 n3"},
			{after: time.Hour, records: nil, want: "n2 n3"},
			{after: ttl / 4, records: registrations(2), want: "n2 n3"},
			{after: ttl / 4, records: registrations(1, 2, 3), want: "n2 n3"},
			{after: time.Hour, records: registrations(1, 2, 3), want: "n2 n3"},
		},
		"a node leaves during an outage": {
			{records: registrations(1, 2, 3), want: "n2 n3"},
			{after: time.Hour, outage: true, want: "n2 n3"},
			{after: time.Hour, records: registrations(1, 2), want: "n2 n3"},
			{after: ttl, records: registrations(1, 2), want: "n2"},
		},
		"a second outage extends the grace period": {
			{records: registrations(1, 2, 3), want: "n2 n3"},
			{outage: true, want: "n2 n3"},
			{records: registrations(1), want: "n2 n3"},
			{after: ttl - 1, outage: true, want: "n2 n3"},
			{after: time.Minute, records: registrations(1), want: "n2 n3"},
			{after: ttl - 1, records: registrations(1), want: "n2 n3"},
			{after: 1, records: registrations(1), want: ""},
		},
		"a node joins during a grace period": {
			{records: registrations(1, 2), want: "n2"},
			{outage: true, want: "n2"},
			{records: registrations(1, 3), want: "n2 n3"},
		},
		"a node's Consul agent restarts": {
			{records: registrations(1, 2, 3), want: "n2 n3"},
			{after: ttl, records: registrations(1, 3), alive: "n2", want: "n2 n3"},
			{after: ttl / 2, records: registrations(1, 3), want: "n2 n3"},
			{after: ttl / 2, records: registrations(1, 2, 3), want: "n2 n3"},
			{after: ttl, records: registrations(1, 3), want: "n3"},
		},
		"an unlisted node stops": {
			{records: registrations(1, 2, 3), want: "n2 n3"},
			{after: ttl, records: registrations(1, 3), alive: "n2", want: "n2 n3"},
			{after: ttl, records: registrations(1, 3), alive: "n2", want: "n2 n3"},
			{after: ttl, records: registrations(1, 3), want: "n2 n3"}, // the probes have backed off
			{after: ttl, records: registrations(1, 3), want: "n3"},
		},
		"most nodes lose write permission": {
			{records: registrations(1, 2, 3, 4), want: "n2 n3 n4"},
			{after: ttl, records: registrations(1), want: "n2 n3 n4"},
			{after: ttl, records: registrations(1), alive: "n2 n3", want: "n2 n3"},
		},
		"a critical node is not a member": {
			{records: []record{registration(1), registration(2), func() record { r := registration(3); r.Passing = false; return r }()}, want: "n2"},
		},
		"a node moves from one Consul agent to another": {
			{records: []record{registration(2), func() record { r := registration(2); r.Created = 9; return r }()}, want: "n2"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			v := newView(registration(1), ttl, nil)
			v.unavailable = false
			now := start
			for i, s := range steps {
				now = now.Add(s.after)
				if s.outage {
					v.markUnavailable()
				} else if warned := update(v, now, s.records, s.alive); warned != nil {
					t.Errorf("step %d warns %q", i, warned)
				}
				if got := nodes(v); got != s.want {
					t.Errorf("step %d: members are %q, want %q", i, got, s.want)
				}
				if again := v.nextProbe(); !again.IsZero() && again.Before(now) {
					t.Errorf("step %d: the next probe is overdue by %s", i, now.Sub(again))
				}
			}
		})
	}
}

func TestViewStartsFromCachedMembers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "known.json")
	if err := writeCache(file, registrations(1, 2, 3)); err != nil {
		t.Fatal(err)
	}
	known, err := loadCache(file)
	if err != nil {
		t.Fatal(err)
	}
	// A cached member of another cluster must be ignored.
	foreign := registration(4)
	foreign.Cluster = "c2"
	v := newView(registration(1), ttl, append(known, foreign))
	if got := nodes(v); got != "n2 n3" {
		t.Errorf("initial members are %q, want n2 n3", got)
	}
	update(v, start, nil, "") // Consul has lost its data
	if got := nodes(v); got != "n2 n3" {
		t.Errorf("members after an empty listing are %q, want n2 n3", got)
	}
	update(v, start.Add(ttl), registrations(1, 3), "")
	if got := nodes(v); got != "n3" {
		t.Errorf("members after the TTL are %q, want n3", got)
	}
	if known, err := loadCache(filepath.Join(t.TempDir(), "none")); known != nil || err != nil {
		t.Errorf("loading a missing file returned %v, %v; want no members and no error", known, err)
	}
}

// protoactor blocks the ID of a member that has left, so the member could not return under that ID.
func TestReturningMemberGetsNewID(t *testing.T) {
	v := newView(registration(1), ttl, nil)
	seen := map[string]bool{}
	now := start
	for range 3 {
		now = now.Add(time.Minute)
		update(v, now, registrations(1, 2, 3), "")
		for _, r := range v.all() {
			if r.Node == "n2" {
				if id := v.id(r); seen[id] {
					t.Errorf("member ID %s was reused", id)
				} else {
					seen[id] = true
				}
			}
		}
		now = now.Add(time.Minute)
		update(v, now, registrations(1, 3), "")
	}
}

func TestNameConflictsAreReportedOnce(t *testing.T) {
	foreign, sameName := registration(4), registration(5)
	foreign.Cluster = "c2"
	sameName.Node = "n2"
	v := newView(registration(1), ttl, nil)
	got := update(v, start, append(registrations(1, 2, 3), foreign, sameName), "")
	want := []string{
		`another cluster with the same name is registered in Consul: c2, with node n4 at 10.0.0.4:7421; its nodes are ignored: rename one of the two clusters (--cluster)`,
		`two nodes have the name "n2": m2 at 10.0.0.2:7421, and m5 at 10.0.0.5:7421, which is ignored: rename one of the two nodes (--name)`,
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
	if again := update(v, start, append(registrations(1, 2, 3), foreign, sameName), ""); again != nil {
		t.Errorf("warnings were repeated: %q", again)
	}
	if got := nodes(v); got != "n2 n3" {
		t.Errorf("members are %q, want n2 n3", got)
	}
}

// listed reports whether Consul has this run of the agent (itself), and whether another agent has replaced it
// (another). The cases run in order: until this run has been listed, another run counts as its predecessor.
func TestViewDetectsReplacedRegistration(t *testing.T) {
	v := newView(registration(1), ttl, nil)
	copied := registration(1)
	copied.Life = "another"
	for _, c := range []struct {
		name            string
		records         []record
		itself, another bool
	}{
		{"a previous run is listed", append(registrations(2), copied), false, false},
		{"listed", registrations(1, 2), true, false},
		{"unlisted", registrations(2), false, false},
		{"replaced", append(registrations(2), copied), false, true},
		{"both", append(registrations(1), copied), true, false},
	} {
		if itself, another := v.listed(c.records); itself != c.itself || another != c.another {
			t.Errorf("%s: listed returned %t, %t; want %t, %t", c.name, itself, another, c.itself, c.another)
		}
	}
}

func TestNewValidatesConfig(t *testing.T) {
	self := registration(1).Member
	for want, c := range map[string]Config{
		"name is empty":         {Address: "127.0.0.1", Self: self},
		"no Consul address":     {Name: "x", Self: self},
		"read the Consul token": {Name: "x", Address: "127.0.0.1", Self: self, TokenFile: filepath.Join(t.TempDir(), "none")},
		"machine ID":            {Name: "x", Address: "127.0.0.1"},
	} {
		if _, err := New(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New returned %v, want an error with %q", err, want)
		}
	}
	for _, address := range []string{"127.0.0.1", "127.0.0.1:8500", "http://127.0.0.1:8500", "https://consul.example:8501", "::1", "[::1]:8500", "unix:///run/consul.sock"} {
		p, err := New(Config{Name: "x", Address: address, Self: self})
		if err != nil {
			t.Errorf("%s: %v", address, err)
			continue
		}
		if !slices.EqualFunc(p.Members(), []membership.Member{self}, membership.Member.Equal) {
			t.Errorf("initial members are %v, want only this node", p.Members())
		}
	}
}

// The node that registered first keeps a contested name, and its newest registration wins.
func TestSelectionDoesNotDependOnTheOrderOfRecords(t *testing.T) {
	moved, sameName := registration(2), registration(4)
	moved.Created, moved.Address = 9, "10.0.0.99:7421"
	sameName.Node = moved.Node
	records := append(registrations(2, 3), sameName, moved)
	want := map[string]record{"m2": moved, "m3": registration(3)}
	random := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		random.Shuffle(len(records), func(i, j int) { records[i], records[j] = records[j], records[i] })
		got, _ := newView(registration(1), ttl, nil).selectMembers(records)
		if d := cmp.Diff(want, got); d != "" {
			t.Fatalf("members of %v (-want +got):\n%s", records, d)
		}
	}
}
