package settings

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api/clusternet"
)

func TestResumeNetwork(t *testing.T) {
	const (
		both  = "--pod-cidr 10.244.0.0/16,fd77:1::/56 --service-cidr 10.96.0.0/16,fd77:2::/112"
		other = "--pod-cidr 10.244.0.0/16,fd99:1::/56 --service-cidr 10.96.0.0/16,fd77:2::/112"
	)
	var ipv4 clusternet.Options
	dual := clusternet.Options{Pods6: netip.MustParsePrefix("fd77:1::/56"), Services6: netip.MustParsePrefix("fd77:2::/112")}
	cni := clusternet.Options{CNI: true}
	for name, c := range map[string]struct {
		flags           string
		recorded, want  clusternet.Options
		member, hasPods bool
		refusal         string
	}{
		"a single node turns IPv6 on":        {flags: both, hasPods: true, want: dual},
		"a member waits for its cluster":     {flags: both, member: true, want: ipv4},
		"omitted ranges stay":                {flags: "--pod-cidr 10.244.0.0/16", recorded: dual, want: dual},
		"IPv6 ranges cannot change":          {flags: other, recorded: dual, refusal: "cannot change"},
		"a member inherits CNI":              {recorded: cni, member: true, want: cni},
		"a member cannot change the network": {flags: "--pod-network builtin", recorded: cni, member: true, refusal: "created with --pod-network cni"},
		"a stopped single node can":          {flags: "--pod-network cni", want: cni},
		"but not under running pods":         {flags: "--pod-network cni", hasPods: true, refusal: "troupe down"},
		"CNI excludes the mesh":              {flags: "--wireguard", recorded: cni, member: true, refusal: "--wireguard"},
		"CNI excludes a chain":               {flags: "--pod-network cni --cni-chain /etc/chain.conflist", refusal: "--cni-chain"},
		"IPv6 needs its minimum MTU":         {flags: "--wireguard-mtu 1200", recorded: dual, member: true, refusal: "1280"},
	} {
		s := &Settings{Config: *config.Default()}
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		config.AddFlags(flags, &s.Config)
		if err := flags.Parse(strings.Fields(c.flags)); err != nil {
			t.Fatal(err)
		}
		s.Pods, _ = s.PodRanges()
		err := s.ResumeNetwork(c.recorded, c.member, c.hasPods)
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) || s.Network != c.want || s.Services.Prefix6 != c.want.Services6 {
			t.Errorf("%s: got %+v, %v", name, s.Network, err)
		}
	}
}
