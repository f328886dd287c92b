package issuer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
)

// This file is the self-check, as in cert-manager: the leader tests each ACME challenge itself before it
// asks the CA to, because failed validations count against the CA's rate limits.

const (
	probeTimeout = 5 * time.Second
	maxProbes    = 4 // nodes, or addresses of a host in one family, that one check connects to

	// checkTimeout bounds how long a self-check holds one of the maxChecks slots. Its hosts get
	// only hostsTimeout, which leaves time to probe the nodes.
	checkTimeout = time.Minute
	hostsTimeout = 20 * time.Second
)

// proxyAdvice follows a failure of HTTP-01.
const proxyAdvice = `behind a proxy or tunnel, let it pass /.well-known/acme-challenge/ to port 80, or use DNS-01 ("troupe https acme --help")`

// sharedAddressSpace (RFC 6598) is not public, although [netip.Addr.IsPrivate] excludes it.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// Check implements [certificate.Issuer].
// It publishes the TXT records of DNS-01 challenges, and then looks every challenge up as a CA would.
// After a failure it probes the nodes directly, to distinguish an ingress that does not serve the
// challenge from wrong DNS.
func (i *Issuer) Check(ctx context.Context, settings certificate.ACME, challenges []certificate.Challenge, cluster certificate.Cluster) certificate.Checked {
	if err := i.checkSlots.acquire(ctx); err != nil {
		return certificate.Checked{Problem: problemf(certificate.Failed, "%v", err)}
	}
	defer i.checkSlots.release(ctx)
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	c := checker{i.options, newResolver(settings.Resolver), cluster}
	for _, challenge := range challenges {
		if !challenge.IsDNS() {
			continue
		}
		if err := i.zoneWriter(settings.DNS).add(ctx, challengeRecord(settings.DNS, challenge)); err != nil {
			reason := certificate.Misconfigured
			if _, ok := errors.AsType[unavailableError](err); ok {
				reason = certificate.Failed
			}
			return certificate.Checked{Problem: problemf(reason, "%v", err)}
		}
	}
	problem := c.checkAsCA(ctx, settings.DNS, challenges)
	if problem != nil {
		if unserved := c.checkNodes(ctx, challenges); unserved != nil {
			return certificate.Checked{Problem: unserved}
		}
	}
	return certificate.Checked{Problem: problem, Served: true} // no node failed a probe; any problem lies elsewhere
}

// checker runs one self-check. Its messages stay the same while their cause does, because
// each new message is stored and reported.
type checker struct {
	options  Options
	resolver *net.Resolver
	cluster  certificate.Cluster // the addresses of the nodes and of the ingress
}

func newResolver(server string) *net.Resolver {
	if server == "" {
		return net.DefaultResolver
	}
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server)
	}}
}

// checkAsCA returns the first problem that a CA would have with the challenges.
func (c checker) checkAsCA(ctx context.Context, d certificate.DNS, challenges []certificate.Challenge) (problem *certificate.Problem) {
	deadline := time.Now().Add(c.options.HostsTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for _, challenge := range challenges {
		if challenge.IsDNS() {
			problem = c.checkNameServers(ctx, d, challengeRecord(d, challenge))
		} else {
			problem = c.checkHost(ctx, challenge)
		}
		if !time.Now().Before(deadline) {
			return problemf(certificate.Failed, "the self-check did not finish within %s: check for slow hosts and name servers", c.options.HostsTimeout)
		}
		if problem != nil {
			break
		}
	}
	return problem
}

// checkNodes verifies that a node answers the HTTP-01 challenges. They reach a node all
// together, so it requests only the first.
func (c checker) checkNodes(ctx context.Context, challenges []certificate.Challenge) *certificate.Problem {
	first := slices.IndexFunc(challenges, func(c certificate.Challenge) bool { return !c.IsDNS() })
	if first < 0 {
		return nil
	}
	nodes := slices.DeleteFunc(slices.Clone(c.cluster.Nodes), func(addr netip.Addr) bool { return !c.mayConnect(addr) })
	if len(nodes) == 0 && len(c.cluster.Nodes) > 0 {
		return nil // no node can be probed, so the CA decides
	}
	challenge := challenges[first]
	problem := problemf(certificate.PortClosed, "no node serves port 80, which the HTTP-01 challenge for %s needs: free that port, give a Gateway an HTTP listener on it, or use DNS-01", challenge.Host)
	for _, node := range nodes[:min(len(nodes), maxProbes)] {
		err := c.fetch(ctx, node, challenge)
		if err == nil {
			return nil
		}
		problem = problemf(certificate.PortClosed, "the ingress does not answer the challenge for %s on port 80 (%s: %v): check the nodes' firewalls", challenge.Host, node, err)
	}
	return problem
}

// checkHost requests an HTTP-01 challenge from the addresses of its host.
func (c checker) checkHost(ctx context.Context, challenge certificate.Challenge) *certificate.Problem {
	host := challenge.Host
	ingressAddrs := c.cluster.Published
	if len(ingressAddrs) == 0 {
		ingressAddrs = c.cluster.Nodes
	}
	advice := "the ingress is at " + joinAddrs(ingressAddrs[:min(len(ingressAddrs), maxProbes)])
	addrs, err := c.resolve(ctx, host)
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok && dnsErr.IsNotFound {
		kind := "A"
		if slices.ContainsFunc(ingressAddrs, netip.Addr.Is6) {
			kind = "A or AAAA"
		}
		return problemf(certificate.WrongDNS, "%s has no DNS record: create an %s record (%s)", host, kind, advice)
	}
	if err != nil {
		return problemf(certificate.WrongDNS, "the DNS lookup of %s failed: check its name servers and the leader's resolver", host)
	}
	served := false
	for _, addr := range addrs {
		if !c.mayConnect(addr) {
			return problemf(certificate.WrongDNS, "%s resolves to %s, which a CA cannot reach: correct its DNS record (%s)", host, addr, advice)
		}
		switch err := c.fetch(ctx, addr, challenge); {
		case err == nil:
			served = true
		case addr.Is6() && lacksRoute(err): // the leader has no IPv6, so the CA decides
		default:
			problem := c.describeFetch(host, addr, err, advice)
			return problemf(problem.Reason, "%s; %s", problem.Message, proxyAdvice)
		}
	}
	if !served { // no address could be tested from here
		return c.checkNodes(ctx, []certificate.Challenge{challenge})
	}
	return nil
}

// lacksRoute reports whether a connection has failed because this host has no route or no source address for it.
func lacksRoute(err error) bool {
	return errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT)
}

