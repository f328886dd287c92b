package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	concurrentQueries = 32
	concurrentUploads = 4
	pollInterval      = 200 * time.Millisecond
	// recoveryTimeout is how long a node gets beyond its trial, and the servers get to become healthy.
	recoveryTimeout = time.Minute
	// startTimeout covers a node's checks before its restart.
	startTimeout = 90 * time.Second
	// uploadStalled is how long a node can accept no data. It covers the unpacking and the checks after the last byte.
	uploadStalled = 2 * time.Minute
)

// spaceGuard returns a writer that fails if storing its input in dir would put this host's node under disk pressure.
type spaceGuard func(dir string) io.Writer

// upgrader runs one "troupe upgrade". It uploads the release to the nodes, then starts a trial on each in
// turn: the agent restarts with the release, and the node rolls itself back unless it becomes healthy.
type upgrader struct {
	cluster           cluster
	out, progress     io.Writer
	dryRun            bool
	timeout, minReady time.Duration
	snapshotDir       string
	guard             spaceGuard

	reporting sync.Mutex
}

// report prints the progress of a node. It is safe for concurrent use.
func (u *upgrader) report(node, progress string) {
	u.reporting.Lock()
	defer u.reporting.Unlock()
	fmt.Fprintf(u.progress, "%s: %s\n", node, progress)
}

func (u *upgrader) run(ctx context.Context, r *release) error {
	nodes, err := u.queryNodes(ctx)
	if err != nil {
		return err
	}
	p, err := newPlan(nodes, r)
	if err != nil {
		return err
	}
	if err := u.checkSignature(ctx, p, r); err != nil {
		return err
	}
	steps, _ := p.runnable()
	for _, s := range steps {
		stop := output.Await(u.progress, "%s", r.location(s.archive.name))
		err := r.fetch(ctx, s.archive, u.guard)
		stop()
		if err != nil {
			return err
		}
	}
	if err := p.print(u.out, r); err != nil {
		return err
	}
	if len(steps) > 0 && !u.dryRun {
		if err := u.apply(ctx, steps, r); err != nil {
			return err
		}
	}
	if len(steps) > 0 && u.dryRun {
		fmt.Fprintln(u.progress, "A dry run uploads nothing, so no node has checked that this release accepts its configuration and data.")
	}
	switch rest := p.describeRemaining(); {
	case rest != "" && u.dryRun:
		fmt.Fprintln(u.progress, "Warning:", rest)
	case rest != "":
		return errors.New(rest)
	case len(steps) == 0 || !u.dryRun:
		fmt.Fprintf(u.out, "all nodes run %s\n", r.version)
		u.suggestConfirmation(ctx)
	}
	return nil
}

// queryNodes queries every node, after any trial that an earlier run has started is over.
func (u *upgrader) queryNodes(ctx context.Context) ([]node, error) {
	nodes, err := u.cluster.nodes(ctx)
	if err != nil {
		return nil, err
	}
	var group errgroup.Group
	group.SetLimit(concurrentQueries)
	for i := range nodes {
		n := &nodes[i]
		group.Go(func() error {
			n.installation, n.err = u.cluster.installation(ctx, n.name)
			downForUpgrade := n.restarting && n.err != nil
			if downForUpgrade || n.installation.GetTrial().GetState() == messages.Trial_RUNNING {
				u.report(n.name, "waiting for an upgrade that is in progress")
				n.installation, n.err = u.awaitTrial(ctx, n.name)
			}
			return nil
		})
	}
	_ = group.Wait() // the goroutines return no errors
	return nodes, ctx.Err()
}

func (u *upgrader) apply(ctx context.Context, steps []step, r *release) error {
	if err := u.saveSnapshot(ctx, r); err != nil {
		return fmt.Errorf("save a snapshot: %w; no node was changed, and --snapshot-dir selects another directory", err)
	}
	if err := u.stageAll(ctx, steps, r); err != nil {
		return fmt.Errorf("%w; no node was restarted", err)
	}
	for upgraded := 0; len(steps) > 0; upgraded++ {
		next, err := u.nextStep(ctx, steps)
		if err == nil {
			err = u.upgradeNode(ctx, steps[next], r)
		}
		if err != nil {
			advice := "Correct the cause and run the command again"
			if upgraded > 0 {
				advice += ", or run it with the previous release to go back"
			}
			return fmt.Errorf("%w\nThe upgrade stopped after %d of %d nodes. %s", err, upgraded, upgraded+len(steps), advice)
		}
		steps = slices.Delete(steps, next, next+1)
	}
	return nil
}

