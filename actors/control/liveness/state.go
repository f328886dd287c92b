package liveness

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

const (
	tickEvery = 500 * time.Millisecond
	// tickAlone replaces tickEvery in a single-node cluster.
	tickAlone = 5 * time.Second
	// maxTickDelay is how late a tick may be. A later tick means that the leader itself stalled and may have
	// missed heartbeats.
	maxTickDelay = time.Second
	// confirmDelay is how long a node is unreachable before it is tainted. By then, nodes that failed with it but
	// sent their last heartbeat slightly later have been detected too.
	confirmDelay = liveness.Every + liveness.Every/4
	// leaseCooldown is how long a recovered node waits for a lease, so that decisions made while it was down are
	// committed first.
	leaseCooldown = 2 * time.Second
	// batchMax limits the changes per commit.
	batchMax = 500
	// reconnectsPerSecond is how many nodes a new leader is assumed to accept per second.
	// Each costs it two TLS handshakes.
	reconnectsPerSecond = 100
)

// state is the leader's view of node liveness. Its methods do no I/O; callers pass in the time.
type state struct {
	patience  liveness.Patience
	begun     bool
	began     time.Time
	grace     time.Duration // after began, in which no node counts as unreachable
	ticked    time.Time
	next      time.Duration // the interval from ticked to the next tick
	nodes     map[string]*nodeState
	heldSince time.Time // when evictions were suspended for a mass failure; zero if they are not

	manyFaulty bool // many nodes report a fault

	self      string     // the leader's node
	isolation *isolation // nil unless the leader is isolated
	returned  bool       // leadership came back after a transfer, so another would not help

	nextHandOver time.Time // the earliest time of a witness's next transfer
}

// nodeState is the liveness state of one Node.
type nodeState struct {
	lastSeen         time.Time // the last sign of life
	unreachableSince time.Time // zero while the node is reachable
	expires          time.Time // the latest time at which a lease of any leader can end
	markedDown       bool      // its Node is, or is about to be, tainted unreachable, fenced or marked LeaseEnded
	recoveredAt      time.Time // when markedDown last became false
	downBeforeTerm   bool      // it was tainted before this term and has shown no sign of life since
	held             bool      // it is part of a mass failure, so its eviction is suspended
	unknown          bool      // the Ready condition of its Node is Unknown

	server    bool
	journalID string
	fault     reportedFault
	lastBeat  time.Time // unlike lastSeen, only a heartbeat advances it
	firstBeat time.Time // of this term; zero if there was none
	witness   bool

	patience liveness.Patience // the timeouts that apply to it
	timeouts string            // their description; empty if they are the cluster's
	remote   bool              // its Node should have liveness.OtherSiteAnnotation
	recorded time.Duration     // every later leader waits for a lease of this length
}

func newState(p liveness.Patience) *state {
	return &state{patience: p.Filled(), nodes: map[string]*nodeState{}}
}

// begin starts a leadership term. No node is unreachable yet, and every node may just have received a lease
// from the previous leader.
func (s *state) begin(nodes []*corev1.Node, now time.Time) {
	s.begun, s.began, s.ticked = true, now, now
	s.grace = s.patience.Silence + time.Duration(len(nodes)/reconnectsPerSecond)*time.Second
	s.observeNodes(nodes, now)
	s.setTickInterval()
	for _, n := range nodes {
		s.nodes[n.Name].downBeforeTerm = hasUnreachableTaint(n)
	}
}

// observeNodes updates the state from the list of all Nodes.
func (s *state) observeNodes(nodes []*corev1.Node, now time.Time) {
	if !s.begun {
		return
	}
	exists, sites := map[string]bool{}, sitesOf(nodes, s.self)
	for _, n := range nodes {
		exists[n.Name] = true
		m := s.nodes[n.Name]
		if m == nil {
			m = &nodeState{lastSeen: now, lastBeat: now, recorded: liveness.LongestLease(n), recoveredAt: s.began.Add(-leaseCooldown)}
			m.expires = now.Add(max(s.patience.Lease, m.recorded))
			s.nodes[n.Name] = m
		}
		m.journalID = n.Annotations[api.JournalAnnotation]
		m.server, m.witness = m.journalID != "", witness.Is(n)
		m.patience, m.timeouts, m.remote = s.patience.For(n), s.patience.Describe(n), sites.isRemote(n)
		markedDown := hasUnreachableTaint(n) || liveness.Fenced(n) || n.Annotations[liveness.LeaseEnded] != ""
		if m.markedDown && !markedDown {
			m.recoveredAt = now
		}
		m.markedDown = markedDown
		unknown := nodecondition.IsUnreachable(n)
		if m.unknown && !unknown {
			s.heard(n.Name, now) // only the node itself changes Ready from Unknown
		}
		m.unknown = unknown
	}
	for name := range s.nodes {
		if !exists[name] {
			delete(s.nodes, name)
		}
	}
}

