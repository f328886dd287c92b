package ruleset

import "testing"

func TestUnreadyEndpointsAreTheLastResort(t *testing.T) {
	leaving := Endpoint{Leaving: true}
	for name, c := range map[string]struct {
		other candidate
		want  bool
	}{
		"a ready pod":    {candidate{ready: true, serving: true}, false},
		"a draining pod": {candidate{Endpoint: leaving, serving: true}, false},
		"a stopped pod":  {candidate{Endpoint: leaving}, true},
	} {
		all := []candidate{{}, c.other}
		fallBackToUnready(all)
		if all[0].ready != c.want || len(serving(all)) != 1 {
			t.Errorf("beside %s: got %+v, want one endpoint in use, and the unready one: %t", name, all, c.want)
		}
	}
}
