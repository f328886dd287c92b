package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/dns/custom"
)

// DNS configures the node's cluster DNS server; see docs/apps/dns.md.
type DNS struct {
	Records   string `json:"records,omitempty" flag:"dns-record" format:"dns-records" list:"true" reload:"true" doc:"Comma-separated DNS records for pods, each NAME=ADDRESS or NAME=OTHER-NAME; a NAME can start with a wildcard label"`
	Upstreams string `json:"upstreams,omitempty" flag:"dns-upstream" format:"dns-upstreams" list:"true" reload:"true" doc:"Comma-separated upstream resolvers, each DOMAIN=ADDRESS[:PORT]; one without a domain replaces the resolvers in the host's resolv.conf"`
}

// Parse returns the records and upstream resolvers of a configuration that has been validated.
func (d DNS) Parse() (custom.Records, custom.Upstreams) {
	records, _ := custom.ParseRecords(d.Records)
	upstreams, _ := custom.ParseUpstreams(d.Upstreams)
	return records, upstreams
}

// completeDNS rejects names in the cluster domain, for which the settings would have no effect.
func (c *Config) completeDNS() error {
	records, upstreams := c.DNS.Parse()
	for _, setting := range []struct {
		flag  string
		names []string
	}{{"--dns-record", slices.Sorted(maps.Keys(records))}, {"--dns-upstream", slices.Sorted(maps.Keys(upstreams))}} {
		for _, name := range setting.names {
			if strings.HasSuffix("."+name, "."+c.ClusterDomain+".") {
				return fmt.Errorf("%s: %s is in the cluster domain: create a Service for such a name", setting.flag, strings.TrimSuffix(name, "."))
			}
		}
	}
	return nil
}
