package teardown

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/place"
)

// Agent is one that ran on this machine, or still does.
type Agent struct {
	Dirs     place.Dirs
	Settings place.Settings
	CameUp   bool // so far as to write its settings: one that could not join its cluster has not
	Here     bool // this is the network namespace that it ran in
	Orphaned bool // containerd is no longer installed: what it kept of the agent stays on the disk

	KeepVolumes bool      // a purge leaves the data of claims
	Warnings    io.Writer // for failures that do not stop the removal; may be nil
}

// Find is the agent with these directories. It refuses what would end one agent
// as if it were another, or would not find what it made, and changes nothing.
func Find(dirs place.Dirs) (*Agent, error) {
	a := &Agent{Dirs: dirs}
	var err error
	if a.Settings, a.CameUp, err = dirs.Read(); err != nil {
		return nil, err
	}
	if err := a.isOne(); err != nil {
		return nil, err
	}
	if err := a.sameNetwork(); err != nil {
		return nil, err
	}
	a.Here, err = inNetworkOf(a.Settings)
	return a, err
}

// isOne refuses directories of two agents: one of them would be stopped with the
// settings of the other.
func (a *Agent) isOne() error {
	if a.CameUp && a.Settings.RunDir != a.Dirs.Run {
		return fmt.Errorf("the agent with the data directory %s has the run directory %s, not %s: specify both --data-dir and --run-dir", a.Dirs.Data, a.Settings.RunDir, a.Dirs.Run)
	}
	pid, err := a.Dirs.PID()
	if err != nil || pid == 0 {
		return err
	}
	taken, err := a.Dirs.Taken() // by that process, then
	if err == nil && (!a.CameUp || !taken) {
		err = fmt.Errorf("the agent with the run directory %s, process %d, does not use the data directory %s: specify both --data-dir and --run-dir", a.Dirs.Run, pid, a.Dirs.Data)
	}
	return err
}

// sameNetwork refuses to work from another network namespace than that of an
// agent that runs: what it made there would not be found.
func (a *Agent) sameNetwork() error {
	pid, err := a.Dirs.PID()
	if err != nil || pid == 0 {
		return err
	}
	theirs, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil // it ended meanwhile
	}
	ours, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return err
	}
	if theirs != ours {
		return fmt.Errorf("the agent, process %d, runs in another network namespace: run this command there (nsenter --net=/proc/%d/ns/net …)", pid, pid)
	}
	return nil
}

// inNetworkOf tells whether this is the network namespace that an agent ran
// in, as far as that can be known: after a reboot it has another name.
func inNetworkOf(s place.Settings) (bool, error) {
	here, err := place.Network()
	boot, _, _ := strings.Cut(here, " ")
	return here == s.Network || !strings.HasPrefix(s.Network, boot+" "), err
}

// End ends the agent itself, in order, and with SIGKILL if it does not obey. It
// says whether one ran.
func (a *Agent) End(ctx context.Context) (ran bool, err error) {
	if !a.CameUp {
		return a.endEarly(ctx)
	}
	for deadline := time.Now().Add(stopWait); ; {
		pid, err := a.Dirs.TakePID() // so the keeper starts none in its place
		if err != nil {
			return ran, err
		}
		if pid != 0 {
			if err := end(ctx, []int{pid}, place.IsAgent); err != nil {
				return true, err
			}
			ran = true
			continue
		}
		taken, err := a.Dirs.Taken()
		coming := taken || len(processesThat(a.isAgent)) > 0
		if err != nil || !coming || time.Now().After(deadline) {
			return ran, err // what still comes up is ended with the rest of the agent's processes
		}
		select { // the keeper has just started one again
		case <-ctx.Done():
			return ran, ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}

// isAgent tells the agent itself by its arguments, also before it has taken its data
// directory.
func (a *Agent) isAgent(argv []string) bool {
	return filepath.Base(argv[0]) == "trouped" && a.serves(argv)
}

// endEarly ends an agent that is still coming up, with its keeper and its containerd,
// also where the agent itself is gone already.
func (a *Agent) endEarly(ctx context.Context) (ran bool, err error) {
	ran, err = a.Dirs.Taken()
	if err != nil {
		return false, err
	}
	return ran, end(ctx, processesThat(a.serves), alive)
}
