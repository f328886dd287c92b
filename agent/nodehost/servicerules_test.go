package nodehost

import (
	"log/slog"
	"testing"

	"github.com/moby/sys/userns"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/settings"
)

// An existing egress policy may allow cluster DNS only at port 7453.
func TestTheDNSPortIsRewrittenOnlyOnRequest(t *testing.T) {
	for text, want := range map[string]bool{
		"networkPolicies: false":                                 false,
		"cni: {standardDNSPort: true}":                           false,
		"{networkPolicies: false, cni: {standardDNSPort: true}}": !userns.RunningInUserNS(),
	} {
		c := config.Default()
		if err := config.Parse(c, "config.yaml", []byte(text)); err != nil {
			t.Fatal(err)
		}
		n := &Node{Config: Config{Settings: &settings.Settings{Config: *c}, Agent: &agent.Agent{}}}
		n.Agent.Log = slog.New(slog.DiscardHandler)
		if got := n.rewritesDNSPort(); got != want {
			t.Errorf("%s: got %t, want %t", text, got, want)
		}
	}
}