func (u *upgrader) saveSnapshot(ctx context.Context, r *release) error {
	f, err := os.CreateTemp(u.snapshotDir, fmt.Sprintf("troupe-before-%s-%s-*.snapshot", r.version, time.Now().UTC().Format("20060102T150405Z")))
	if err != nil {
		return err
	}
	defer output.Await(u.progress, "a snapshot of the cluster state")()
	if err := errors.Join(u.cluster.saveSnapshot(ctx, io.MultiWriter(u.guard(filepath.Dir(f.Name())), f)), f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	fmt.Fprintf(u.out, "saved a snapshot to %s\n", filepath.Clean(f.Name()))
	return nil
}

func (u *upgrader) stageAll(ctx context.Context, steps []step, r *release) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentUploads)
	for _, s := range steps {
		if s.installation.GetStagedArchive() == s.archive.checksum {
			continue
		}
		group.Go(func() error {
			u.report(s.name, "uploading the release")
			if err := u.stage(ctx, s, r); err != nil {
				return fmt.Errorf("stage the release on node %s: %w", s.name, err)
			}
			u.report(s.name, "staged and verified")
			return nil
		})
	}
	return group.Wait()
}

func (u *upgrader) stage(ctx context.Context, s step, r *release) error {
	ctx, body := watchReads(ctx, uploadStalled)
	body.body = io.NopCloser(io.NewSectionReader(s.archive.content, 0, s.archive.content.Size())) // uploads are concurrent
	defer body.Close()
	if err := u.cluster.stage(ctx, s.name, body, s.archive.checksum, r.signed); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// nextStep returns the index of the step to take. Before a server's restart, it waits until all servers
// are healthy, and selects the leader last, which may have changed.
func (u *upgrader) nextStep(ctx context.Context, steps []step) (index int, err error) {
	if steps[0].role == worker { // servers are sorted first, so only workers remain
		return 0, nil
	}
	defer output.Await(u.progress, "all servers to be healthy")()
	err = poll(ctx, recoveryTimeout, func() error {
		nodes, err := u.cluster.nodes(ctx)
		if err != nil {
			return err
		}
		leaderName := ""
		for _, n := range nodes {
			if n.role == worker {
				continue
			}
			if i, err := u.cluster.installation(ctx, n.name); err != nil || i.GetProblem() != "" {
				return fmt.Errorf("server %s is not healthy, and restarting another could cost the quorum: %w", n.name, cmp.Or(err, errors.New(i.GetProblem())))
			}
			if n.role == leader {
				leaderName = n.name
			}
		}
		firstFollower := slices.IndexFunc(steps, func(s step) bool { return s.role != worker && s.name != leaderName })
		index = max(0, firstFollower) // without a follower, the first step is the leader's
		return nil
	})
	return index, err
}

func (u *upgrader) upgradeNode(ctx context.Context, s step, r *release) error {
	u.report(s.name, "restarting the agent")
	defer output.Await(u.progress, "the new agent of node %s to be healthy for %s", s.name, u.minReady)()
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	startErr := u.cluster.startTrial(starting, s.name, &messages.StartTrial{Archive: s.archive.checksum, Signed: r.signed, Timeout: durationpb.New(u.timeout), MinReady: durationpb.New(u.minReady)})
	if startErr != nil && !errors.Is(startErr, sdk.ErrNoAgent) { // a response can be lost in the restart
		return fmt.Errorf("node %s: %w", s.name, startErr)
	}
	installed, err := u.awaitTrial(ctx, s.name)
	switch trial := installed.GetTrial(); {
	case err != nil:
		return fmt.Errorf("node %s has not reported a result: %w. It keeps or rolls back the release by itself; see \"troupe why node %s\"", s.name, err, s.name)
	case installed.GetRunningArchive() == s.archive.checksum:
		if trial.GetMessage() != "" {
			fmt.Fprintf(u.progress, "Warning: node %s: %s\n", s.name, trial.GetMessage())
		}
		fmt.Fprintf(u.out, "node/%s upgraded to %s\n", s.name, r.version)
		return nil
	case trial.GetState() == messages.Trial_ROLLED_BACK:
		return fmt.Errorf("node %s rolled back to %s: %s", s.name, installed.GetVersion(), trial.GetMessage())
	case startErr != nil:
		return fmt.Errorf("node %s: %w", s.name, startErr)
	}
	return fmt.Errorf("node %s runs %s again, because its host restarted during the upgrade", s.name, installed.GetVersion())
}

// awaitTrial returns the node's installation once it has no trial running.
func (u *upgrader) awaitTrial(ctx context.Context, node string) (i *messages.Installation, err error) {
	err = poll(ctx, u.timeout+u.minReady+recoveryTimeout, func() (err error) {
		i, err = u.cluster.installation(ctx, node)
		if err == nil && i.GetTrial().GetState() == messages.Trial_RUNNING {
			return errors.New(cmp.Or(i.GetProblem(), "its upgrade is still in progress"))
		}
		return err
	})
	return i, err
}

// poll calls f until it succeeds, and returns its last error after the timeout.
func poll(ctx context.Context, timeout time.Duration, f func() error) error {
	for deadline := time.Now().Add(timeout); ; {
		if err := f(); err == nil || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}