// describeFetch explains a failed request to an address of host. The Ingress's author chooses
// the address and reads the message, so it reveals nothing about other hosts on a private network.
func (c checker) describeFetch(host string, addr netip.Addr, err error, advice string) *certificate.Problem {
	isIngressAddr := slices.Contains(c.cluster.Nodes, addr) || slices.Contains(c.cluster.Published, addr)
	public := addr.IsGlobalUnicast() && !addr.IsPrivate() && !sharedAddressSpace.Contains(addr)
	_, answered := errors.AsType[unexpectedStatus](err)
	switch {
	case !isIngressAddr && !public:
		return problemf(certificate.WrongDNS, "%s resolves to %s, which does not serve the challenge on port 80: correct its DNS record, or forward that port (%s)", host, addr, advice)
	case answered:
		return problemf(certificate.WrongDNS, "%s resolves to %s, where another server answers on port 80 (%v): correct its DNS record (%s)", host, addr, err, advice)
	case isIngressAddr:
		return problemf(certificate.PortClosed, "%s resolves to %s, but port 80 is closed there (%v): open it in the firewall", host, addr, err)
	}
	return problemf(certificate.WrongDNS, "%s resolves to %s, where port 80 is closed (%v): correct its DNS record, or forward that port (%s)", host, addr, err, advice)
}

// mayConnect keeps an Ingress's author or a worker node from directing the leader to a pod, a
// Service, its loopback interface, or a cloud's link-local metadata service.
func (c checker) mayConnect(addr netip.Addr) bool {
	addr = addr.Unmap()
	if slices.ContainsFunc(c.options.ClusterRanges, func(p netip.Prefix) bool { return p.Contains(addr) }) {
		return false
	}
	return addr.IsGlobalUnicast() || addr.IsLoopback() && c.options.AllowLoopback
}

// resolve returns the first sorted addresses of host in each family. A CA prefers IPv6, so many A
// records must not hide a wrong AAAA record.
func (c checker) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*probeTimeout)
	defer cancel()
	addrs, err := c.resolver.LookupNetIP(ctx, "ip", strings.TrimSuffix(host, ".")+".") // the dot rules out search domains
	for i, addr := range addrs {
		addrs[i] = addr.Unmap()
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	ipv4 := slices.DeleteFunc(slices.Clone(addrs), netip.Addr.Is6)
	ipv6 := addrs[len(ipv4):] // IPv4 sorts first
	return append(ipv4[:min(len(ipv4), maxProbes)], ipv6[:min(len(ipv6), maxProbes)]...), err
}

// unexpectedStatus is the status of an HTTP response that does not hold the challenge's value.
type unexpectedStatus int

func (status unexpectedStatus) Error() string { return fmt.Sprintf("HTTP %d", int(status)) }

// fetch requests a challenge from addr. It follows no redirect and never reveals the response's body.
func (c checker) fetch(ctx context.Context, addr netip.Addr, challenge certificate.Challenge) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	url := "http://" + netip.AddrPortFrom(addr, c.options.HTTPPort).String() + "/.well-known/acme-challenge/" + challenge.Token
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	request.Host = challenge.Host
	response, err := (&http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}).RoundTrip(request)
	if err != nil {
		return withoutAddresses(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(response.Body, 1024)) // a partial body fails the comparison
	if response.StatusCode != http.StatusOK || strings.TrimSpace(string(body)) != challenge.Value {
		return unexpectedStatus(response.StatusCode)
	}
	return nil
}

// withoutAddresses reduces a network error to its cause, which does not vary with the local port.
func withoutAddresses(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return errors.New("name not resolved")
	}
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return errors.New("timeout")
	}
	return errors.New("no valid response")
}

func problemf(reason certificate.Reason, format string, args ...any) *certificate.Problem {
	return new(certificate.Problemf(reason, format, args...))
}

func joinAddrs(addrs []netip.Addr) string {
	texts := make([]string, len(addrs))
	for i, addr := range addrs {
		texts[i] = addr.String()
	}
	return strings.Join(texts, ", ")
}
