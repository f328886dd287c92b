package ctrd

import (
	"strings"
	"testing"
)

// Each form of an image's HEALTHCHECK gives the command that Docker would run, or none.
func TestImageHealthcheckCommand(t *testing.T) {
	for config, want := range map[string]string{
		`"Healthcheck": {"Test": ["CMD", "a", "b"]}, "Shell": ["bash"]`:        "a|b",
		`"Healthcheck": {"Test": ["CMD-SHELL", "a b"]}`:                        "/bin/sh|-c|a b",
		`"Healthcheck": {"Test": ["CMD-SHELL", "a"]}, "Shell": ["bash", "-c"]`: "bash|-c|a",
		`"Healthcheck": {"Test": ["NONE"]}`:                                    "",
		`"Healthcheck": "malformed"`:                                           "",
	} {
		got := ""
		if h := imageHealthcheck([]byte(`{"config": {` + config + `}}`)); h != nil {
			got = strings.Join(h.Command, "|")
		}
		if got != want {
			t.Errorf("%s: the command is %q, want %q", config, got, want)
		}
	}
}
