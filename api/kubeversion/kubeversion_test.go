package kubeversion

import "testing"

// A cluster records its Kubernetes minor version among the features that it requires of its agents.
func TestRequired(t *testing.T) {
	if got := Required([]string{"Troupe/wireGuard"}); got != Oldest {
		t.Errorf("without a version's feature: got %s, want %s", got, Oldest)
	}
	if got := Required([]string{"Troupe/kubernetes137", "Troupe/wireGuard"}); got != 37 {
		t.Errorf("with the feature of 1.37: got %s", got)
	}
}

func TestPrecedes(t *testing.T) {
	for text, want := range map[string]bool{
		"1.36": true, "1.9": true, "v1.36.8+troupe.v0.2.0": true,
		"1.37": false, "v1.37.2+troupe": false, "1.100": false, "": false, "unknown": false,
	} {
		if got := Precedes(text, 37); got != want {
			t.Errorf("%q precedes 1.37: got %t, want %t", text, got, want)
		}
	}
}

func TestNoClusterChangesItsVersionUnconfirmed(t *testing.T) {
	unconfirmed := Required(nil)
	if unconfirmed != 36 {
		t.Errorf("a cluster that has never confirmed a version would move from 1.36 to %s: do not raise Oldest", unconfirmed)
	}
	const emulatedVersions = 3
	if Latest-unconfirmed > emulatedVersions {
		t.Errorf("Kubernetes %s cannot emulate %s: the agent and the upgrade's check must refuse such a cluster", Latest, unconfirmed)
	}
}
