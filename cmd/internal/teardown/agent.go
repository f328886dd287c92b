package teardown

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// This file finds and stops the agent (trouped). The keeper, a helper process, restarts an agent that
// exits while its PID file exists. An agent locks its data directory before it writes that file.

// Agent is a running or stopped agent on this host.
type Agent struct {
	Dirs     agentdirs.Dirs
	Settings agentdirs.Settings
	CameUp   bool // it has written its settings; an agent that failed to join its cluster has not
	Here     bool // this process is in the network namespace that the agent ran in
	Orphaned bool // containerd was uninstalled, so its data for this agent stays on disk

	KeepVolumes bool      // a purge keeps the data of PVCs
	Warnings    io.Writer // for long waits, and failures that do not stop the removal; may be nil

	runningBefore int // the number of containers that ran before StopPodsInOrder
}

// Find returns the agent that uses dirs, and changes nothing. It fails if the directories belong to
// different agents, or if the agent is running in another network namespace.
func Find(dirs agentdirs.Dirs) (*Agent, error) {
	a := &Agent{Dirs: dirs}
	var err error
	if a.Settings, a.CameUp, err = dirs.Read(); err != nil {
		return nil, err
	}
	if err := a.checkDirsMatch(); err != nil {
		return nil, err
	}
	if err := a.checkSameNetwork(); err != nil {
		return nil, err
	}
	a.Here, err = inNetworkOf(a.Settings)
	return a, err
}

// checkDirsMatch rejects a data directory and a run directory of different agents. One agent would be
// stopped with the settings of the other.
func (a *Agent) checkDirsMatch() error {
	if a.CameUp && a.Settings.RunDir != a.Dirs.Run {
		return fmt.Errorf("the agent with the data directory %s has the run directory %s, not %s: specify both --data-dir and --run-dir. If %[1]s is an unused copy of another agent's data directory, interrupt its agent and delete that copy", a.Dirs.Data, a.Settings.RunDir, a.Dirs.Run)
	}
	pid, err := a.Dirs.PID()
	if err != nil || pid == 0 {
		return err
	}
	dataDirLocked, err := a.Dirs.Taken() // if it is locked, then by that process
	if err == nil && (!a.CameUp || !dataDirLocked) {
		err = fmt.Errorf("the agent with the run directory %s, process %d, does not use the data directory %s: specify both --data-dir and --run-dir", a.Dirs.Run, pid, a.Dirs.Data)
	}
	return err
}

// checkSameNetwork fails if the agent is running in another network namespace, where this process would
// not find its interfaces and rules.
func (a *Agent) checkSameNetwork() error {
	pid, err := a.Dirs.PID()
	if err != nil || pid == 0 {
		return err
	}
	theirs, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil // the agent has just exited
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

// inNetworkOf reports whether this process is in the network namespace that the agent ran in. A
// namespace's ID is valid for only one boot, so after a reboot the result is always true.
func inNetworkOf(s agentdirs.Settings) (bool, error) {
	currentNetwork, err := agentdirs.Network()
	bootID, _, _ := strings.Cut(currentNetwork, " ")
	rebooted := !strings.HasPrefix(s.Network, bootID+" ")
	return currentNetwork == s.Network || rebooted, err
}

// End stops the agent process with SIGTERM, and with SIGKILL after a timeout. It reports whether an
// agent was running.
func (a *Agent) End(ctx context.Context) (ran bool, err error) {
	if !a.CameUp {
		return a.stopStarting(ctx)
	}
	for deadline := time.Now().Add(stopWait); ; {
		pid, err := a.Dirs.TakePID() // without the PID file, the keeper does not restart the agent
		if err != nil {
			return ran, err
		}
		if pid != 0 {
			if err := stopPIDs(ctx, []int{pid}, agentdirs.IsAgent); err != nil {
				return true, err
			}
			ran = true
			continue
		}
		dataDirLocked, err := a.Dirs.Taken()
		starting := dataDirLocked || len(findProcesses(a.isAgent)) > 0
		if err != nil || !starting || time.Now().After(deadline) {
			return ran, err // stopProcesses handles an agent that is still starting
		}
		select { // the keeper has just restarted the agent
		case <-ctx.Done():
			return ran, ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}

// isAgent recognizes the agent process by its arguments, even before it has locked its data directory.
func (a *Agent) isAgent(argv []string) bool {
	return filepath.Base(argv[0]) == "trouped" && a.ownsProcess(argv)
}

// stopStarting stops an agent that has not finished starting. It also stops the keeper and the private
// containerd, even if the agent has already exited.
func (a *Agent) stopStarting(ctx context.Context) (ran bool, err error) {
	ran, err = a.Dirs.Taken() // a running agent holds the data directory's lock
	if err != nil {
		return false, err
	}
	return ran, stopPIDs(ctx, findProcesses(a.ownsProcess), alive)
}
