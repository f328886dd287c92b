package why

import "testing"

func TestKindKeepsAcronymsWhole(t *testing.T) {
	for resource, want := range map[string]string{"configmaps": "config map", "csidrivers": "csi driver", "servicecidrs": "service cidr"} {
		if got := Kind(resource); got != want {
			t.Errorf("Kind(%q) = %q, want %q", resource, got, want)
		}
	}
}
