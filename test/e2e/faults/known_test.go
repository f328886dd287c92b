//go:build integration

package faults_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// expectAfterDamage kills n's agent, damages a path in its data directory, and starts the agent again. It must
// either start by itself (started), or print repair commands, which the test runs (refused). The directory
// "journal" holds the Raft datastore.
func (s *system) expectAfterDamage(want outcome, n *node, pattern string, kind damageKind) {
	s.t.Helper()
	if got := s.damage(n, pattern, kind, rand.New(rand.NewPCG(1, 1))); got != want {
		s.t.Errorf("%s on %s, %s: %s, want: %s", pattern, n.Name, kind, got, want)
	}
}

// The agent can issue its own certificate (machine.crt) again, from the same CA. A truncated Raft log may have lost
// acknowledged writes, so it must refuse that.
func TestASingleNodeKeepsItsCAAndRefusesAShortenedLog(t *testing.T) {
	t.Parallel()
	// start takes the numbers of servers and workers, where no server means a standalone node. It also saves a
	// snapshot, and the copy of each data directory that the damage "stale" puts back (system_test.go).
	s := start(t, 0, 0)
	n := s.nodes[0]
	readCA := func() []byte {
		ca, err := os.ReadFile(filepath.Join(n.Data, "api", "ca.crt"))
		must.Succeed(t, err)
		return ca
	}
	ca := readCA()
	s.expectAfterDamage(started, n, "api/machine.crt", truncated)
	if !bytes.Equal(readCA(), ca) {
		t.Error("the CA was replaced")
	}
	s.expectAfterDamage(refused, n, "journal/log/*.log", truncated)
	s.expectAfterDamage(refused, n, "journal", deleted) // only a restore is left
}

// The repair of a lost CA key creates a new CA. The repair of a lost journal then restores the older snapshot.
func TestTheOnlyServerRestoresASnapshotFromBeforeItsNewCA(t *testing.T) {
	t.Parallel()
	s := start(t, 1, 0)
	s.expectAfterDamage(refused, s.nodes[0], "pki/ca.key.sealed", deleted)
	s.expectAfterDamage(refused, s.nodes[0], "journal", deleted)
}

// The server that created the cluster must get its state from the others, and not create a second cluster.
func TestAFounderThatLostItsStateRejoinsItsCluster(t *testing.T) {
	t.Parallel()
	s := start(t, 3, 0)
	founder := s.nodes[0]
	s.expectAfterDamage(started, founder, wholeDirectory, stale) // from before the others joined
	s.expectAfterDamage(started, founder, "journal", deleted)

	founder.Kill()
	if _, stderr, code := founder.TryTroupe("", "snapshot", "restore", s.snapshot); code == 0 || !strings.Contains(stderr, "--force-new-cluster") {
		t.Errorf("an offline restore on one of three servers: exit code %d: %s", code, stderr)
	}
	lab.Eventually(t, e2e.Timeout, "a forced restore warns of the other servers' quorum", func() error {
		if _, stderr, _ := founder.TryTroupe("", "snapshot", "restore", s.snapshot, "--force-new-cluster"); !strings.Contains(stderr, "creates a second cluster") {
			return errors.New(stderr)
		}
		return nil
	})
}
