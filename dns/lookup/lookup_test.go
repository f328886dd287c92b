package lookup

import "testing"

// A pod's resolver tries a name with each search domain in turn. Merge must reduce those queries to one lookup, with
// the name that the app used. A single label is taken for a Service, so an upstream failure still means NotFound.
func TestMerge(t *testing.T) {
	searches := []string{"team.svc.cluster.local", "svc.cluster.local", "cluster.local", "lan"}
	// search returns one query for each step of the search; the fifth is the name itself. The final query has the given
	// result, and the others NotFound, the zero value.
	search := func(name string, steps int, last Result) (all []Query) {
		for _, suffix := range []string{".team.svc.cluster.local", ".svc.cluster.local", ".cluster.local", ".lan", ""}[:steps] {
			all = append(all, Query{Name: name + suffix})
		}
		all[steps-1].Result = last
		return all
	}
	const full = "db.team.svc.cluster.local"
	for title, c := range map[string]struct {
		queries []Query
		name    string
		result  Result
	}{
		"a Service":                          {search("db", 1, Resolved), "db", Resolved},
		"another namespace":                  {search("db.shop", 2, Resolved), "db.shop", Resolved},
		"a full name":                        {search(full, 5, Resolved), full, Resolved},
		"a missing full name":                {search(full, 5, NotFound), full, NotFound},
		"a missing Service":                  {search("db", 5, NotFound), "db", NotFound},
		"a missing Service without upstream": {search("db", 5, Failed), "db", NotFound},
		"a missing outside name":             {search("a.test", 5, NotFound), "a.test", NotFound},
		"no upstream":                        {search("a.test", 5, Failed), "a.test", Failed},
		"a resolver that stops at a failure": {search("a.test", 4, Failed), "a.test", Failed},
		"an evicted first step":              {search("a.test", 5, Resolved)[1:], "a.test", Resolved},
		"no search path":                     {[]Query{{Name: full}}, full, NotFound},
		"a low ndots":                        {append(search("db.shop", 2, Resolved), Query{Name: "db.shop"}), "db.shop", Resolved},
	} {
		if got := Merge(c.queries, searches, "cluster.local"); len(got) != 1 || got[0].Name != c.name || got[0].Result != c.result {
			t.Errorf("%s: got %v, want %s with the result %d", title, got, c.name, c.result)
		}
	}
	if got := Merge(search("a.test", 3, NotFound), searches, "cluster.local"); len(got) > 0 {
		t.Errorf("a search that waits for the upstream servers gave %v", got)
	}
}
