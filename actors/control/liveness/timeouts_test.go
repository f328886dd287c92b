package liveness

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Each heartbeat response grants a node a lease for running at-most-once pods, by default 15 s. A node that an
// outage between sites can cut off from the quorum gets 90 s. The leader records a long lease on the Node, so that
// its successor waits for it too. The world is in state_test.go.
// In "n4 Unknown away ended", Unknown is the Ready status, "away" the unreachable taint, and "ended" an expired lease.
//
// newWorld takes a number of nodes, and newFaultyWorld the numbers of servers and workers. Servers come first. w.run
// advances the time with heartbeats, and w.write stores the leader's changes. A lease is marked as expired after a
// margin of 3 s, so after 18 s or 93 s. A witness is a server that only votes in Raft.

// newSites returns a cluster in the mesh with the leader n1. sites has one letter per node.
func newSites(t *testing.T, servers int, sites string) *world {
	w := newFaultyWorld(t, servers, len(sites)-servers, "")
	for i, n := range w.nodes {
		a := mesh.Announcement{PublicKey: mesh.Key{1}, Port: 51820, MTU: 1420}
		for j, server := range w.nodes[:servers] {
			if j != i && sites[j] == sites[i] {
				a.Nearby = append(a.Nearby, server.Name)
			}
		}
		n.Spec.PodCIDR = fmt.Sprintf("10.244.%d.0/24", i)
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, mesh.Annotation, a.String())
		n.Annotations[api.AddressAnnotation] = fmt.Sprintf("10.244.%d.1:7420", i)
	}
	w.elect("n1")
	return w
}

// elect begins a term, whose leader knows only the Nodes.
func (w *world) elect(leader string) {
	w.s = newState(liveness.Patience{})
	w.s.self = leader
	w.s.begin(w.nodes, w.now)
}

// annotate sets an annotation of a Node; 2 is n2.
func (w *world) annotate(node int, key, value string) {
	metav1.SetMetaDataAnnotation(&w.nodes[node-1].ObjectMeta, key, value)
	w.s.observeNodes(w.nodes, w.now)
}

func (w *world) wantLease(node string, want time.Duration) {
	w.t.Helper()
	if got := w.s.grantLease(node, w.now); got != want {
		w.t.Errorf("%s gets a lease of %s, want %s", node, got, want)
	}
}

func TestNodesThatAnOutageCanCutOffGetLongLeases(t *testing.T) {
	for name, c := range map[string]struct {
		servers       int
		sites, remote string // per node: its site; x if it gets the long lease
		witness       bool   // the leader is one
	}{
		"one site":                           {servers: 3, sites: "aaaa", remote: "----"},
		"one server":                         {servers: 1, sites: "aab", remote: "--x"},
		"the leader's site has a quorum":     {servers: 3, sites: "aabab", remote: "--x-x"},
		"the leader's site has no quorum":    {servers: 3, sites: "abbab", remote: "xxxxx"},
		"two servers at two sites":           {servers: 2, sites: "ab", remote: "xx"},
		"a witness leads for a short moment": {servers: 3, sites: "abbb", remote: "x---", witness: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newSites(t, c.servers, c.sites)
			witness.Set(w.nodes[0], c.witness)
			w.elect("n1")
			w.run(5 * time.Second)
			for i, n := range w.nodes {
				remote, lease := c.remote[i] == 'x', 15*time.Second
				if remote {
					lease = liveness.OtherSiteTimeout
				}
				if w.wantLease(n.Name, lease); liveness.AtOtherSite(n) != remote {
					t.Errorf("%s is at another site: %t", n.Name, !remote)
				}
			}
		})
	}
}

func TestAFailedNodeKeepsItsTimeoutsUnderAnotherLeader(t *testing.T) {
	w := newSites(t, 3, "aabab")
	w.run(5 * time.Second)
	w.stopHeartbeats("n4")
	w.elect("n3")
	w.run(19 * time.Second)
	if w.wantUnhealthy("a node at the previous leader's site", "n4 Unknown away ended"); liveness.AtOtherSite(w.nodes[3]) {
		t.Error("the timeouts of a failed node were extended")
	}

	w = newSites(t, 3, "aabab")
	w.elect("n3")
	w.run(5 * time.Second)
	w.stopHeartbeats("n4")
	w.elect("n1")
	w.run(92 * time.Second)
	if w.wantUnhealthy("while the previous leader's lease may be valid", "n4 Unknown away"); !liveness.AtOtherSite(w.nodes[3]) {
		t.Error("the timeouts of a failed node were shortened")
	}
	w.run(2 * time.Second)
	w.wantUnhealthy("after that lease", "n4 Unknown away ended")
}

