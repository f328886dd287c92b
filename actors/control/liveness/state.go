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

// A lease here is the leader's time-limited permission for a node to run at-most-once pods, which must never
// run twice. The node kills them when its lease expires, and the leader then sets the LeaseEnded annotation
// so that they can be replaced. Of the timeouts, Silence is the time without a heartbeat after which a node
// is unreachable, and Hold limits how long evictions are suspended in a mass failure.

const (
	tickEvery = 500 * time.Millisecond
	// singleNodeTick replaces tickEvery in a single-node cluster.
	singleNodeTick = 5 * time.Second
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
	// findLeaderTime is how long a worker node can take to send a new leader its first heartbeat. If it streamed its
	// feed from a server that has vanished, it tries the next one only after four seconds (feed.RemoteConfig.Silence).
	// Two heartbeat intervals are added for the node to connect and send its next heartbeat.
	findLeaderTime = 4*time.Second + 2*liveness.Every
)

// state is the leader's view of node liveness. Its methods do no I/O; callers pass in the time.
type state struct {
	timeouts     liveness.Patience
	begun        bool
	termStart    time.Time
	connectTime  time.Duration // how long this leader needs to accept the connections of all nodes
	lastTick     time.Time
	tickInterval time.Duration // from lastTick to the next tick
	nodes        map[string]*nodeState
	heldSince    time.Time // when evictions were suspended for a mass failure; zero if they are not

	manyFaulty bool // many nodes report a fault

	self               string     // the leader's node
	isolation          *isolation // nil unless the leader is isolated
	regainedLeadership bool       // leadership came back after a transfer, so another would not help

	nextHandOver time.Time // the earliest time of a witness's next transfer

	plannedOutage time.Duration // how long an upgrade's trial can leave the cluster without a quorum
}

// nodeState is the liveness state of one Node.
type nodeState struct {
	lastSeen         time.Time // the last sign of life
	unreachableSince time.Time // zero while the node is reachable
	leaseExpiry      time.Time // the latest time at which a lease of any leader can end
	markedDown       bool      // its Node is, or is about to be, tainted unreachable, fenced or marked LeaseEnded
	recoveredAt      time.Time // when markedDown last became false
	downBeforeTerm   bool      // it was tainted before this term and has shown no sign of life since
	evictionHeld     bool      // it is part of a mass failure, so its eviction is suspended
	readyUnknown     bool      // the Ready condition of its Node is Unknown

	server    bool
	journalID string // its Raft ID; empty for a worker node
	fault     reportedFault
	lastBeat  time.Time // unlike lastSeen, only a heartbeat advances it
	firstBeat time.Time // of this term; zero if there was none
	witness   bool      // a server that votes but runs no workloads

	timeouts      liveness.Patience // the timeouts that apply to it
	timeoutsText  string            // their description; empty if they are the cluster's
	remote        bool              // its Node should have liveness.OtherSiteAnnotation
	recordedLease time.Duration     // every later leader waits for a lease of this length
	lastLease     time.Duration     // the length of the last lease that it was granted
	onTrial       bool              // it is trying a new release
}

func newState(p liveness.Patience) *state {
	return &state{timeouts: p.Filled(), nodes: map[string]*nodeState{}}
}

