//go:build integration && long

package twin

import "testing"

// Troupe's observations (ours) must equal Kubernetes' (theirs). One with a reason, written {name, value, required,
// reason}, must instead have its required value.
func TestHarnessReportsDifferences(t *testing.T) {
	one, two := []observation{{name: "a", value: "1"}}, []observation{{name: "a", value: "2"}}
	for name, c := range map[string]struct {
		ours, theirs []observation
		ok           bool
	}{
		"equal":               {one, one, true},
		"different":           {one, two, false},
		"nothing":             {nil, nil, false},
		"only on Troupe":      {one, nil, false},
		"only on Kubernetes":  {nil, one, false},
		"listed":              {[]observation{{"a", "1", "1", "reason"}}, two, true},
		"equal but overruled": {[]observation{{"a", "2", "1", "reason"}}, two, false},
	} {
		if report, ok := compareObservations(c.ours, c.theirs); ok != c.ok {
			t.Errorf("%s: ok is %t:\n%s", name, ok, report)
		}
	}
}
