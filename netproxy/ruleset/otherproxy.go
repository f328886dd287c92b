package ruleset

// addHostDNS gets the host's own DNS queries past another Service proxy.
//
// In its nftables mode, kube-proxy drops what the host sends to an address of the Service range that
// it does not serve, such as the cluster DNS address. These queries therefore carry 127.0.0.1 as their
// destination while they pass the filter chains of the output hook. The second chain restores the
// address. Both recognize the queries by their original destination in conntrack, which Meant matches.
func addHostDNS(r Rules, dns Addr) {
	r.Chains[BeforeOutputFilter.String()] = Chain{BeforeOutputFilter, []Rule{
		rule(To{Prefix: dns.prefix()}, Meant{dns.prefix()}, Reply{Not: true}, SetDestination{Localhost}),
	}}
	r.Chains[AfterOutputFilter.String()] = Chain{AfterOutputFilter, []Rule{
		rule(To{Prefix: Localhost.prefix()}, Meant{dns.prefix()}, Reply{Not: true}, SetDestination{dns}),
	}}
}