// nodeSummary holds the parts of a Node whose changes concern this actor.
type nodeSummary struct {
	tainted, leaseEnded, unknown, fenced, server, witness, meshed bool
	announcement, timeouts                                        string
}

func summarize(o api.Object) nodeSummary {
	n := o.(*corev1.Node)
	return nodeSummary{
		tainted: hasUnreachableTaint(n), leaseEnded: n.Annotations[liveness.LeaseEnded] != "", unknown: nodecondition.IsUnreachable(n),
		fenced: liveness.Fenced(n), server: n.Annotations[api.JournalAnnotation] != "", witness: witness.Is(n),
		meshed: mesh.Meshed(n), announcement: n.Annotations[mesh.Annotation], timeouts: liveness.Patience{}.Describe(n),
	}
}

// hasUnreachableTaint reports whether n has the unreachable taint that evicts its pods.
func hasUnreachableTaint(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Spec.Taints, isUnreachableTaint)
}

func isUnreachableTaint(t corev1.Taint) bool {
	return t.Key == corev1.TaintNodeUnreachable && t.Effect == corev1.TaintEffectNoExecute
}

// heard records that a node is alive. It ignores a name that has no Node.
func (s *state) heard(node string, now time.Time) {
	if m := s.nodes[node]; m != nil {
		m.lastSeen, m.unreachableSince, m.downBeforeTerm, m.held = now, time.Time{}, false, false
	}
}

// lease grants a node a lease in response to its heartbeat. It returns the duration, or 0 for no lease.
func (s *state) lease(node string, now time.Time) time.Duration {
	m := s.nodes[node]
	if m == nil || !m.unreachableSince.IsZero() || m.markedDown || now.Sub(m.recoveredAt) < leaseCooldown {
		return 0
	}
	lease := min(m.patience.Lease, max(s.patience.Lease, m.recorded))
	if until := now.Add(lease); until.After(m.expires) { // the keeper never shortens a lease
		m.expires = until
	}
	return lease
}

// singleNode reports whether the leader is the only node.
func (s *state) singleNode() bool { return len(s.nodes) < 2 }

func (s *state) setTickInterval() {
	s.next = tickEvery
	if s.singleNode() {
		s.next = tickAlone
	}
}

// tick detects unreachable nodes and mass failures.
func (s *state) tick(now time.Time) {
	if !s.begun {
		return
	}
	late := now.Sub(s.ticked) > s.next+maxTickDelay
	s.ticked = now
	s.setTickInterval()
	for _, m := range s.nodes {
		switch {
		case !m.unreachableSince.IsZero():
		case late:
			m.lastSeen = now
		case now.Sub(m.lastSeen) >= m.patience.Silence && now.Sub(s.began) >= s.grace:
			m.unreachableSince = now
		}
	}
	s.attributeFaults(late, now)
	s.holdEvictions(now)
}

// holdEvictions suspends evictions when many nodes become unreachable together, because the network or the
// leader is then the more likely cause. The hold ends when enough nodes are back, or after Patience.Hold.
func (s *state) holdEvictions(now time.Time) {
	all, silent, together := 0, 0, 0
	for _, m := range s.nodes {
		if m.downBeforeTerm {
			continue
		}
		all++
		if m.unreachableSince.IsZero() {
			continue
		}
		silent++
		if now.Sub(m.unreachableSince) <= s.patience.Silence {
			together++
		}
	}
	if s.heldSince.IsZero() && isMany(together, all) {
		s.heldSince = now
	}
	if s.heldSince.IsZero() {
		return
	}
	back := !isMany(silent, all)
	if back || now.Sub(s.heldSince) >= s.patience.Hold {
		s.heldSince = time.Time{}
		for _, m := range s.nodes {
			if back && m.held && !m.markedDown { // most nodes are back: give this one a full timeout to follow
				m.lastSeen, m.unreachableSince = now, time.Time{}
			}
			m.held = false
		}
		return
	}
	for _, m := range s.nodes {
		if !m.downBeforeTerm && !m.unreachableSince.IsZero() && m.unreachableSince.Sub(s.heldSince) >= -s.patience.Silence {
			m.held = true
		}
	}
}

