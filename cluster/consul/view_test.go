package consul

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/cluster/membership"
)

const ttl = 2 * time.Second

var begin = time.Unix(1_700_000_000, 0)

func machine(n int) record {
	return record{
		Member:  membership.Member{Node: fmt.Sprintf("n%d", n), Machine: fmt.Sprintf("m%d", n), Cluster: "c1", Address: fmt.Sprintf("10.0.0.%d:7421", n)},
		Life:    fmt.Sprintf("life%d", n),
		Passing: true, Created: uint64(n),
	}
}

func machines(ns ...int) (all []record) {
	for _, n := range ns {
		all = append(all, machine(n))
	}
	return all
}

// nodes are those that v believes in, but the own one.
func nodes(v *view) string {
	var names []string
	for _, r := range v.all() {
		if r.Node != v.self.Node {
			names = append(names, r.Node)
		}
	}
	return strings.Join(names, " ")
}

// update has v take in what Consul says, and what those answer whom it asks.
func update(v *view, now time.Time, says []record, there string) (warnings []string) {
	ask, warnings := v.update(now, says)
	for _, r := range ask {
		v.answered(now, r, slices.Contains(strings.Fields(there), r.Node))
	}
	return warnings
}

func TestWhoIsBelievedToBeThere(t *testing.T) {
	type step struct {
		after time.Duration // since the step before
		lost  bool          // Consul does not answer
		says  []record
		there string // who answers when asked
		want  string
	}
	for name, steps := range map[string][]step{
		"they come and go": {
			{says: machines(1, 2, 3, 4, 5), want: "n2 n3 n4 n5"},
			{after: ttl, says: machines(1, 3, 4, 5), want: "n3 n4 n5"},
			{says: machines(1, 2, 3, 4, 5), want: "n2 n3 n4 n5"},
		},
		"one of two": {
			{says: machines(1, 2), want: "n2"},
			{after: ttl, says: machines(1), want: ""},
		},
		"half at once come back": {
			{says: machines(1, 2, 3, 4), want: "n2 n3 n4"},
			{after: ttl, says: machines(1, 2), want: "n2 n3 n4"},
			{after: ttl / 2, says: machines(1, 2, 3), want: "n2 n3 n4"},
			{after: ttl / 2, says: machines(1, 2, 3), want: "n2 n3"},
		},
		"half at once stay away": {
			{says: machines(1, 2, 3, 4), want: "n2 n3 n4"},
			{after: ttl, says: machines(1), want: "n2 n3 n4"},
			{after: ttl - 1, says: machines(1), want: "n2 n3 n4"},
			{after: 1, says: machines(1), want: ""},
		},
		"one more, while others are kept": {
			{says: machines(1, 2, 3, 4, 5, 6), want: "n2 n3 n4 n5 n6"},
			{after: ttl, says: machines(1, 2, 3), want: "n2 n3 n4 n5 n6"},
			{after: ttl / 2, says: machines(1, 2), want: "n2 n4 n5 n6"},
			{after: ttl / 2, says: machines(1, 2), want: "n2"},
		},
		"Consul away, then empty": {
			{says: machines(1, 2, 3), want: "n2 n3"},
			{after: time.Hour, lost: true, want: "n2 n3"},
			{after: time.Hour, says: nil, want: "n2 n3"},
			{after: ttl / 4, says: machines(2), want: "n2 n3"},
			{after: ttl / 4, says: machines(1, 2, 3), want: "n2 n3"},
			{after: time.Hour, says: machines(1, 2, 3), want: "n2 n3"},
		},
		"Consul away, and one for good": {
			{says: machines(1, 2, 3), want: "n2 n3"},
			{after: time.Hour, lost: true, want: "n2 n3"},
			{after: time.Hour, says: machines(1, 2), want: "n2 n3"},
			{after: ttl, says: machines(1, 2), want: "n2"},
		},
		"Consul away again while some are kept": {
			{says: machines(1, 2, 3), want: "n2 n3"},
			{lost: true, want: "n2 n3"},
			{says: machines(1), want: "n2 n3"},
			{after: ttl - 1, lost: true, want: "n2 n3"},
			{after: time.Minute, says: machines(1), want: "n2 n3"},
			{after: ttl - 1, says: machines(1), want: "n2 n3"},
			{after: 1, says: machines(1), want: ""},
		},
		"new ones while others are kept": {
			{says: machines(1, 2), want: "n2"},
			{lost: true, want: "n2"},
			{says: machines(1, 3), want: "n2 n3"},
		},
		"one whose Consul agent starts again": {
			{says: machines(1, 2, 3), want: "n2 n3"},
			{after: ttl, says: machines(1, 3), there: "n2", want: "n2 n3"},
			{after: ttl / 2, says: machines(1, 3), want: "n2 n3"},
			{after: ttl / 2, says: machines(1, 2, 3), want: "n2 n3"},
			{after: ttl, says: machines(1, 3), want: "n3"},
		},
		"one that ends while Consul does not show it": {
			{says: machines(1, 2, 3), want: "n2 n3"},
			{after: ttl, says: machines(1, 3), there: "n2", want: "n2 n3"},
			{after: ttl, says: machines(1, 3), there: "n2", want: "n2 n3"},
			{after: ttl, says: machines(1, 3), want: "n2 n3"}, // it is asked less often by now
			{after: ttl, says: machines(1, 3), want: "n3"},
		},
		"most of them, whose token may not write any more": {
			{says: machines(1, 2, 3, 4), want: "n2 n3 n4"},
			{after: ttl, says: machines(1), want: "n2 n3 n4"},
			{after: ttl, says: machines(1), there: "n2 n3", want: "n2 n3"},
		},
		"who is critical": {
			{says: []record{machine(1), machine(2), func() record { r := machine(3); r.Passing = false; return r }()}, want: "n2"},
		},
		"a machine that moved from one Consul agent to another": {
			{says: []record{machine(2), func() record { r := machine(2); r.Created = 9; return r }()}, want: "n2"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			v := newView(machine(1), ttl, nil)
			v.away = false
			now := begin
			for i, s := range steps {
				now = now.Add(s.after)
				if s.lost {
					v.lost()
				} else if warned := update(v, now, s.says, s.there); warned != nil {
					t.Errorf("step %d warns %q", i, warned)
				}
				if got := nodes(v); got != s.want {
					t.Errorf("step %d: %q, want %q", i, got, s.want)
				}
				if again := v.again(); !again.IsZero() && again.Before(now) {
					t.Errorf("step %d: to be looked for %s ago", i, now.Sub(again))
				}
			}
		})
	}
}

