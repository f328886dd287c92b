package hugepages

import (
	"slices"
	"strings"
	"testing"
)

func TestDisableKeepsTheUsersSettings(t *testing.T) {
	for env, want := range map[string]string{
		"":                         "GODEBUG=disablethp=1",
		"A=b":                      "A=b GODEBUG=disablethp=1",
		"GODEBUG=gctrace=1 A=b":    "GODEBUG=gctrace=1,disablethp=1 A=b",
		"GODEBUG=disablethp=0 A=b": "GODEBUG=disablethp=0 A=b",
	} {
		got := Disable(strings.Fields(env))
		if !slices.Equal(got, strings.Fields(want)) || !slices.Equal(Disable(got), got) {
			t.Errorf("Disable(%q) = %q, want %q, and no change after that", env, got, want)
		}
	}
}
