package guarantees

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func goodUpgrade(s *scenario) {
	s.release = without(s.good, s.release)[0]
	if s.interrupted {
		victim := pick(s, s.nodes)
		cmd := s.upgrade(s.release)
		s.awaitTrial(cmd, victim)
		s.interrupt(cmd, 4*time.Second)
		s.maybeKillWatchdog(victim)
		s.awaitTrialEnd(victim)
	}
	must.Succeed(s.t, s.report(s.upgrade(s.release)))
	s.checkRelease()
}

func hangingUpgrade(s *scenario) {
	leader := s.leader()
	first := append(without(s.voters(), leader), leader)[0] // followers are upgraded first
	s.moveFloatingAddresses(first)
	cmd := s.upgrade(pick(s, s.hanging))
	s.awaitTrial(cmd, first) // or the rollback below could be that of an earlier case
	if s.interrupted {
		s.interrupt(cmd, 30*time.Second)
		s.maybeKillWatchdog(first)
	} else if s.report(cmd) == nil {
		s.t.Fatal("the upgrade to a hanging release has succeeded")
	}
	if trial := s.awaitTrialEnd(first); trial.GetState() != messages.Trial_ROLLED_BACK {
		s.t.Fatalf("%s has not rolled back: %v", first, trial)
	}
	s.checkRelease()
}

func (s *scenario) upgrade(release string) *command {
	return s.start(s.nodes[0], "upgrade", release, "--snapshot-dir", s.t.TempDir())
}

// moveFloatingAddresses makes a node the holder of the site's addresses.
func (s *scenario) moveFloatingAddresses(to *node) {
	s.troupe("cordon", "--selector", "kubernetes.io/hostname!="+to.Name)
	for _, ip := range s.floatingIPs {
		s.awaitHolder(ip, to)
	}
	s.troupe("uncordon", "--selector", "kubernetes.io/hostname!="+to.Name)
}

// awaitTrial waits until the command has started a node's trial.
func (s *scenario) awaitTrial(cmd *command, n *node) {
	lab.Eventually(s.t, commandTimeout, n.Name+" begins its trial", func() error {
		if cmd.exited() {
			s.t.Fatalf("the upgrade has ended before the trial of %s: %s", n, cmd.output)
		}
		if len(n.Processes("troupe-watchdog")) == 0 {
			return fmt.Errorf("%s runs no watchdog", n)
		}
		return nil
	})
}

func (s *scenario) awaitTrialEnd(n *node) *messages.Trial { return s.installation(n).GetTrial() }

// installation waits until a node is healthy and not on trial.
func (s *scenario) installation(n *node) (i *messages.Installation) {
	client := e2e.DialSDK(s.t, n.Host)
	defer client.Close()
	s.eventually("guarantee 5: the trial of "+n.Name+" ends", func() (err error) {
		i, err = client.Installation(e2e.RequestContext(s.t))
		if err == nil && (i.GetProblem() != "" || i.GetTrial().GetState() == messages.Trial_RUNNING) {
			err = fmt.Errorf("its installation is %v", i)
		}
		return err
	})
	return i
}

func (s *scenario) checkRelease() {
	sums, err := os.ReadFile(filepath.Join(s.release, "SHA256SUMS"))
	must.Succeed(s.t, err)
	for _, n := range s.nodes {
		if i := s.installation(n); i.GetRunningArchive() != string(sums[:64]) {
			s.t.Errorf("%s does not run %s: %v", n, sums, i)
		}
	}
}

// maybeKillWatchdog kills the watchdog of a node's trial, for half of the seeds.
func (s *scenario) maybeKillWatchdog(n *node) {
	if s.random.IntN(2) == 0 {
		s.logf("kill the watchdog")
		n.KillProcesses("troupe-watchdog")
	}
}
