package guarantees

import (
	"fmt"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

// baseline is the state before an event.
type baseline struct {
	pods  map[string]string
	runs  map[string][]string
	drops int
}

func (c *cluster) baseline() baseline {
	return baseline{c.awaitPods(), c.runs(), len(c.droppedAddresses())}
}

// check verifies the five guarantees after an event.
func (c *cluster) check(e event, before baseline) {
	c.logf("check the guarantees")
	defer c.checkAtMostOnce() // also if the cluster does not recover
	ended := time.Now()
	c.awaitRecovery()
	c.checkAPIWrites()
	c.checkApps(e, ended)
	for _, f := range featuresNamed(c.enabled) {
		if f.verify != nil {
			c.logf("verify %s", f.name)
			f.verify(c)
		}
	}
	c.backUp()
	if e.seamless {
		c.checkUndisturbed(before)
	}
}

// awaitRecovery checks guarantee 5. The only manual steps are those that the event took from the manual.
func (c *cluster) awaitRecovery() {
	c.awaitMembers()
	for _, w := range c.apiWriters {
		w.AwaitProgress(c.t, 1)
	}
	c.awaitPods()
	c.database.AwaitProgress(c.t, 3)
	for _, url := range c.siteURLs() {
		e2e.WaitHTTP(c.t, c.client, url)
	}
	for _, n := range c.podNodes() {
		c.awaitAllBackends(e2e.URL(n.Addr, 80))
	}
}

// awaitAllBackends waits until each pod of the site has responded at a URL, with no failure in between.
func (c *cluster) awaitAllBackends(url string) {
	c.t.Helper()
	seen := map[string]bool{}
	c.eventually("guarantee 5: all of the site's pods respond at "+url, func() error {
		pod, err := e2e.Backend(c.client, url)
		if err != nil {
			clear(seen)
			return err
		}
		if seen[pod] = true; len(seen) < webReplicas {
			return fmt.Errorf("only %s responds", pod)
		}
		return nil
	})
}

// awaitMembers waits until all servers vote, agree on the leader, and report every node as Ready.
func (c *cluster) awaitMembers() {
	c.t.Helper()
	c.eventually("guarantee 5: all nodes are members under one leader", func() error {
		leaders := map[string]bool{}
		for _, n := range c.voters() {
			view := lab.MembersOf(c.t, n.Host)
			if err := view.Healthy(len(c.voters())); err != nil || len(view.Members) != len(c.nodes) {
				return fmt.Errorf("%s reports %+v", n, view)
			}
			leaders[view.Leader] = true
		}
		if len(leaders) > 1 {
			return fmt.Errorf("the leaders are %v", leaders)
		}
		return nil
	})
}

// checkAPIWrites checks guarantee 1 on every server.
func (c *cluster) checkAPIWrites() {
	for i, n := range c.voters() {
		for _, w := range c.apiWriters {
			if lost := w.Missing(c.t, time.Now(), c.dialAPI(i, w.Name)); len(lost) > 0 {
				c.t.Errorf("guarantee 1: %s lacks %s by %s", n, lost, w.Name)
			}
		}
	}
}

// checkApps checks guarantee 1 for the volumes, and what the clients of the ordinary apps have noticed.
func (c *cluster) checkApps(e event, ended time.Time) {
	c.ordinaryApps.AwaitRecovery(c.t, c.nodes[0].Host, ended)
	before, now := c.volumes[redisClaim], c.boundVolumes()
	harm := e.harm
	if e.outage {
		c.acceptFailovers(now)
		harm = slices.Concat(harm, apps.NodeLoss)
	}
	if lost := c.database.Missing(c.t, time.Now(), c.database.Dial); len(lost) > 0 {
		c.t.Errorf("guarantee 1: the database lacks %s; its volume was %+v, and is %+v", lost, before, now[redisClaim])
	}
	c.ordinaryApps.Check(c.t, c.nodes[0].Host, ended, harm...)
}

// checkAtMostOnce checks guarantee 2 for pods. A server that acts in two places also fails checkAPIWrites.
func (c *cluster) checkAtMostOnce() {
	all := c.runs()
	if want := len(c.podNodes()) + 1; len(all) != want {
		c.t.Errorf("%d of %d at-most-once pods have written heartbeats", len(all), want)
	}
	for name, runs := range all {
		if overlap(runs) {
			c.t.Errorf("guarantee 2: two pods of %s ran concurrently; these containers wrote in turn: %.4s", name, runs)
		}
	}
}

// checkUndisturbed checks guarantee 3.
func (c *cluster) checkUndisturbed(before baseline) {
	pods := c.awaitPods()
	for name, was := range before.pods {
		if pods[name] != was {
			c.t.Errorf("guarantee 3: pod %s was %q, and is %q", name, was, pods[name])
		}
	}
	for name, runs := range c.runs() {
		if len(runs) != len(before.runs[name]) {
			c.t.Errorf("guarantee 3: the heartbeats of %s come from a new container", name)
		}
	}
	for _, drop := range c.droppedAddresses()[before.drops:] {
		c.t.Errorf("guarantee 3: an address was dropped: %d requests in a row failed, until %s", droppedAfter, drop)
	}
}
