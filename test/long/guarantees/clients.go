package guarantees

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
	"github.com/troupe-sh/troupe/test/lab/ledger"
)

const (
	probeInterval = time.Second
	// An address is dropped if this many requests in a row fail. Fewer can fail when it moves to another node.
	droppedAfter = 3
)

// clients are the cluster's users, who keep working during all events.
type clients struct {
	client     *lab.Host
	targets    atomic.Pointer[targets]
	apiWriters []*ledger.Writer // one for each voter
	database   *ledger.Writer

	ordinaryApps *apps.Set

	mu    sync.Mutex
	drops []string
}

// targets is a copy of what the clients' goroutines need to know about the nodes.
type targets struct {
	voters    []*node
	addresses []netip.Addr // of the nodes that run pods
}

func (c *cluster) pointClientsAtNodes() {
	current := targets{voters: c.voters()}
	for _, n := range c.podNodes() {
		current.addresses = append(current.addresses, n.Addr)
	}
	c.targets.Store(&current)
}

func (c *cluster) startClients() {
	for i, n := range c.voters() {
		name := "api-" + n.Name
		c.apiWriters = append(c.apiWriters, ledger.Start(c.t, name, 500*time.Millisecond, c.dialAPI(i, name)))
	}
	var dials atomic.Int32
	c.database = ledger.Start(c.t, "the database", 100*time.Millisecond, func(ctx context.Context) (ledger.Store, error) {
		addresses := c.targets.Load().addresses
		next := addresses[int(dials.Add(1))%len(addresses)]
		return ledger.DialRedis(ctx, c.client, netip.AddrPortFrom(next, databasePort).String())
	})
	var probing sync.WaitGroup
	c.t.Cleanup(probing.Wait)
	for i := range c.siteURLs() {
		probing.Go(func() { c.probe(i) })
	}
}

// dialAPI connects to a writer's ConfigMaps through the voter with an index.
func (c *cluster) dialAPI(voter int, writer string) ledger.Dialer {
	return func(context.Context) (ledger.Store, error) {
		return ledger.ConfigMaps(c.targets.Load().voters[voter].api.CoreV1().ConfigMaps("default"), writer), nil
	}
}

// siteURLs returns the site's URL at each floating address and at each node.
func (c *cluster) siteURLs() (urls []string) {
	for _, ip := range c.floatingIPs {
		urls = append(urls, "http://"+ip+"/")
	}
	for _, address := range c.targets.Load().addresses {
		urls = append(urls, e2e.URL(address, 80))
	}
	return urls
}

// probe requests one of siteURLs until the test ends, and records when its address is dropped.
func (c *cluster) probe(index int) {
	client, tick := c.client.HTTP(), time.Tick(probeInterval)
	client.Timeout = 2 * probeInterval
	for failures := 0; c.t.Context().Err() == nil; <-tick {
		_, err := e2e.GetWith(client, c.siteURLs()[index])
		if failures++; err == nil {
			failures = 0
		}
		if failures == droppedAfter {
			c.mu.Lock()
			c.drops = append(c.drops, fmt.Sprintf("%s: %v", time.Now().Format(time.TimeOnly), err))
			c.mu.Unlock()
		}
	}
}

func (c *clients) droppedAddresses() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.drops)
}