// decide returns each node's next change. No earlier change may be in flight.
func (s *state) decide(nodes []*corev1.Node, last func(api.Key) api.Object, now time.Time) (changes []command.Change) {
	for _, n := range nodes {
		if len(changes) >= batchMax {
			break
		}
		if m := s.nodes[n.Name]; m != nil {
			m.recorded = liveness.LongestLease(n)
			next := s.step(n, m, last, now)
			if next == nil {
				next = s.recordTimeouts(n, m, now)
			}
			changes = append(append(changes, s.reportIsolation(n, last, now)...), next...)
		}
	}
	return changes
}

func (s *state) step(n *corev1.Node, m *nodeState, last func(api.Key) api.Object, now time.Time) []command.Change {
	if changes := s.markFaulty(n, m, last, now); changes != nil {
		return changes
	}
	_, leaseEnded := n.Annotations[liveness.LeaseEnded]
	showsFailure := leaseEnded || hasUnreachableTaint(n) || liveness.Fenced(n)
	if m.unreachableSince.IsZero() && !showsFailure {
		return nil // the common case
	}
	key := api.KeyOf(n)
	if !m.unreachableSince.IsZero() && !nodecondition.IsUnreachable(n) {
		silent := n.DeepCopy()
		setConditionsUnknown(&silent.Status, now)
		message := fmt.Sprintf("Node %s status is now: NodeNotReady", n.Name)
		if m.held {
			message += "; many nodes became unreachable at the same time, so pod eviction is delayed"
		}
		return []command.Change{
			{Op: command.Status, Key: key, Object: silent, UID: n.UID, Version: api.VersionOf(n)},
			command.Event(n, last, "node-controller", "", corev1.EventTypeNormal, "NodeNotReady", message, now),
		}
	}
	confirmedDown := !m.unreachableSince.IsZero() && !m.held && now.Sub(m.unreachableSince) >= confirmDelay
	fenced := liveness.Fenced(n) && m.markedDown
	ended := (confirmedDown || fenced) && now.Sub(m.expires) >= liveness.Margin
	if m.downBeforeTerm && !confirmedDown { // keep the taint until the node is seen or confirmed unreachable
		return nil
	}
	stamp := metav1.NewTime(now.Truncate(time.Second))
	is := n.DeepCopy()
	switch {
	case confirmedDown && !hasUnreachableTaint(n):
		is.Spec.Taints = append(is.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: &stamp})
	case !confirmedDown:
		is.Spec.Taints = slices.DeleteFunc(is.Spec.Taints, isUnreachableTaint)
	}
	switch {
	case ended && n.Annotations[liveness.LeaseEnded] == "":
		metav1.SetMetaDataAnnotation(&is.ObjectMeta, liveness.LeaseEnded, now.UTC().Format(time.RFC3339))
	case m.unreachableSince.IsZero() && !liveness.Fenced(n):
		delete(is.Annotations, liveness.LeaseEnded)
	}
	if len(is.Spec.Taints) == len(n.Spec.Taints) && len(is.Annotations) == len(n.Annotations) {
		return nil
	}
	m.markedDown = true // grant no lease until the replica shows otherwise
	return []command.Change{command.Replace(n, is)}
}

// setConditionsUnknown sets the conditions that a node reports to Unknown, with the reasons and messages of
// Kubernetes' node controller.
func setConditionsUnknown(st *corev1.NodeStatus, now time.Time) {
	stamp := metav1.NewTime(now.Truncate(time.Second))
	for _, t := range []corev1.NodeConditionType{corev1.NodeReady, corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure} {
		i := slices.IndexFunc(st.Conditions, func(c corev1.NodeCondition) bool { return c.Type == t })
		if i < 0 {
			st.Conditions = append(st.Conditions, corev1.NodeCondition{
				Type: t, Status: corev1.ConditionUnknown, Reason: "NodeStatusNeverUpdated", Message: "Kubelet never posted node status.", LastTransitionTime: stamp,
			})
			continue
		}
		if c := &st.Conditions[i]; c.Status != corev1.ConditionUnknown {
			c.Status, c.Reason, c.Message, c.LastTransitionTime = corev1.ConditionUnknown, "NodeStatusUnknown", "Kubelet stopped posting node status.", stamp
		}
	}
}
