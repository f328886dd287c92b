package guarantees

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
)

// clone creates a host with a disk image of a running node, without its images and volumes.
func (s *scenario) clone(original *node) *node {
	clone := s.newHost(original.Name, original.role)
	s.logf("clone %s as %s", original, clone)
	defer clone.disk.Sync()
	original.Freeze()
	defer original.Thaw()
	lab.CopyIdentity(s.t, original.Data, clone.Data)
	return clone
}

// cloneInMinority boots a server's clone beside an isolated server, to which its vote would give a quorum.
func cloneInMinority(s *scenario) {
	isolated := pick(s, s.voters())
	original := pick(s, without(s.voters(), isolated))
	clone := s.clone(original)
	s.logf("partition %s with the clone", isolated)
	s.network.Separate(isolated.Host, clone.Host)
	if s.interrupted {
		s.interrupt(s.up(clone), 15*time.Second)
		s.cutPower(clone)
	}
	if s.report(s.up(clone, "--wait=30s")) == nil {
		s.t.Errorf("guarantee 2: the clone %s has become Ready while its original runs", clone)
		s.apiWriters[slices.Index(s.nodes, isolated)].AwaitProgress(s.t, 3) // for the checker to find
	}
	s.apiWriters[slices.Index(s.nodes, original)].AwaitProgress(s.t, 3)
	s.heal()
	if !s.t.Failed() {
		s.awaitRefusal(clone)
	}
	s.discard(clone)
}

// cloneTakeover boots the clone of a node that is cut off but still runs. The clone stays in its place.
func cloneTakeover(s *scenario) {
	original := pick(s, s.expendable())
	clone := s.clone(original)
	s.logf("partition %s", original)
	s.network.Separate(original.Host)
	if s.hasVolume(original) {
		s.awaitFailover(original) // the clone lacks the volume
	}
	s.nodes[slices.Index(s.nodes, original)] = clone
	s.boot(clone)
	s.heal()
	s.awaitRefusal(original)
	s.awaitPods() // while the original could still run its own
	s.discard(original)
}

// awaitRefusal waits until the agent of a second copy has named the other copy and exited. It reads the log
// first, because a superseded agent restarts once before it is refused.
func (s *scenario) awaitRefusal(n *node) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("guarantee 2: the agent of the second %s exits", n), func() error {
		log, err := os.ReadFile(filepath.Join(n.Data, "trouped.log"))
		if err != nil {
			return err
		}
		if !strings.Contains(string(log), "node "+n.Name+" is already running at") {
			return errors.New("its log does not name the other copy")
		}
		if agents := n.Processes("trouped"); len(agents) > 0 {
			return fmt.Errorf("it runs as process %v", agents)
		}
		return nil
	})
}
