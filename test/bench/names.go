package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/dns/zone"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	namedServices   = 10_000
	dnsClients      = 32     // concurrent, each with its own socket
	queriesPerRound = 10_000 // over all clients
	rounds          = 24     // the servers alternate, to even out background load
)

// dnsThroughput compares Service lookups in Troupe's DNS server with two baselines: the same DNS library backed by
// a map, and CoreDNS with a zone file. The clients and the first two servers run in this process.
func dnsThroughput(b *bench) {
	e := zone.New(zone.Options{Domain: "cluster.local", Server: netip.MustParseAddr("10.96.0.10")}).Edit()
	e.Namespace("default")
	answers := make(map[string]dns.RR, namedServices)
	var asked [][]byte
	for i := range namedServices {
		ip := netip.AddrFrom4([4]byte{10, 96, byte(1 + i/250), byte(1 + i%250)})
		s := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprintf("service-%d", i)},
			Spec:       corev1.ServiceSpec{ClusterIP: ip.String(), Ports: []corev1.ServicePort{{Name: "http", Port: 80}}},
		}
		e.Service(s)
		name := s.Name + ".default.svc.cluster.local."
		answers[name] = &dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: zone.TTL}, A: ip.AsSlice()}
		packed, err := new(dns.Msg).SetQuestion(name, dns.TypeA).Pack()
		must.Succeed(b, err)
		asked = append(asked, packed)
	}
	servers := []string{b.ownServer(e.Done(1)), b.bareServer(answers), b.coreDNS(answers)}
	rates, took := make([][]float64, len(servers)), make([][]time.Duration, len(servers))
	for round := range rounds {
		for i := range servers { // each server goes first as often as last
			at := (round + i) % len(servers)
			if round%2 == 1 {
				at = len(servers) - 1 - at
			}
			rate, each := b.queryConcurrently(servers[at], asked)
			rates[at], took[at] = append(rates[at], rate), append(took[at], percentile(each, 99))
		}
	}
	beside := func(at int) float64 { // compares within each round, because the load varies between rounds
		var ratios []float64
		for round, rate := range rates[at] {
			ratios = append(ratios, rates[0][round]/rate)
		}
		return medianOf(ratios)
	}
	const least = 0.9
	o, ratio := fmt.Sprintf("%.0f/s", medianOf(rates[0])), beside(1)
	b.add(figure{
		what: fmt.Sprintf("DNS answers, %d services", namedServices), ours: o, baseline: fmt.Sprintf("bare library %.0f/s", medianOf(rates[1])),
		ratio: fmt.Sprintf("%.2f", ratio), limit: fmt.Sprintf("≥ %.1f × bare", least), missed: ratio < least,
	})
	b.addWithoutLimit(fmt.Sprintf("the same, p99 of %d askers", dnsClients), medianOf(took[0]), medianOf(took[1]))
	b.add(figure{what: "the same beside CoreDNS", ours: o, baseline: fmt.Sprintf("%.0f/s", medianOf(rates[2])), ratio: fmt.Sprintf("%.2f", beside(2))})
	b.add(figure{
		what: "p99, of CoreDNS in a process of its own", ours: round(medianOf(took[0])), baseline: round(medianOf(took[2])),
		ratio: fmt.Sprintf("%.2f", float64(medianOf(took[0]))/float64(medianOf(took[2]))),
	})
}

// dnsPropagation measures the time from creating an EndpointSlice until the node's DNS server returns its address.
func dnsPropagation(b *bench) {
	const (
		headless = "fresh"
		many     = 50
		most     = 100 * time.Millisecond
	)
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client := h.Client()
	_, err := client.CoreV1().Services("default").Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: headless},
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{})
	must.Succeed(b, err)
	c, err := h.Dial(ctx, "udp4", "10.96.0.10:53")
	must.Succeed(b, err)
	defer c.Close()
	conn := &dns.Conn{Conn: c, UDPSize: 1232}
	must.Succeed(b, conn.SetDeadline(time.Now().Add(time.Minute)))
	var took []time.Duration
	for i := range many {
		began := time.Now()
		_, err := client.DiscoveryV1().EndpointSlices("default").Create(ctx, &discoveryv1.EndpointSlice{
			ObjectMeta:  metav1.ObjectMeta{Name: fmt.Sprintf("%s-%d", headless, i), Labels: map[string]string{discoveryv1.LabelServiceName: headless}},
			AddressType: discoveryv1.AddressTypeIPv4,
			Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{fmt.Sprintf("198.51.100.%d", i+1)}}},
		}, metav1.CreateOptions{})
		must.Succeed(b, err)
		for answered := 0; answered <= i; {
			q := new(dns.Msg).SetQuestion(headless+".default.svc.cluster.local.", dns.TypeA)
			must.Succeed(b, conn.WriteMsg(q.SetEdns0(1232, false))) // large enough for all records
			m, err := conn.ReadMsg()
			must.Succeed(b, err)
			answered = len(m.Answer)
			if ctx.Err() != nil {
				b.Fatalf("%d endpoints were written and %d are answered", i+1, answered)
			}
		}
		took = append(took, time.Since(began))
	}
	worst := percentile(took, 99)
	b.add(figure{
		what: "endpoint written → answered by DNS, p50 / p99", ours: round(percentile(took, 50)) + " / " + round(worst),
		limit: "≤ " + round(most), missed: worst > most,
	})
}