// begin starts a leadership term. No node is unreachable yet, and every node may just have received a lease
// from the previous leader.
func (s *state) begin(nodes []*corev1.Node, now time.Time) {
	s.begun = true
	s.termStart = now
	s.lastTick = now
	s.connectTime = time.Duration(len(nodes)/reconnectsPerSecond) * time.Second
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
	exists := map[string]bool{}
	sites := sitesOf(nodes, s.self)
	s.plannedOutage = plannedOutage(nodes)
	for _, n := range nodes {
		exists[n.Name] = true
		tracked := s.nodes[n.Name]
		if tracked == nil {
			// recoveredAt is backdated, so that the first lease needs no cooldown.
			tracked = &nodeState{lastSeen: now, lastBeat: now, recordedLease: liveness.LongestLease(n), recoveredAt: s.termStart.Add(-leaseCooldown)}
			tracked.leaseExpiry = now.Add(max(s.timeouts.Lease, tracked.recordedLease))
			s.nodes[n.Name] = tracked
		}
		tracked.journalID = n.Annotations[api.JournalAnnotation]
		tracked.server = tracked.journalID != ""
		tracked.witness = witness.Is(n)
		tracked.timeouts = s.timeoutsOf(n)
		tracked.timeoutsText = s.timeouts.Describe(n)
		tracked.remote = sites.isRemote(n)
		tracked.onTrial = liveness.UpgradeTimeout(n) > 0
		markedDown := hasUnreachableTaint(n) || liveness.Fenced(n) || n.Annotations[liveness.LeaseEnded] != ""
		if tracked.markedDown && !markedDown {
			tracked.recoveredAt = now
		}
		tracked.markedDown = markedDown
		unknown := nodecondition.IsUnreachable(n)
		if tracked.readyUnknown && !unknown {
			s.markAlive(n.Name, now) // only the node itself changes Ready from Unknown
		}
		tracked.readyUnknown = unknown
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

// markAlive records that a node is alive. It ignores a name that has no Node.
func (s *state) markAlive(node string, now time.Time) {
	if m := s.nodes[node]; m != nil {
		m.lastSeen = now
		m.unreachableSince = time.Time{}
		m.downBeforeTerm = false
		m.evictionHeld = false
	}
}

// grantLease grants a node a lease in response to its heartbeat. It returns the duration, or 0 for no lease.
func (s *state) grantLease(node string, now time.Time) time.Duration {
	tracked := s.nodes[node]
	if tracked == nil || !tracked.unreachableSince.IsZero() || tracked.markedDown || now.Sub(tracked.recoveredAt) < leaseCooldown {
		return 0
	}
	// A later leader waits only for the cluster's lease or the one recorded in the Node, so grant no more.
	longestSafe := max(s.timeouts.Lease, tracked.recordedLease)
	lease := min(tracked.timeouts.Lease, longestSafe)
	if tracked.onTrial && !s.readyForOutage(now) { // its agent exits as soon as it has the long lease
		lease = min(lease, s.timeouts.Lease)
	}
	tracked.lastLease = lease
	if until := now.Add(lease); until.After(tracked.leaseExpiry) { // a node never shortens a lease that it holds
		tracked.leaseExpiry = until
	}
	return lease
}

// singleNode reports whether the leader is the only node.
func (s *state) singleNode() bool { return len(s.nodes) < 2 }

func (s *state) setTickInterval() {
	s.tickInterval = tickEvery
	if s.singleNode() {
		s.tickInterval = singleNodeTick
	}
}

// tick detects unreachable nodes and mass failures.
func (s *state) tick(now time.Time) {
	if !s.begun {
		return
	}
	leaderStalled := now.Sub(s.lastTick) > s.tickInterval+maxTickDelay
	s.lastTick = now
	s.setTickInterval()
	inGrace := s.inGracePeriod(now)
	for _, tracked := range s.nodes {
		switch {
		case !tracked.unreachableSince.IsZero():
		case leaderStalled:
			tracked.lastSeen = now
		case now.Sub(tracked.lastSeen) >= tracked.timeouts.Silence && !inGrace:
			tracked.unreachableSince = now
		}
	}
	s.deferDoubtfulFaults(leaderStalled, now)
	s.holdEvictions(now)
}

// inGracePeriod reports whether the term is too young for any node to count as unreachable. The period is the same
// for all nodes, so that those that failed with the previous leader are detected together.
func (s *state) inGracePeriod(now time.Time) bool {
	waited := now.Sub(s.termStart) - s.connectTime
	return waited < s.timeouts.Silence || waited < findLeaderTime && s.awaitsWorkerNode()
}

// awaitsWorkerNode reports whether a worker node that was not down before this term has sent no heartbeat yet.
func (s *state) awaitsWorkerNode() bool {
	for _, tracked := range s.nodes {
		if !tracked.server && !tracked.downBeforeTerm && tracked.firstBeat.IsZero() {
			return true
		}
	}
	return false
}

// holdEvictions suspends evictions when many nodes become unreachable together, because the network or the
// leader is then the more likely cause. The hold ends when enough nodes are back, or after Patience.Hold.
func (s *state) holdEvictions(now time.Time) {
	all, unreachable, together := 0, 0, 0 // together counts the nodes that became unreachable recently
	for _, tracked := range s.nodes {
		if tracked.downBeforeTerm {
			continue
		}
		all++
		if tracked.unreachableSince.IsZero() {
			continue
		}
		unreachable++
		if now.Sub(tracked.unreachableSince) <= s.timeouts.Silence {
			together++
		}
	}
	if s.heldSince.IsZero() && isMassFailure(together, all) {
		s.heldSince = now
	}
	if s.heldSince.IsZero() {
		return
	}
	recovered := !isMassFailure(unreachable, all)
	if recovered || now.Sub(s.heldSince) >= s.timeouts.Hold {
		s.heldSince = time.Time{}
		for _, tracked := range s.nodes {
			if recovered && tracked.evictionHeld && !tracked.markedDown { // most nodes are back: give this one a full timeout to follow
				tracked.lastSeen = now
				tracked.unreachableSince = time.Time{}
			}
			tracked.evictionHeld = false
		}
		return
	}
	for _, tracked := range s.nodes {
		// It became unreachable at most Silence before the hold began, or later.
		failedWithOthers := !tracked.unreachableSince.IsZero() && tracked.unreachableSince.Sub(s.heldSince) >= -s.timeouts.Silence
		if !tracked.downBeforeTerm && failedWithOthers {
			tracked.evictionHeld = true
		}
	}
}

// decide returns each node's next change. No earlier change may be in flight.
func (s *state) decide(nodes []*corev1.Node, lookup func(api.Key) api.Object, now time.Time) (changes []command.Change) {
	for _, n := range nodes {
		if len(changes) >= batchMax {
			break
		}
		if tracked := s.nodes[n.Name]; tracked != nil {
			tracked.recordedLease = liveness.LongestLease(n)
			next := s.syncFailureMarks(n, tracked, lookup, now)
			if next == nil {
				next = s.recordTimeouts(n, tracked, now)
			}
			changes = append(changes, s.reportIsolation(n, lookup, now)...)
			changes = append(changes, next...)
		}
	}
	return changes
}

// syncFailureMarks returns the next change that records a node's failure or recovery in its Node. An
// unreachable node first gets Unknown conditions, then the taint, and LeaseEnded once its lease has expired.
func (s *state) syncFailureMarks(n *corev1.Node, tracked *nodeState, lookup func(api.Key) api.Object, now time.Time) []command.Change {
	// A node that sends heartbeats, but keeps reporting a fault of its disk or connectivity, is marked NotReady.
	if changes := s.markFaulty(n, tracked, lookup, now); changes != nil {
		return changes
	}
	_, markedLeaseEnded := n.Annotations[liveness.LeaseEnded]
	showsFailure := markedLeaseEnded || hasUnreachableTaint(n) || liveness.Fenced(n)
	if tracked.unreachableSince.IsZero() && !showsFailure {
		return nil // the common case
	}
	key := api.KeyOf(n)
	if !tracked.unreachableSince.IsZero() && !nodecondition.IsUnreachable(n) {
		unreachable := n.DeepCopy()
		setConditionsUnknown(&unreachable.Status, now)
		message := fmt.Sprintf("Node %s status is now: NodeNotReady", n.Name)
		if tracked.evictionHeld {
			message += "; many nodes became unreachable at the same time, so pod eviction is delayed"
		}
		return []command.Change{
			{Op: command.Status, Key: key, Object: unreachable, UID: n.UID, Version: api.VersionOf(n)},
			command.Event(n, lookup, "node-controller", "", corev1.EventTypeNormal, "NodeNotReady", message, now),
		}
	}
	confirmedDown := !tracked.unreachableSince.IsZero() && !tracked.evictionHeld && now.Sub(tracked.unreachableSince) >= confirmDelay
	// A fenced node still sends heartbeats, but is denied leases because its data directory has failed or the leader
	// cannot reach it. It gets LeaseEnded without the unreachable taint.
	fenced := liveness.Fenced(n) && tracked.markedDown
	leaseExpired := (confirmedDown || fenced) && now.Sub(tracked.leaseExpiry) >= liveness.Margin
	if tracked.downBeforeTerm && !confirmedDown { // keep the taint until the node is seen or confirmed unreachable
		return nil
	}
	stamp := metav1.NewTime(now.Truncate(time.Second))
	updated := n.DeepCopy()
	switch {
	case confirmedDown && !hasUnreachableTaint(n):
		updated.Spec.Taints = append(updated.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: &stamp})
	case !confirmedDown:
		updated.Spec.Taints = slices.DeleteFunc(updated.Spec.Taints, isUnreachableTaint)
	}
	switch {
	case leaseExpired && n.Annotations[liveness.LeaseEnded] == "":
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, liveness.LeaseEnded, now.UTC().Format(time.RFC3339))
	case tracked.unreachableSince.IsZero() && !liveness.Fenced(n):
		delete(updated.Annotations, liveness.LeaseEnded)
	}
	// The edits above add or remove entries, so equal lengths mean that nothing has changed.
	if len(updated.Spec.Taints) == len(n.Spec.Taints) && len(updated.Annotations) == len(n.Annotations) {
		return nil
	}
	tracked.markedDown = true // grant no lease until the replica shows otherwise
	return []command.Change{command.Replace(n, updated)}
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
			c.Status = corev1.ConditionUnknown
			c.Reason = "NodeStatusUnknown"
			c.Message = "Kubelet stopped posting node status."
			c.LastTransitionTime = stamp
		}
	}
}
