//go:build integration

package faults_test

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func (s *system) expect(want outcome, n *node, pattern string, kind damageKind) {
	s.t.Helper()
	if got := s.damage(n, pattern, kind, rand.New(rand.NewPCG(1, 1))); got != want {
		s.t.Errorf("%s on %s, %s: %s, want: %s", pattern, n.Name, kind, got, want)
	}
}

func TestASingleNodeKeepsItsCAAndRefusesAShortenedLog(t *testing.T) {
	t.Parallel()
	s := start(t, 0, 0)
	n := s.nodes[0]
	readCA := func() []byte {
		ca, err := os.ReadFile(filepath.Join(n.Data, "api", "ca.crt"))
		check(t, err)
		return ca
	}
	ca := readCA()
	s.expect(started, n, "api/machine.crt", truncated)
	if !bytes.Equal(readCA(), ca) {
		t.Error("the CA was replaced")
	}
	s.expect(refused, n, "journal/log/*.log", truncated)
	s.expect(refused, n, "journal", deleted) // only a restore is left
}

func TestTheOnlyServerRestoresASnapshotFromBeforeItsNewCA(t *testing.T) {
	t.Parallel()
	s := start(t, 1, 0)
	s.expect(refused, s.nodes[0], "pki/ca.key.sealed", deleted)
	s.expect(refused, s.nodes[0], "journal", deleted)
}

func TestAFounderThatLostItsStateRejoinsItsCluster(t *testing.T) {
	t.Parallel()
	s := start(t, 3, 0)
	founder := s.nodes[0]
	s.expect(started, founder, wholeDirectory, stale) // from before the others joined
	s.expect(started, founder, "journal", deleted)

	founder.Kill()
	if _, said, code := founder.TryTroupe("", "snapshot", "restore", s.snapshot); code == 0 || !strings.Contains(said, "--force-new-cluster") {
		t.Errorf("an offline restore on one of three servers: exit code %d: %s", code, said)
	}
}
