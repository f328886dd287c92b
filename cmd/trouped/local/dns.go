package local

import (
	"context"
	"net"
	"net/netip"
	"reflect"
	"strings"
	"time"

	"github.com/moby/sys/userns"

	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

const (
	// resolvConfInterval is the time between two reads of the host's resolv.conf.
	resolvConfInterval = 5 * time.Second
	// port53Grace is how long queries that are in progress on port 53 get to finish.
	port53Grace = 5 * time.Second
)

// dnsListener is where the DNS server listens. The Service rules translate port 53 to it.
func (s *Settings) dnsListener() netip.AddrPort {
	return netip.AddrPortFrom(s.Services.DNS(), server.Port)
}

// startDNS runs the node's DNS server until ctx ends.
func (p *process) startDNS(ctx context.Context) {
	p.names = server.New(server.Config{
		Addr: p.settings.dnsListener(), Upstreams: p.resolvers, Clients: p.settings.Pods, Log: p.log,
		Listen: p.sockets.names(p.holder()),
	})
	p.names.Customize(p.settings.DNS.Parse())
	if at := netip.AddrPortFrom(p.settings.Services.DNS(), dnsPort); p.sockets.isBound(namesUDP, at) {
		if packets, connections := p.sockets.namesHeld(at); packets != nil {
			go p.drainPort53(ctx, nft.New(0), packets, connections)
		}
	}
	go p.names.Run(ctx)
	go p.followResolvConf(ctx)
}

// isBound reports whether the UDP socket that is held under name has the address at.
func (s sockets) isBound(name string, at netip.AddrPort) bool {
	if s[name] == nil {
		return false
	}
	conn, err := net.FilePacketConn(s[name])
	if err != nil {
		return false
	}
	defer conn.Close()
	return conn.LocalAddr().String() == at.String()
}

// drainPort53 serves the sockets that an agent of an earlier release had on port 53, in which
// queries have waited during the upgrade. It closes them once the rules lead to the new port.
func (p *process) drainPort53(ctx context.Context, table netproxy.Table, packets *net.UDPConn, connections *net.TCPListener) {
	address, _ := ruleset.AddrOf(packets.LocalAddr().(*net.UDPAddr).AddrPort().Addr())
	serving, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		for serving.Err() == nil {
			rules, err := table.Read(serving)
			select {
			case <-serving.Done():
			case <-time.After(port53Grace):
			}
			if err == nil && rules.ServesDNS() {
				stop()
			}
		}
	}()
	if err := p.names.Serve(serving, packets, connections); err != nil {
		p.log.Warn("failed to answer DNS queries on port 53", "error", err)
	}
	if err := table.Cut(ctx, []ruleset.Flow{ruleset.UntranslatedDNS(address)}); err != nil {
		p.log.Warn("failed to delete stale conntrack entries", "error", err)
	}
}

// followResolvConf applies changes of the host's resolv.conf until ctx ends. It polls, because
// the file is often a symbolic link or a mount, and programs replace it in many ways.
func (p *process) followResolvConf(ctx context.Context) {
	ticker := time.NewTicker(resolvConfInterval)
	defer ticker.Stop()
	previous := *p.dns.Load()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		read, err := host.DNS()
		if err != nil {
			p.log.Debug("resolvers not reloaded", "error", err)
			continue
		}
		if replacesResolvers(*p.dns.Load(), previous, read) {
			p.dns.Store(&read)
			p.names.Forget()
			p.log.Info("resolvers reloaded", "servers", strings.Join(read.Servers, " "))
		}
		previous = read
	}
}

// replacesResolvers reports whether read should replace current. A file without nameservers may
// be half written, so it counts only if the previous read found none either.
func replacesResolvers(current, previous, read container.DNS) bool {
	return !reflect.DeepEqual(current, read) && (len(read.Servers) > 0 || len(previous.Servers) == 0)
}

// localhostNodePorts reports whether node ports are served at 127.0.0.1. Recent kernels refuse
// the rules for that in a user namespace, and with them the whole table.
func (p *process) localhostNodePorts() bool {
	if !p.settings.LocalhostNodePorts {
		return false
	}
	if userns.RunningInUserNS() {
		p.log.Info("node ports are not served at localhost, because the agent runs in a user namespace")
		return false
	}
	return true
}
