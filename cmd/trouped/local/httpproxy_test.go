package local

import (
	"net/netip"
	"net/url"
	"testing"

	"golang.org/x/net/http/httpproxy"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api"
)

func TestOnlyOutsideHostsUseTheProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://proxy.test:3128")
	t.Setenv("NO_PROXY", "")
	t.Setenv("no_proxy", "registry.test")
	s := &Settings{
		Config: config.Config{ClusterDomain: "cluster.test"},
		Pods:   netip.MustParsePrefix("10.244.0.0/16"), Services: api.ServiceRange{Prefix: netip.MustParsePrefix("10.96.0.0/16")},
	}
	if err := bypassProxy(s); err != nil {
		t.Fatal(err)
	}
	proxyFor := httpproxy.FromEnvironment().ProxyFunc()
	for host, want := range map[string]bool{
		"hook.team.svc:443": false, "s3.team.svc.cluster.test": false, "10.244.3.4:8443": false, "10.96.0.7": false,
		"registry.test": false, "outside.test": true, "192.0.2.1": true,
	} {
		if proxy, err := proxyFor(&url.URL{Scheme: "https", Host: host}); err != nil || (proxy != nil) != want {
			t.Errorf("%s: proxy %v, %v", host, proxy, err)
		}
	}
}
