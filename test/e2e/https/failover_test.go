//go:build integration && long

package https

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	losses       = 3 // of each kind
	visitEvery   = 50 * time.Millisecond
	maxVisits    = 6000
	visitTimeout = 30 * time.Second
)

// TestASiteOutlivesARolloutARestartAndANode keeps visiting a site with an ACME certificate at its floating address. It
// logs how long the site is unreachable after the loss of the address's holder. A floating address is a virtual IP from
// the pool, for which one node, the holder, answers ARP requests. The host "outside" runs the clients, DNS and the test
// CA Pebble (https_test.go). Requests may fail only when a node is lost.
func TestASiteOutlivesARolloutARestartAndANode(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t, "--address-pool", "192.168.77.200-192.168.77.209")
	c.Settings = lab.SlowFailureDetection // so a lost node's pod stays an endpoint, which is the worst case
	// The cluster has three servers and no workers.
	c.Start(3, 0)
	s, first := site{t: t, Cluster: c, outside: startInternet(t, c.Net)}, c.Hosts[0]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	e2e.DeployWeb(t, first, 3)
	s.outside.configure(t, first)
	first.Troupe("create", "ingress", "shop", "--rule="+shop+"/*=web:80,tls")
	lab.Eventually(t, e2e.Timeout, "the Ingress has a floating address", func() (err error) {
		ip := first.Troupe("get", "ingress", "shop", "-o", "jsonpath={.status.loadBalancer.ingress[0].ip}")
		if !strings.HasPrefix(ip, "192.168.77.20") {
			return fmt.Errorf("its address is %q", ip)
		}
		s.address, err = netip.ParseAddr(ip)
		return err
	})
	s.outside.dns.SetAddress(shop, s.address)
	for _, addr := range []netip.Addr{s.address, c.Hosts[0].Addr, c.Hosts[1].Addr, c.Hosts[2].Addr} {
		s.outside.waitHTTPS(t, addr, shop, s.outside.pebble.Root)
	}

	t.Log("a rollout, and a restart of the holder's agent")
	holder, visits := s.moveTo(false), s.visit() // a follower holds the address
	visits.await(20)
	first.Troupe("rollout", "restart", "deployment", "web")
	first.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	holder.Kill()
	visits.await(20)
	holder.Up()
	visits.await(20)
	if visits.stop(); len(visits.failures) > 0 {
		t.Errorf("%d requests failed, the first with: %v", len(visits.failures), visits.failures[0])
	}
	t.Logf("%d responses", len(visits.responses))

	for _, leads := range []bool{false, true} {
		var outages []time.Duration
		for range losses {
			c.Net.Cut(s.moveTo(leads))
			lost, visits := time.Now(), s.visit()
			visits.await(40)
			visits.stop()
			outages = append(outages, visits.responses[0].Sub(lost).Round(10*time.Millisecond))
			t.Logf("%d of the requests after the loss failed", len(visits.failures))
			c.Net.Heal()
		}
		t.Logf("loss of the holder (also the leader: %t) until the first HTTPS response: %v", leads, outages)
	}
}

// site is a published site and the host that visits it.
type site struct {
	*lab.Cluster
	t       *testing.T
	outside internet
	address netip.Addr
}

// moveTo moves the address to the leader or to a follower, and returns that node.
func (s site) moveTo(leads bool) (holder *lab.Host) {
	lab.Eventually(s.t, e2e.Timeout, "all servers vote", func() error { return s.Voters(s.Hosts[0], len(s.Hosts)) })
	leader := s.Leader(s.Hosts[0])
	holder = s.Hosts[slices.IndexFunc(s.Hosts, func(h *lab.Host) bool { return (h == leader) == leads })]
	var others []string
	for _, h := range s.Hosts {
		if h != holder {
			others = append(others, h.Name)
		}
	}
	leader.Troupe(append([]string{"cordon"}, others...)...)
	lab.Eventually(s.t, e2e.Timeout, "only "+holder.Name+" holds the address", func() error {
		if hosts, err := s.outside.WhoAnswers(s.address); !slices.Equal(hosts, []netip.Addr{holder.Addr}) {
			return fmt.Errorf("answers from %v, error %v", hosts, err)
		}
		return nil
	})
	leader.Troupe(append([]string{"uncordon"}, others...)...)
	s.outside.waitHTTPS(s.t, s.address, shop, s.outside.pebble.Root)
	return holder
}

// visits are requests that start at a fixed rate, each on a new connection.
type visits struct {
	t    *testing.T
	stop func() // waits for the requests in flight

	mu        sync.Mutex
	responses []time.Time
	failures  []error
}

func (s site) visit() *visits {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.outside.pebble.Root))
	client := &http.Client{Timeout: visitTimeout, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return s.outside.Dial(ctx, network, netip.AddrPortFrom(s.address, 443).String())
		},
	}}
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(s.t.Context())
	v := &visits{t: s.t, stop: func() { cancel(); running.Wait() }}
	s.t.Cleanup(v.stop)
	running.Go(func() {
		for n := 0; n < maxVisits && ctx.Err() == nil; n++ {
			running.Go(func() { v.record(fetch(client)) })
			time.Sleep(visitEvery)
		}
	})
	return v
}

func fetch(client *http.Client) error {
	response, err := client.Get("https://" + shop + "/")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode != http.StatusOK || !strings.Contains(string(body), "host: web-")) {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}

func (v *visits) record(err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil {
		v.failures = append(v.failures, err)
	} else {
		v.responses = append(v.responses, time.Now())
	}
}

func (v *visits) count() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.responses)
}

// await returns after n more responses.
func (v *visits) await(n int) {
	v.t.Helper()
	want := v.count() + n
	lab.Eventually(v.t, e2e.Timeout, "the site responds", func() error {
		if got := v.count(); got < want {
			return fmt.Errorf("%d of %d responses", got, want)
		}
		return nil
	})
}
