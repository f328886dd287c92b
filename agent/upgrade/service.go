package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent/installation"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/messages"
)

// This file is the node's side of "troupe upgrade". A release is first staged (unpacked beside the running
// one). In a trial, its agent then runs under a watchdog process, which keeps the release or rolls it
// back.

const (
	checkTimeout = 30 * time.Second
	// rollbackMargin is the time that a rollback and the old agent's start get after a trial's timeout.
	rollbackMargin = 30 * time.Second
	minTimeout     = 5 * time.Second
	// maxTrial bounds a trial, because the node's lease must outlast it.
	maxTrial = liveness.MaxNodeLease - rollbackMargin
)

// Agent reports the health of the running agent.
type Agent interface {
	Ready() error
	Verify(context.Context) error  // confirms that the replica is up to date
	Machine() *supervise.Running   // the actors that manage this node's pods; nil until they start
	Running() []*supervise.Running // all supervision trees
}

// Config is what an upgrade needs of the agent.
type Config struct {
	Agent   Agent
	Node    string
	Hub     func() *journal.Hub
	Commit  func(context.Context, *command.Commit) (*command.Committed, error)
	Dirs    agentdirs.Dirs
	Socket  string
	Systemd bool
	// ReleaseKey is the file with the public keys of which one must have signed a release, or "".
	ReleaseKey string
	// Lease returns the time that is left of the node's lease for at-most-once pods.
	Lease func() time.Duration
	// Restart makes the agent hand over its work and exit for a restart.
	Restart func(because string)
}

// Service implements [messages.UpgradesServer].
type Service struct {
	messages.UnimplementedUpgradesServer
	Config
	release installation.Release // empty unless install.sh has installed the node
	method  func() messages.Installation_Method
	trial   trialDir
	busy    sync.Mutex // held while a release is staged, and while a trial starts or ends
}

// New returns the service of a node.
func New(c Config) *Service {
	s := &Service{Config: c, trial: trialDirOf(c.Dirs)}
	s.release, _ = installation.Running()
	s.method = sync.OnceValue(func() messages.Installation_Method {
		ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
		defer cancel()
		return installation.Method(ctx)
	})
	return s
}

// GetInstallation implements [messages.UpgradesServer].
func (s *Service) GetInstallation(ctx context.Context, _ *messages.GetInstallation) (*messages.Installation, error) {
	i := &messages.Installation{Method: s.method(), Version: build.Version(), Architecture: runtime.GOARCH, FailedActors: s.failedActors(), ReleaseKeys: s.releaseKeys()}
	if self, err := os.Executable(); err == nil {
		i.Directory = filepath.Dir(self)
	}
	if err := s.checkHealth(ctx); err != nil {
		i.Problem = err.Error()
	}
	if s.release == "" {
		return i, nil
	}
	i.RunningArchive, i.StagedArchive, i.Trial = s.release.Archive(), s.stagedRelease().Archive(), s.latestTrial()
	if liveness.UpgradeTimeout(s.node()) > 0 { // the trial ends when the node has its usual timeouts again
		i.Trial = &messages.Trial{State: messages.Trial_RUNNING, Archive: i.Trial.GetArchive(), Version: i.Trial.GetVersion()}
	}
	return i, nil
}

func (s *Service) latestTrial() *messages.Trial {
	return s.trial.read(func() string {
		current, _ := s.release.Root().Current() // without the link, no archive is installed
		return current.Archive()
	})
}

// stagedRelease returns the release beside the running one, or "".
func (s *Service) stagedRelease() installation.Release {
	others, _ := s.release.Root().Others(s.release) // staging reports a directory that cannot be read
	if i := slices.IndexFunc(others, func(r installation.Release) bool { return r.Archive() != "" }); i >= 0 {
		return others[i]
	}
	return ""
}

// checkHealth returns why the node is not a working member of its cluster.
func (s *Service) checkHealth(ctx context.Context) error {
	if err := s.checkLeaderContact(ctx); err != nil {
		return err
	}
	n := s.node()
	switch ready := nodecondition.Ready(n); {
	case s.Agent.Machine() == nil || n == nil || n.Status.NodeInfo.KubeletVersion != build.KubeletVersion():
		return errors.New("the agent has not reported the node's status yet")
	case !nodecondition.IsReady(n):
		return errors.New("the node is not Ready: " + ready.Message)
	}
	return nil
}

