package guarantees

import (
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
)

// toggleWireGuard turns the mesh off and on again, or the reverse.
func toggleWireGuard(s *scenario) {
	for _, on := range []bool{!s.has(wireGuard), s.has(wireGuard)} {
		state, at := map[bool]string{true: "on", false: "off"}[on], pick(s, s.voters())
		s.operate(10*time.Second, func() *command { return s.start(at, "wireguard", state) })
		s.awaitMesh(on)
		s.awaitRecovery()
	}
}

func turnOnIPv6(s *scenario) {
	at := &node{Host: pick(s, s.voters()).InAgentMounts()}
	cmd := s.up(at, e2e.DualStackFlags()...)
	must.Succeed(s.t, s.report(cmd))
	if s.interrupted { // the agents now restart in turn
		s.awaitInterruptionPoint(5 * time.Second)
		s.killAgent(pick(s, s.nodes))
	}
	s.enabled = append(s.enabled, dualStack)
	s.readPodCIDRs()
	s.awaitMembers()
	if s.has(cni) { // see docs/operate/cni.md
		for _, n := range s.nodes {
			configureCNI(s.cluster, n)
		}
		s.addPodRoutes()
		s.troupe("rollout", "restart", "deployment", "web")
	}
	deployIPv6Service(s.cluster)
}