func medianOf[T float64 | time.Duration](all []T) T {
	return slices.Sorted(slices.Values(all))[len(all)/2]
}

// ownServer starts Troupe's DNS server on loopback, and returns its address.
func (b *bench) ownServer(z *zone.Zone) string {
	p, err := net.ListenPacket("udp4", "127.0.0.1:0")
	must.Succeed(b, err)
	addr := p.LocalAddr().(*net.UDPAddr).AddrPort()
	must.Succeed(b, p.Close())
	s := server.New(server.Config{Addr: addr, Upstreams: func() []string { return nil }, Log: slog.New(slog.DiscardHandler)})
	s.Publish(z)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { s.Run(ctx) })
	b.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return addr.String()
}

// bareServer starts a minimal DNS server that responds from a map.
func (b *bench) bareServer(answers map[string]dns.RR) string {
	p, err := net.ListenPacket("udp4", "127.0.0.1:0")
	must.Succeed(b, err)
	s := &dns.Server{PacketConn: p, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		if r := answers[q.Question[0].Name]; r != nil {
			m.Answer = []dns.RR{r}
		}
		_ = w.WriteMsg(m)
	})}
	go func() { _ = s.ActivateAndServe() }()
	b.Cleanup(func() { must.Succeed(b, s.Shutdown()) })
	return p.LocalAddr().String()
}

// coreDNS builds CoreDNS and runs it with the answers in a file.
func (b *bench) coreDNS(answers map[string]dns.RR) string {
	root, err := lab.Root()
	must.Succeed(b, err)
	program := filepath.Join(root, ".cache", "coredns")
	build := exec.Command("go", "build", "-C", filepath.Join(root, "test", "bench", "coredns"), "-ldflags=-s -w", "-o", program, ".")
	if output, err := build.CombinedOutput(); err != nil {
		b.Fatalf("build CoreDNS: %v: %s", err, output)
	}
	dir, err := os.MkdirTemp("", "coredns")
	must.Succeed(b, err)
	b.Cleanup(func() { must.Succeed(b, os.RemoveAll(dir)) })
	var records strings.Builder
	records.WriteString("cluster.local. 5 IN SOA ns.dns.cluster.local. hostmaster.cluster.local. 1 7200 1800 86400 5\n")
	for _, r := range answers {
		records.WriteString(r.String() + "\n")
	}
	file, config := filepath.Join(dir, "cluster.local"), filepath.Join(dir, "Corefile")
	must.Succeed(b, os.WriteFile(file, []byte(records.String()), 0o600))
	p, err := net.ListenPacket("udp4", "127.0.0.1:0")
	must.Succeed(b, err)
	addr := p.LocalAddr().(*net.UDPAddr).AddrPort()
	must.Succeed(b, p.Close())
	must.Succeed(b, os.WriteFile(config, fmt.Appendf(nil, "cluster.local:%d {\n\tbind %s\n\tfile %s\n}\n", addr.Port(), addr.Addr(), file), 0o600))
	run := exec.Command(program, "-conf", config, "-quiet")
	must.Succeed(b, run.Start())
	b.Cleanup(func() {
		must.Succeed(b, run.Process.Kill())
		_ = run.Wait() // it was killed
	})
	return addr.String()
}

// queryConcurrently runs one round with dnsClients clients. An unanswered query fails the benchmark.
func (b *bench) queryConcurrently(addr string, asked [][]byte) (rate float64, took []time.Duration) {
	// Wait until the server listens.
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		_, _, err := new(dns.Client).Exchange(new(dns.Msg).SetQuestion("service-0.default.svc.cluster.local.", dns.TypeA), addr)
		if err == nil {
			break
		}
		if time.Now().After(end) {
			must.Succeed(b, err)
		}
	}
	each := make([][]time.Duration, dnsClients)
	failed := make([]error, dnsClients)
	var all sync.WaitGroup
	began := time.Now()
	for n := range dnsClients {
		all.Go(func() { each[n], failed[n] = querySequentially(addr, asked, n) })
	}
	all.Wait()
	spent := time.Since(began)
	for n, err := range failed {
		must.Succeed(b, err)
		took = append(took, each[n]...)
	}
	return float64(len(took)) / spent.Seconds(), took
}

// querySequentially sends the queries of client n.
func querySequentially(addr string, asked [][]byte, n int) (took []time.Duration, err error) {
	c, err := net.Dial("udp4", addr)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	answer := make([]byte, dns.MinMsgSize)
	for i := range queriesPerRound / dnsClients {
		began := time.Now()
		if _, err := c.Write(asked[(n+i*dnsClients)%len(asked)]); err != nil {
			return nil, err
		}
		if err := c.SetReadDeadline(began.Add(10 * time.Second)); err != nil {
			return nil, err
		}
		size, err := c.Read(answer)
		if err != nil {
			return nil, err
		}
		if size < 12 || answer[3]&0xf != dns.RcodeSuccess || answer[7] != 1 {
			return nil, fmt.Errorf("%s answered %x", addr, answer[:size])
		}
		took = append(took, time.Since(began))
	}
	return took, nil
}
