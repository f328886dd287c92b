package listener

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/connlimit"
)

const (
	maxFailoverConnections = 2000
	probeInterval          = 2 * time.Second
	probeTimeout           = 3 * time.Second
	// probesToDisconnect keeps the connections through an election, which the servers notice at different times.
	probesToDisconnect = 2
)

// ServeFailover forwards the TCP connections to at until ctx ends, each to the first of the healthiest
// servers. TLS passes through unchanged, so a server authenticates the client and never this node, whose
// certificate in store serves only to probe the servers.
func ServeFailover(ctx context.Context, at netip.AddrPort, store *pki.Store, servers func() []string, log *slog.Logger) error {
	port, err := ListenTCP(ctx, at, maxFailoverConnections)
	if err != nil {
		return err
	}
	transport := &http.Transport{IdleConnTimeout: time.Minute, DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: probeTimeout}, Config: store.ToServer("http/1.1")}
		return dialer.DialContext(ctx, network, address)
	}}
	defer transport.CloseIdleConnections()
	f := &failover{servers: servers, log: log, interval: probeInterval, probe: func(ctx context.Context, address string) health {
		return probeServer(ctx, transport, address)
	}}
	return f.serve(ctx, port)
}

// health is the result of a server's probe. A higher value is better.
type health int

const (
	unreachable health = iota
	notReady           // without quorum no server is ready, but each can serve reads
	ready
)

func probeServer(ctx context.Context, transport *http.Transport, address string) health {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/readyz", nil)
	if err != nil {
		return unreachable
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return unreachable
	}
	_, _ = io.Copy(io.Discard, response.Body) // so that the connection can be reused
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		transport.CloseIdleConnections() // the certificate of their handshake may have expired
		return notReady
	}
	return ready
}

// failover selects a server for each connection, and disconnects the clients of a server that is less healthy
// than another. A client cannot tell a hung server from a quiet watch, so it would not reconnect by itself.
type failover struct {
	servers  func() []string
	probe    func(ctx context.Context, address string) health
	interval time.Duration
	log      *slog.Logger

	mu      sync.Mutex
	health  map[string]health          // by address, from the last probes
	lagging map[string]int             // by address: consecutive probes in which another server was healthier
	clients map[*connlimit.Conn]string // the address of each client's server
}

func (f *failover) serve(ctx context.Context, port net.Listener) error {
	f.clients = map[*connlimit.Conn]string{}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running.Go(func() {
		wait.UntilWithContext(ctx, f.probeAll, f.interval)
		port.Close()
	})
	for {
		client, err := port.Accept()
		if err != nil {
			return err
		}
		running.Go(func() { f.forward(ctx, client.(*connlimit.Conn)) })
	}
}

func (f *failover) forward(ctx context.Context, client *connlimit.Conn) {
	unregister := context.AfterFunc(ctx, func() { client.Close() })
	defer unregister()
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.clients, client)
	}()
	forward(client, client, f.byHealth(), f.log, func(address string) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.clients[client] = address
	})
}

// byHealth returns all servers, the healthiest first. An unreachable one may have returned since its probe.
func (f *failover) byHealth() []string {
	servers := slices.Clone(f.servers())
	f.mu.Lock()
	defer f.mu.Unlock()
	slices.SortStableFunc(servers, func(a, b string) int { return cmp.Compare(f.health[b], f.health[a]) })
	return servers
}

func (f *failover) probeAll(ctx context.Context) {
	servers := f.servers()
	results := make([]health, len(servers))
	var probes sync.WaitGroup
	for i, address := range servers {
		probes.Go(func() { results[i] = f.probe(ctx, address) })
	}
	probes.Wait()
	probed := map[string]health{}
	for i, address := range servers {
		probed[address] = results[i]
	}
	f.update(probed)
}

// update records the results of the probes, and disconnects the clients of lagging servers. A server that
// has left the cluster is missing from probed, and so counts as unreachable.
func (f *failover) update(probed map[string]health) {
	best := unreachable
	for _, h := range probed {
		best = max(best, h)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	lagging := map[string]int{}
	for client, address := range f.clients {
		if probed[address] == best {
			continue
		}
		lagging[address] = f.lagging[address] + 1
		if lagging[address] >= probesToDisconnect {
			client.Close()
		}
	}
	for address, probes := range lagging {
		if probes == probesToDisconnect {
			f.log.Warn("closed the loopback API port's connections to an unhealthy server", "peer", address)
		}
	}
	f.health, f.lagging = probed, lagging
}