func TestAStartWithoutConsul(t *testing.T) {
	file := filepath.Join(t.TempDir(), "known.json")
	if err := write(file, machines(1, 2, 3)); err != nil {
		t.Fatal(err)
	}
	known, err := load(file)
	if err != nil {
		t.Fatal(err)
	}
	foreign := machine(4)
	foreign.Cluster = "c2"
	v := newView(machine(1), ttl, append(known, foreign))
	if got := nodes(v); got != "n2 n3" {
		t.Errorf("begins with %q", got)
	}
	update(v, begin, nil, "") // an empty one answers
	if got := nodes(v); got != "n2 n3" {
		t.Errorf("goes on with %q", got)
	}
	update(v, begin.Add(ttl), machines(1, 3), "")
	if got := nodes(v); got != "n3" {
		t.Errorf("ends with %q", got)
	}
	if known, err := load(filepath.Join(t.TempDir(), "none")); known != nil || err != nil {
		t.Error(known, err)
	}
}

func TestWhoComesBackIsNew(t *testing.T) {
	v := newView(machine(1), ttl, nil)
	seen := map[string]bool{}
	now := begin
	for range 3 {
		now = now.Add(time.Minute)
		update(v, now, machines(1, 2, 3), "")
		for _, r := range v.all() {
			if r.Node == "n2" {
				if id := v.id(r); seen[id] {
					t.Errorf("%s again", id)
				} else {
					seen[id] = true
				}
			}
		}
		now = now.Add(time.Minute)
		update(v, now, machines(1, 3), "")
	}
}

func TestWhatAnOperatorMustKnow(t *testing.T) {
	foreign, namesake := machine(4), machine(5)
	foreign.Cluster = "c2"
	namesake.Node = "n2"
	v := newView(machine(1), ttl, nil)
	got := update(v, begin, append(machines(1, 2, 3), foreign, namesake), "")
	want := []string{
		`another cluster with the same name is registered in Consul: c2, with node n4 at 10.0.0.4:7421; its nodes are ignored: rename one of the two clusters (--cluster)`,
		`two nodes have the name "n2": m2 at 10.0.0.2:7421, and m5 at 10.0.0.5:7421, which is ignored: rename one of the two nodes (--name)`,
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
	if again := update(v, begin, append(machines(1, 2, 3), foreign, namesake), ""); again != nil {
		t.Errorf("said twice: %q", again)
	}
	if got := nodes(v); got != "n2 n3" {
		t.Errorf("%q", got)
	}
}

func TestWhereThisMachineStands(t *testing.T) {
	v := newView(machine(1), ttl, nil)
	copied := machine(1)
	copied.Life = "another"
	for _, c := range []struct {
		name            string
		says            []record
		itself, another bool
	}{
		{"its own of before", append(machines(2), copied), false, false},
		{"there", machines(1, 2), true, false},
		{"not there", machines(2), false, false},
		{"another there", append(machines(2), copied), false, true},
		{"both", append(machines(1), copied), true, false},
	} {
		if itself, another := v.listed(c.says); itself != c.itself || another != c.another {
			t.Errorf("%s: %t %t", c.name, itself, another)
		}
	}
}

func TestConfigurationsThatCannotBe(t *testing.T) {
	self := machine(1).Member
	for says, c := range map[string]Config{
		"name is empty":         {Address: "127.0.0.1", Self: self},
		"no Consul address":     {Name: "x", Self: self},
		"read the Consul token": {Name: "x", Address: "127.0.0.1", Self: self, TokenFile: filepath.Join(t.TempDir(), "none")},
		"machine ID":            {Name: "x", Address: "127.0.0.1"},
	} {
		if _, err := New(c); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%v, want %q", err, says)
		}
	}
	for _, address := range []string{"127.0.0.1", "127.0.0.1:8500", "http://127.0.0.1:8500", "https://consul.example:8501", "::1", "[::1]:8500", "unix:///run/consul.sock"} {
		p, err := New(Config{Name: "x", Address: address, Self: self})
		if err != nil {
			t.Errorf("%s: %v", address, err)
			continue
		}
		if !slices.EqualFunc(p.Members(), []membership.Member{self}, membership.Member.Equal) {
			t.Errorf("%v", p.Members())
		}
	}
}
