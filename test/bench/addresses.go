package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const addressMoves = 8 // of each kind

// Every node runs an endpoint, so the figures do not include the replacement of pods.
const floatingManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve]}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, loadBalancerIP: 192.168.77.205, externalTrafficPolicy: Local, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
`

var floatingAddress = netip.MustParseAddr("192.168.77.205")

type addressBench struct {
	*machineBench
	client *lab.Host
}

// floatingAddresses measures, on three servers, the time until a client on their subnet hears
// another node announce a Service's address.
func floatingAddresses(b *bench) {
	cluster := lab.NewClusterWithoutConsul(b, "--address-pool", "192.168.77.200-192.168.77.209")
	cluster.Start(3, 0)
	c := addressBench{&machineBench{b: b, Cluster: cluster}, cluster.Host("client")}
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	c.Hosts[0].TroupeIn(floatingManifest, "apply", "-f", "-")
	cut := func(h *lab.Host) { c.Net.Cut(h) }
	heal := func(*lab.Host) { c.Net.Heal() }
	api := c.Hosts[0].Client()
	c.moves("holder cut off", false, 3*time.Second, cut, heal)
	c.moves("holder and leader cut off", true, 3*time.Second, cut, heal)
	c.moves("holder cordoned", false, 200*time.Millisecond, func(h *lab.Host) { c.cordon(api, h.Name, true) }, func(h *lab.Host) { c.cordon(api, h.Name, false) })
	c.moves("troupe down started on the holder", false, 200*time.Millisecond, func(h *lab.Host) {
		if !lab.Outside(os.Stderr, func(t lab.TB) { h.For(t).Down() }) {
			b.Fatalf("%s did not go down", h.Name)
		}
	}, (*lab.Host).Up)
}

func (c addressBench) moves(what string, leads bool, limit time.Duration, disturb, restore func(*lab.Host)) {
	var took []time.Duration
	for range addressMoves {
		holder := c.settle(leads)
		listener, err := c.client.ListenARP()
		must.Succeed(c.b, err)
		from, moved := time.Now(), make(chan error, 1)
		go func() {
			defer listener.Close()
			for {
				if host, err := listener.Next(floatingAddress, from.Add(waitTimeout)); err != nil || host != holder.Addr {
					took = append(took, time.Since(from))
					moved <- err
					return
				}
			}
		}()
		disturb(holder)
		must.Succeed(c.b, <-moved)
		c.until("the new holder serves", c.connects)
		restore(holder)
	}
	worst := percentile(took, 100)
	c.b.add(figure{what: what + " → address moved, p50", ours: formatMedian(took)})
	c.b.add(figure{what: what + " → address moved, worst", ours: round(worst), limit: "≤ " + limit.String(), missed: worst > limit})
}

// settle waits for a healthy cluster, and moves the address to the leader or to a follower.
func (c addressBench) settle(leads bool) *lab.Host {
	lab.Eventually(c.b, waitTimeout, "all servers vote", func() error { return c.Voters(c.Hosts[0], 3) })
	leader := c.Leader(c.Hosts[0])
	holder := c.Hosts[slices.IndexFunc(c.Hosts, func(h *lab.Host) bool { return (h == leader) == leads })]
	leader.Troupe("rollout", "status", "daemonset", "web", "--timeout=3m")
	api := leader.Client()
	cordonOthers := func(off bool) {
		for _, h := range c.Hosts {
			if h != holder {
				c.cordon(api, h.Name, off)
			}
		}
	}
	cordonOthers(true)
	c.until(holder.Name+" holds the address", func() error {
		if hosts, err := c.client.WhoAnswers(floatingAddress); !slices.Equal(hosts, []netip.Addr{holder.Addr}) {
			return fmt.Errorf("answers from %v, error %v", hosts, err)
		}
		return c.connects()
	})
	cordonOthers(false)
	c.n++
	time.Sleep(time.Second + time.Duration(c.n%addressMoves)*time.Second/addressMoves) // varies the phase of the probes
	return holder
}

func (c addressBench) connects() error {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	conn, err := c.client.Dial(ctx, "tcp", netip.AddrPortFrom(floatingAddress, 80).String())
	if err != nil {
		return err
	}
	return conn.Close()
}
