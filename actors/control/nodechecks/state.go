// Package nodechecks keeps new pods off a node that is Ready, but cannot start containers or is cut off from the
// pod network. It runs the checks of package nodecheck in rounds, and records repeated failures in the Nodes.
//
// The leader requests every check, so other nodes neither poll nor write. A new leader keeps the recorded failures,
// and counts further ones from zero. It is one actor, run by package reconcile.
package nodechecks

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	// The time between rounds grows in a large cluster, which limits the rate of probes.
	minInterval     = 15 * time.Second
	intervalPerNode = 100 * time.Millisecond
)

// failureThreshold is the number of consecutive rounds in which a check must fail. Those of the test container span a
// minute, which outlasts a brief lack of resources or a restart of containerd.
var failureThreshold = map[nodecheck.Check]int{nodecheck.TestContainer: 5, nodecheck.PodNetwork: 3}

// Resources are what the actor watches.
var Resources = []string{"nodes", "pods", "events"}

// Config holds the actor's dependencies.
type Config struct {
	Hub      *journal.Hub
	Agents   nodecheck.Agents
	Leader   string // this node's name
	Disabled bool   // no check runs, and recorded failures are removed
	CNI      bool   // plugins provide the pod network, which is then not checked
}

// New returns the constructor of the controller's decider.
func New(c Config) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider {
		return &state{Config: c, failedStarts: map[string]bool{}}
	}
}

// subject is one check of one node.
type subject struct {
	node  string
	check nodecheck.Check
}

type state struct {
	Config

	failedStarts map[string]bool // the nodes on which a start has failed since they last passed the test
	results      results         // of the last round
	failures     map[subject]int // in consecutive rounds

	running   *reconcile.Task
	lastRound time.Time // when it began
	interval  time.Duration
	idle      bool // the last round had nothing to check, and nothing has changed since

	anyFails bool // a Node records a failure
	inSync   bool // the Nodes' annotations and taints are up to date
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.idle = false
	s.inSync = false
	for _, record := range s.Hub.List("pods", "") {
		s.observePod(record)
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		switch cmp.Or(c.New, c.Old).Key.Resource {
		case "pods":
			s.observePod(c.New)
		case "events":
			s.observeEvent(c.New)
		default:
			s.idle = false
			if s.anyFails { // the failing node may have become the last usable one
				s.inSync = false
			}
		}
	}
}

// observeEvent notes a sandbox that cannot be created, which the pod's status does not show.
func (s *state) observeEvent(record *journal.Record) {
	const reason = "FailedCreatePodSandBox"
	if record == nil || !record.Mentions(reason) {
		return
	}
	e := journal.DecodeOrSkip[*corev1.Event](record)
	if e == nil || e.Reason != reason {
		return
	}
	if p := journal.GetOrSkip[*corev1.Pod](s.Hub, e.Namespace, e.InvolvedObject.Name); p != nil {
		s.failedStarts[p.Spec.NodeName] = true
		s.idle = false
	}
}

func (s *state) observePod(record *journal.Record) {
	if p := journal.DecodeOrSkip[*corev1.Pod](record); p != nil && hasFailedStart(p) {
		s.failedStarts[p.Spec.NodeName] = true
		s.idle = false
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	if s.lastRound.After(now) { // the clock was set back
		s.lastRound = now
	}
	roundDue := s.running == nil && !s.idle && now.Sub(s.lastRound) >= s.interval
	if roundDue || !s.inSync {
		nodes := journal.ListOrSkip[*corev1.Node](s.Hub, "")
		enabled := s.enabledChecks(nodes)
		changes := s.updateNodes(nodes, enabled, now)
		s.anyFails = slices.ContainsFunc(nodes, nodecheck.Fails)
		s.inSync = len(changes) == 0
		if !s.inSync {
			return reconcile.Decision{Changes: changes}
		}
		if roundDue {
			s.lastRound = now
			s.startRound(nodes, enabled)
		}
	}
	if s.running != nil || s.idle {
		return reconcile.Decision{Task: s.running}
	}
	return reconcile.Decision{Again: s.interval - now.Sub(s.lastRound)}
}

// checkSet is a set of checks.
type checkSet map[nodecheck.Check]bool

// enabledChecks is empty while any agent is too old. Such an agent can pass no check, and as the leader it would
// never remove a taint.
func (s *state) enabledChecks(nodes []*corev1.Node) checkSet {
	tooOld := func(n *corev1.Node) bool { return features.Lacks(n, features.NodeChecks) }
	if s.Disabled || slices.ContainsFunc(nodes, tooOld) {
		return nil
	}
	return checkSet{nodecheck.TestContainer: true, nodecheck.PodNetwork: !s.CNI && len(nodes) > 1}
}

func (s *state) startRound(nodes []*corev1.Node, enabled checkSet) {
	var toTest []string
	if enabled[nodecheck.TestContainer] {
		toTest = nodesToTest(nodes, s.failedStarts)
	}
	var network podNetwork
	if enabled[nodecheck.PodNetwork] {
		network = podNetworkOf(nodes, s.Leader)
	}
	clear(s.failedStarts)
	s.interval = max(minInterval, time.Duration(len(nodes))*intervalPerNode)
	s.idle = len(toTest) == 0 && !network.needsCheck()
	if s.idle {
		s.endRound(nil)
		return
	}
	agents := s.Agents
	s.running = &reconcile.Task{
		Name: "check nodes",
		Do: func(ctx context.Context) (any, error) {
			all := testContainers(ctx, agents, toTest)
			maps.Copy(all, network.check(ctx, agents))
			return all, nil
		},
		Done: func(all any, _ error) { s.endRound(all.(results)) },
	}
}

// results are those of one round.
type results map[subject]nodecheck.Result

func (s *state) endRound(all results) {
	failures := map[subject]int{}
	for checked, result := range all {
		if result.Outcome == nodecheck.Failed {
			failures[checked] = s.failures[checked] + 1
		}
		if checked.check == nodecheck.TestContainer && result.Outcome != nodecheck.Passed {
			s.failedStarts[checked.node] = true
		}
		s.inSync = false
	}
	s.results = all
	s.failures = failures
	s.running = nil
}
