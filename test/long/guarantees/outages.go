package guarantees

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

// expendable returns the nodes without which the cluster keeps its quorum.
func (c *cluster) expendable() []*node {
	if c.has(singleServer) {
		return c.nodesExcept(serverRole)
	}
	return c.nodes
}

// victim picks a candidate. The leader and the volumes' nodes are more likely.
func (s *scenario) victim(candidates []*node) *node {
	name := pick(s, []string{s.leader().Name, s.volumes[pick(s, claims)].Node, pick(s, candidates).Name})
	return candidates[max(0, slices.IndexFunc(candidates, func(n *node) bool { return n.Name == name }))]
}

func (s *scenario) awaitCondition(at, n *node, kind corev1.NodeConditionType, status corev1.ConditionStatus) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("%s has the condition %s=%s", n, kind, status), func() error {
		got, err := at.api.CoreV1().Nodes().Get(e2e.RequestContext(s.t), n.Name, metav1.GetOptions{})
		if err == nil && !slices.ContainsFunc(got.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == kind && c.Status == status }) {
			err = fmt.Errorf("it has %v", got.Status.Conditions)
		}
		return err
	})
}

// awaitFailover waits until the other nodes work without the lost one.
func (s *scenario) awaitFailover(lost *node) {
	survivor := without(s.voters(), lost)[0]
	s.awaitCondition(survivor, lost, corev1.NodeReady, corev1.ConditionUnknown)
	if s.has(standby) {
		s.acceptFailovers(s.awaitVolumes(survivor, "is not on "+lost.Name, func(v volume) bool { return v.Node != lost.Name }))
		s.database.AwaitProgress(s.t, 3)
	}
	for _, ip := range s.floatingIPs {
		e2e.WaitHTTP(s.t, s.client, "http://"+ip+"/")
	}
}

func (s *scenario) heal() {
	s.logf("end the partition")
	s.network.Heal()
}

// partition cuts a node off until it has failed over. If interrupted, the partition ends at any
// point of the failover, and an agent is killed at that moment.
func partition(s *scenario) {
	n := s.victim(s.expendable())
	s.logf("partition %s", n)
	s.network.Separate(n.Host)
	if s.interrupted {
		s.awaitCondition(without(s.voters(), n)[0], n, corev1.NodeReady, corev1.ConditionUnknown)
		s.awaitInterruptionPoint(15 * time.Second)
		s.killAgent(pick(s, s.nodes))
	} else {
		s.awaitFailover(n)
	}
	s.heal()
}

// powerCut powers one node off, and for some seeds the others too once they have taken over.
func powerCut(s *scenario) {
	n := s.victim(s.expendable())
	s.cutPower(n)
	s.awaitFailover(n)
	if s.random.IntN(2) == 0 {
		s.boot(n)
		return
	}
	s.cutPower(without(s.nodes, n)...)
	s.boot(s.nodes...)
}

// fullDisk fills a node's disk, under a thin volume if the node runs pods.
func fullDisk(s *scenario) {
	n := s.victim(s.nodes)
	if n.role == witnessRole {
		s.fillAndFreeDisk(n)
		return
	}
	writer := s.startThinWriter(n)
	s.fillAndFreeDisk(n)
	writer.checkAndRemove()
}

// fillAndFreeDisk keeps a node's disk full for a while. If interrupted, its agent must also restart on the full disk.
func (s *scenario) fillAndFreeDisk(n *node) {
	s.logf("fill the disk of %s", n)
	free := n.disk.Fill()
	s.awaitCondition(s.nodes[0], n, corev1.NodeDiskPressure, corev1.ConditionTrue)
	if s.interrupted {
		s.killAgent(n)
		s.awaitMembers()
	}
	s.awaitInterruptionPoint(10 * time.Second)
	s.logf("free the disk")
	free()
	s.awaitCondition(s.nodes[0], n, corev1.NodeDiskPressure, corev1.ConditionFalse)
}

func newAddresses(s *scenario) {
	var addresses []netip.Addr
	for range s.nodes {
		addresses = append(addresses, s.network.Next())
	}
	s.rebootAt(addresses)
}

func exchangeAddresses(s *scenario) {
	var addresses []netip.Addr
	shift := 1 + s.random.IntN(len(s.nodes)-1)
	for i := range s.nodes {
		addresses = append(addresses, s.nodes[(i+shift)%len(s.nodes)].Addr)
	}
	s.rebootAt(addresses)
}

// rebootAt cuts the power of all nodes, which then get other addresses, as from DHCP.
func (s *scenario) rebootAt(addresses []netip.Addr) {
	voters := s.voters()
	serverAtKnownAddress := slices.ContainsFunc(voters, func(n *node) bool { return slices.Contains(addresses[:len(voters)], n.Addr) })
	s.cutPower(s.nodes...)
	for i, n := range s.nodes {
		n.Addr, n.Addr6 = addresses[i], s.network.IPv6Of(addresses[i])
		n.Reboot()
	}
	if !serverAtKnownAddress && !s.has(consul) { // see "Changed addresses" in docs/operate/recovery.md
		for _, n := range s.nodes[1:] {
			n.Troupe("reconnect", s.nodes[0].Addr.String(), "--data-dir", n.Data, "--run-dir", n.Run)
		}
	}
	s.boot(s.nodes...)
}
