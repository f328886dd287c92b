package config

import (
	"strings"
	"testing"
)

// Custom records and upstream servers, both NAME=ADDRESS, must not override names in the default cluster domain,
// cluster.local. A name that only ends in the same letters is allowed, and so is a parent domain.
func TestDNSSettingsStayOutOfTheClusterDomain(t *testing.T) {
	for dns, want := range map[DNS]string{
		{Records: "*.svc.cluster.local=10.0.0.1"}:                         "--dns-record: *.svc.cluster.local is in the cluster domain",
		{Upstreams: "cluster.local=10.0.0.1"}:                             "--dns-upstream: cluster.local is in the cluster domain",
		{Records: "mycluster.local=10.0.0.1", Upstreams: "local=1.2.3.4"}: "",
	} {
		c := Default()
		c.DNS = dns
		if err := c.completeDNS(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", dns, err, want)
		}
	}
}
