package doctor

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/runtime/host"
)

// resolver checks the resolv.conf that pods inherit.
func resolver(_ context.Context, e *examination) Finding {
	file := cmp.Or(e.ResolvConf, host.DefaultResolvConf)
	conf, err := host.DefaultDNS(e.ReadFile)
	switch {
	case e.ResolvConf != "":
		if conf, err = host.DNS(file); err != nil {
			return fail(err.Error(), "correct the file or the setting, or the agent cannot start")
		}
	case errors.Is(err, ErrNotFound):
		return warn("no "+file+": pods with dnsPolicy Default cannot resolve names", "create it, with a nameserver that pods can reach")
	case err != nil:
		return unknown(err)
	}
	if domain, found := e.DNSRecords.CoveredSearchDomain(conf.Searches); found {
		return warn("a wildcard in --dns-record covers the search domain "+domain+" of "+file+": pods resolve most outside names to that record",
			"set --resolv-conf to a file without that search domain, or move the wildcard to a subdomain")
	}
	servers := strings.Join(conf.Servers, ", ")
	reachable := func(server string) bool { return !net.ParseIP(server).IsLoopback() }
	switch {
	case len(conf.Servers) == 0:
		return warn(file+" lists no nameserver: pods with dnsPolicy Default cannot resolve names", "add a nameserver that pods can reach")
	case !slices.ContainsFunc(conf.Servers, reachable):
		return ok(servers + ", which pods with dnsPolicy Default reach through the cluster DNS")
	}
	return ok(servers)
}

// CheckResolvConf returns the error with which an agent would reject file as its --resolv-conf.
func CheckResolvConf(file string) error {
	_, err := host.DNS(file)
	return err
}
