package agentdirs

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// The format lists the features that a data directory requires, with the agent version that last added one. Legacy
// agents ignore it, but refuse to start if the stored Service CIDR differs from theirs, and print it. A note after the
// CIDR therefore stops them.
func TestFormatOutlivesSettingsAndStopsLegacyAgents(t *testing.T) {
	d := Dirs{Data: t.TempDir(), Run: t.TempDir()}
	settings := Settings{Node: "a", ServiceCIDR: "10.96.0.0/16"}
	legacyCIDR := func() string {
		text, err := os.ReadFile(d.settingsPath())
		must.Succeed(t, err)
		var s Settings
		must.Succeed(t, json.Unmarshal(text, &s))
		return s.ServiceCIDR
	}

	must.Succeed(t, d.Write(settings))
	must.Succeed(t, d.Require("v1"))
	if got := legacyCIDR(); got != settings.ServiceCIDR {
		t.Errorf("without requirements a legacy agent reads %q, want the plain CIDR", got)
	}

	must.Succeed(t, d.Require("v1", "B"))
	must.Succeed(t, d.Require("v2", "A"))
	// Require takes the agent's version and its features. v3 adds no feature, so the format stays at v2.
	must.Succeed(t, d.Require("v3", "A", "B"))
	must.Succeed(t, d.Write(settings))
	if f, err := d.Format(); err != nil || f.Version != "v2" || !slices.Equal(f.Features, []string{"A", "B"}) {
		t.Errorf("format %+v, %v; want v2 with the features A and B", f, err)
	}
	if got, _, err := d.Read(); err != nil || got != settings {
		t.Errorf("settings %+v, %v; want %+v", got, err, settings)
	}
	if got := legacyCIDR(); strings.Count(got, "too old") != 1 || !strings.Contains(got, "install v2 or newer") {
		t.Errorf("a legacy agent reads %q, want one note to install v2", got)
	}
}
