//go:build integration && long

package faults_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab/harness"
)

var limit = flag.Int("cases", 0, "run at most this many cases on each system; 0 runs all")

// outageRounds is how often each node suffers each kind of outage.
const outageRounds = 2

type faultCase struct {
	name string
	run  func() outcome
}

// TestEveryFault damages every file of the data directory in every way, and injects every kind of outage, in a seeded
// order. After each case, the node must have started, or have refused with advice that works. system.verify then checks
// that the acknowledged writes are present. Each node has its own disk and runs one pod (system_test.go). Zero servers
// stands for a standalone node that has never formed a cluster.
func TestEveryFault(t *testing.T) {
	for _, shape := range []struct {
		name             string
		servers, workers int
	}{{"single node", 0, 0}, {"only server", 1, 0}, {"three servers and a worker", 3, 1}} {
		t.Run(shape.name, func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(harness.Seed(), uint64(shape.servers)))
			s := start(t, shape.servers, shape.workers)
			cases := slices.Concat(s.damageCases(random), s.outageCases(random))
			cases = slices.DeleteFunc(cases, func(c faultCase) bool { return !selected(c.name) })
			random.Shuffle(len(cases), func(a, b int) { cases[a], cases[b] = cases[b], cases[a] })
			if *limit > 0 {
				cases = cases[:min(*limit, len(cases))]
			}
			// Power cuts come last: on a lab host that has rebooted, each agent has a mount
			// namespace of its own, so restarting the agent restarts its containers.
			isPowerCut := func(c faultCase) bool { return strings.HasPrefix(c.name, "power cut") }
			cases = slices.Concat(
				slices.DeleteFunc(slices.Clone(cases), isPowerCut),
				slices.DeleteFunc(cases, func(c faultCase) bool { return !isPowerCut(c) }),
			)
			counts := map[outcome]int{}
			defer func() {
				harness.Summarize(t, "seed %d: %d cases ran: %d %s, %d %s; %d more were %s; %d acknowledged writes are present",
					harness.Seed(), counts[started]+counts[refused], counts[started], started, counts[refused], refused, counts[notApplicable], notApplicable, len(s.acked))
			}()
			for _, c := range cases {
				counts[c.run()]++
			}
		})
	}
}

// damageCases are all kinds of damage to every file of the first server, the last server and the worker. A pattern is a
// path with * for its generated parts. "stale" replaces a file with an older copy (damage_test.go).
func (s *system) damageCases(random *rand.Rand) (cases []faultCase) {
	for i, n := range s.nodes {
		if i == 1 && len(s.servers()) > 2 {
			continue // it has the same role as the third
		}
		for _, pattern := range slices.Sorted(maps.Keys(patterns(s.t, n.Data))) {
			for _, kind := range []damageKind{deleted, emptied, truncated, flipped, stale} {
				cases = append(cases, faultCase{fmt.Sprintf("%s on %s: %s", pattern, n.Name, kind), func() outcome { return s.damage(n, pattern, kind, random) }})
			}
		}
		if len(s.nodes) > 1 { // nothing can reveal the rollback of the only copy
			cases = append(cases, faultCase{"all files on " + n.Name, func() outcome { return s.damage(n, wholeDirectory, stale, random) }})
		}
	}
	return cases
}

// outageCases are kills, freezes, partitions and power cuts under a stream of writes.
func (s *system) outageCases(random *rand.Rand) (cases []faultCase) {
	pause := func(most time.Duration) { time.Sleep(time.Duration(random.Int64N(int64(most)))) }
	// restarted lists the nodes whose containers the outage is allowed to restart.
	add := func(name string, restarted []*node, outage func()) {
		for range outageRounds {
			cases = append(cases, faultCase{name, func() outcome {
				before := s.containers()
				s.whileWriting(20*time.Millisecond, func() {
					pause(time.Second)
					outage()
				})
				s.verify(name)
				s.checkContainers(name, before, restarted...)
				s.t.Logf("%s: %s", name, started)
				return started
			}})
		}
	}
	cutPower := func(nodes ...*node) func() {
		return func() {
			for _, n := range nodes {
				n.disk.CutPower(n.Host)
			}
			s.startAll(nodes)
		}
	}
	for _, n := range s.nodes {
		add("kill of "+n.Name, nil, func() {
			n.Kill()
			n.Up()
		})
		add("freeze of "+n.Name, nil, func() {
			n.Freeze()
			defer n.Thaw()
			pause(4 * time.Second)
		})
		add("power cut of "+n.Name, []*node{n}, cutPower(n))
		if len(s.nodes) > 1 {
			add("partition of "+n.Name, nil, func() {
				s.cluster.Net.Cut(n.Host)
				defer s.cluster.Net.Heal()
				pause(4 * time.Second)
			})
		}
	}
	if len(s.nodes) > 1 {
		add("power cut of all nodes", s.nodes, cutPower(s.nodes...))
	}
	return cases
}

// startAll starts agents concurrently, because each server waits for a quorum.
func (s *system) startAll(nodes []*node) {
	s.t.Helper()
	failures := make(chan string, len(nodes))
	for _, n := range nodes {
		go func() {
			out, stderr, code := n.TryUp()
			if code == 0 {
				out, stderr = "", ""
			}
			failures <- out + stderr
		}()
	}
	var failed string
	for range nodes {
		failed += <-failures
	}
	if failed != "" {
		s.t.Fatalf("an agent does not start after a power cut: %s", failed)
	}
}