func TestALongLeaseIsRecordedBeforeItIsGranted(t *testing.T) {
	w := newWorld(t, 2)
	w.run(5 * time.Second)
	w.annotate(2, liveness.LeaseAnnotation, "2m")
	w.s.decide(w.nodes, nil, w.now) // the write is lost
	w.wantLease("n2", 15*time.Second)
	w.write()
	w.wantLease("n2", 2*time.Minute)
}

func TestAGrantedLeaseOutlastsAShorterTimeout(t *testing.T) {
	for _, failAfter := range []time.Duration{0, time.Minute, 110 * time.Second} {
		for _, newLeader := range []bool{false, true} {
			w := newWorld(t, 2)
			w.annotate(2, liveness.LeaseAnnotation, "2m")
			w.run(5 * time.Second)
			expires := w.now.Add(w.s.grantLease("n2", w.now) + liveness.Margin)
			w.annotate(2, liveness.LeaseAnnotation, "5s")
			w.wantLease("n2", 5*time.Second)
			w.run(failAfter)
			if w.stopHeartbeats("n2"); newLeader {
				w.elect("n1")
			}
			w.run(expires.Sub(w.now) - time.Second)
			when := fmt.Sprintf("failed after %s, new leader: %t", failAfter, newLeader)
			w.wantUnhealthy(when, "n2 Unknown away")
			w.run(2 * time.Minute)
			w.wantUnhealthy(when, "n2 Unknown away ended")
		}
	}
}

// Every new leader waits for the default lease of 15 s anyway. The record of a 120 s lease is therefore needed for
// 105 s.
func TestTheRecordOfALeaseIsRemovedWhenItHasExpired(t *testing.T) {
	w := newWorld(t, 2)
	w.annotate(2, liveness.LeaseAnnotation, "2m")
	w.run(5 * time.Second)
	w.annotate(2, liveness.LeaseAnnotation, "15s")
	w.run(104 * time.Second)
	if got := liveness.LongestLease(w.nodes[1]); got != 2*time.Minute {
		t.Errorf("the record is %s while the lease is valid", got)
	}

	w.now = w.now.Add(time.Second)
	removal := w.s.decide(w.nodes, nil, w.now)
	if len(removal) != 1 || liveness.LongestLease(removal[0].Object.(*corev1.Node)) != 0 {
		t.Fatalf("the record is not removed: %v", removal)
	}
	w.annotate(2, liveness.LeaseAnnotation, "2m")
	w.wantLease("n2", 15*time.Second) // the removal can still be committed
	w.write()
	w.wantLease("n2", 2*time.Minute)
}

// n2 has a heartbeat timeout of 20 s, and n3 the default of 4 s.
func TestANodeHasItsOwnHeartbeatTimeout(t *testing.T) {
	w := newWorld(t, 9)
	w.annotate(2, liveness.SilenceAnnotation, "20s")
	w.run(5 * time.Second)
	w.stopHeartbeats("n2", "n3")
	w.run(19 * time.Second)
	w.wantUnhealthy("before its timeout", "n3 Unknown away ended")
	w.run(time.Second)
	w.wantUnhealthy("after its timeout", "n2 Unknown, n3 Unknown away ended")
}

// A witness is a server that only votes. If it is elected, it transfers leadership. n1 and n4 are witnesses, and
// n2's disk has stalled. previous is the last leader, which is not chosen again immediately.
func TestAWitnessHandsOverToAHealthyServer(t *testing.T) {
	w := newFaultyWorld(t, 4, 1, liveness.DataDirectoryStalled, "n2")
	witness.Set(w.nodes[0], true)
	witness.Set(w.nodes[3], true)
	responding := []string{"n2", "n3", "n4"}
	expect := func(when, previous string, want ...string) {
		t.Helper()
		if got := w.s.beginHandOver(responding, previous, w.now); !slices.Equal(got, want) {
			t.Errorf("%s: the successors are %v, want %v", when, got, want)
		}
	}
	w.elect("n1")
	expect("before any heartbeat", "")
	w.run(time.Second)
	expect("the only healthy server has just stepped down", "n3")
	expect("one server is healthy", "n2", "n3")
	expect("during the transfer", "n2")
	w.faults = nil
	w.run(previousLeaderWait)
	expect("the transfer has failed", "n3", "n2", "n3")
	w.run(handOverRetry)
	responding = []string{"n4"}
	expect("only a witness responds to Raft", "")

	responding = []string{"n1", "n3", "n4"}
	w.elect("n2")
	w.run(time.Minute)
	expect("the leader is no witness", "")
}
