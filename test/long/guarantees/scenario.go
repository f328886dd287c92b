package guarantees

import (
	"math/rand/v2"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// scenario is a cluster during one case.
type scenario struct {
	*cluster
	random      *rand.Rand
	interrupted bool
}

func pick[T any](s *scenario, from []T) T { return from[s.random.IntN(len(from))] }

// awaitInterruptionPoint lets a seeded part of a step's usual duration pass.
func (s *scenario) awaitInterruptionPoint(usual time.Duration) {
	time.Sleep(time.Duration(s.random.Int64N(int64(usual))))
}

// interrupt kills a command after a seeded part of its usual duration. If the command ends first, it returns
// immediately, so that the caller's next fault meets the work that continues in the cluster.
func (s *scenario) interrupt(cmd *command, usual time.Duration) {
	select {
	case <-cmd.done:
		s.logf("the command has ended before its interruption: %s", cmd.output)
	case <-time.After(time.Duration(s.random.Int64N(int64(usual)))):
		s.logf("kill the command")
		cmd.kill()
	}
}

// killAgent kills a node's agent, unless it is between two starts. The keeper restarts it.
func (s *scenario) killAgent(n *node) {
	s.logf("kill the agent of %s", n)
	n.KillProcesses("trouped")
}

// operate runs an administrator's command, which must succeed. In an interrupted case, a first
// attempt is killed together with an agent, and the command is repeated once all nodes are back.
func (s *scenario) operate(usual time.Duration, start func() *command) {
	s.t.Helper()
	if s.interrupted {
		victim := pick(s, append([]*node{s.leader()}, s.nodes...))
		s.interrupt(start(), usual)
		s.killAgent(victim)
		s.awaitMembers()
		// The first attempt can continue in the cluster, and restart the agent that serves the second.
		s.eventually("guarantee 5: the repeated command succeeds", func() error { return s.report(start()) })
		return
	}
	must.Succeed(s.t, s.report(start()))
}

// report waits for a command, and logs its output.
func (s *scenario) report(cmd *command) error {
	err := cmd.wait()
	s.logf("%s", cmd.output)
	return err
}

func (s *scenario) cutPower(nodes ...*node) {
	s.logf("cut the power of %s", nodes)
	for _, n := range nodes {
		n.disk.Fail()
	}
	for _, n := range nodes {
		n.disk.CutPower(n.Host)
	}
}

// boot starts the agents of hosts that are off. In an interrupted case, one host loses its power meanwhile.
func (s *scenario) boot(nodes ...*node) {
	s.t.Helper()
	commands := s.upAll(nodes)
	if s.interrupted {
		i := s.random.IntN(len(nodes))
		s.interrupt(commands[i], 8*time.Second)
		s.cutPower(nodes[i])
		commands[i] = s.upAll(nodes[i : i+1])[0]
	}
	for _, cmd := range commands {
		must.Succeed(s.t, cmd.wait())
	}
}