// checkLeaderContact returns nil if a leader responds, and a server's replica has all committed changes.
func (s *Service) checkLeaderContact(ctx context.Context) error {
	if err := s.Agent.Ready(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout/2)
	defer cancel()
	if err := s.Agent.Verify(ctx); err != nil {
		return fmt.Errorf("the server has not caught up with the leader: %w", err)
	}
	return nil
}

func (s *Service) failedActors() (kinds []string) {
	for _, tree := range s.Agent.Running() {
		for _, a := range tree.Actors() {
			if a.State == supervise.Failed && !slices.Contains(kinds, a.Kind) {
				kinds = append(kinds, a.Kind)
			}
		}
	}
	if n := s.node(); n != nil && ingressapi.NodeStatusOf(n).Error != "" { // the proxy does not start
		kinds = append(kinds, "node/ingress")
	}
	return kinds
}

// lockInstallation reserves the installation for a change. After nil, the caller must unlock s.busy.
func (s *Service) lockInstallation() error {
	if s.release == "" {
		return status.Error(codes.FailedPrecondition, "install.sh has not installed this node: upgrade it in the way that it was installed")
	}
	busy := status.Error(codes.Aborted, "another upgrade of this node is in progress: try again when it has finished")
	if !s.busy.TryLock() {
		return busy
	}
	current, err := s.release.Root().Current()
	switch {
	case s.trial.watchdogRunning():
		err = busy
	case err == nil && current != s.release:
		err = status.Errorf(codes.FailedPrecondition, "the release in %s is installed, but the agent still runs the one in %s: restart the agent first", current, s.release)
	}
	if err != nil {
		s.busy.Unlock()
	}
	return err
}

// StartTrial implements [messages.UpgradesServer].
func (s *Service) StartTrial(ctx context.Context, m *messages.StartTrial) (*messages.Installation, error) {
	c := criteria{Archive: m.GetArchive(), Timeout: m.GetTimeout().AsDuration(), MinReady: m.GetMinReady().AsDuration()}
	if c.Timeout < minTimeout || c.MinReady < 0 || c.Timeout > maxTrial-c.MinReady {
		return nil, status.Errorf(codes.InvalidArgument, "the timeout must be at least %s, and together with the minimum ready time at most %s", minTimeout, maxTrial)
	}
	// The staged release can predate the keys, or be the one that ran before.
	if _, err := s.authenticate(c.Archive, m.GetSigned()); err != nil {
		return nil, err
	}
	if err := s.lockInstallation(); err != nil {
		return nil, err
	}
	defer s.busy.Unlock()
	c.FailedBefore = s.failedActors()
	release := s.stagedRelease()
	if c.Archive == "" || release.Archive() != c.Archive {
		return nil, status.Error(codes.FailedPrecondition, "the release is not staged on this node: repeat the upgrade")
	}
	if err := s.checkHealth(ctx); err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "a new agent could not become healthy, because %v", err)
	}
	version, err := s.checkRelease(ctx, release)
	if err != nil {
		return nil, err
	}
	if err := os.RemoveAll(string(s.trial)); err != nil { // so that its result is not reported again
		return nil, err
	}
	if err := s.extendTimeouts(ctx, c.Timeout+c.MinReady+rollbackMargin); err != nil {
		return nil, err
	}
	w := watchdogConfig{
		criteria: c, Socket: s.Socket, Previous: s.release, Release: release, Version: version,
		Agent: os.Getpid(), agentCommand: agentCommand{Dirs: s.Dirs, Args: os.Args[1:], Systemd: s.Systemd},
	}
	if err := w.start(); err != nil {
		return nil, fmt.Errorf("start the watchdog: %w", err)
	}
	context.AfterFunc(ctx, func() { s.Restart("it is being upgraded to " + version) }) // after the response
	return s.GetInstallation(ctx, nil)
}
