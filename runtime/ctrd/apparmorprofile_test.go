package ctrd

import (
	"strings"
	"testing"
)

// "make kernel PART=host" checks what the kernel makes of the profile.
func TestAppArmorProfileAddsStackedLabelsToContainerdsRules(t *testing.T) {
	profile, err := generateAppArmorProfile("name")
	if err != nil {
		t.Fatal(err)
	}
	body, _, _ := strings.Cut(profile, "\n}")
	for _, want := range []string{"profile name ", "deny mount,", `peer="name//&*",`, `peer="*//&name",`} {
		if !strings.Contains(body, want) {
			t.Errorf("the profile lacks %q:\n%s", want, profile)
		}
	}
}
