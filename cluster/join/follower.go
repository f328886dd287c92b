package join

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
)

// This file is each node's part in a CA rotation. The servers publish every step as a CA state with a
// higher generation (rotation.go). The node stores that state, renews its certificate if the old CA issued
// it, and reports its progress on its Node, which the next step waits for.

// ProgressAnnotation of a Node is GENERATION/TOKENS: the CA state that the node has applied, and
// how many of its pods' tokens the previous key has signed. It is absent before the first rotation.
const ProgressAnnotation = "troupe.sh/ca-progress"

var rotationAuthor = command.Author{Actor: "ca-rotation"}

// rotationProgress is the parsed value of [ProgressAnnotation].
type rotationProgress struct {
	generation uint64
	oldTokens  uint32
}

func (p rotationProgress) String() string { return fmt.Sprintf("%d/%d", p.generation, p.oldTokens) }

func progressOf(node api.Object) (p rotationProgress) {
	if _, err := fmt.Sscanf(node.GetAnnotations()[ProgressAnnotation], "%d/%d", &p.generation, &p.oldTokens); err != nil {
		return rotationProgress{}
	}
	return p
}

// Follower applies each published CA state on one node and reports when it has.
type Follower struct {
	Renewer Renewer
	Hub     *journal.Hub // the node's local replica of the cluster state
	Server  *Server      // nil on a worker node
	// OldTokens counts the service account tokens of this node's pods that must be replaced.
	OldTokens func() int
	// Adopted is called with the previous CA state after the node has stored a new one.
	Adopted func(was *pki.CAState)
}

// The pause between two attempts doubles while the generation stays the same.
const (
	followPause    = 100 * time.Millisecond
	followPauseMax = 10 * time.Second
)

// Run follows the replica until ctx ends. It is idle unless a rotation is in progress.
func (f Follower) Run(ctx context.Context) {
	var generation uint64
	var lastLoggedErr string
	for pause := followPause; ; pause = backoff.Next(pause, followPause, followPauseMax) {
		resources := []string{pki.StateHolder.Resource} // of the object in which the CA state is published
		if f.Renewer.Store.State().Generation > 0 {
			resources = append(resources, "nodes")
		}
		if f.Hub.Until(ctx, f.hasWork, resources...) != nil {
			return
		}
		latest := f.Renewer.Store.Latest(f.Hub.Snapshot())
		if latest.Generation != generation {
			generation = latest.Generation
			pause = followPause
		}
		err := f.apply(ctx, latest)
		if err != nil && ctx.Err() == nil && err.Error() != lastLoggedErr {
			lastLoggedErr = err.Error()
			f.Renewer.Log.Warn("cannot apply the CA rotation yet; retrying", slog.Uint64("generation", generation), slog.Any("error", err))
		}
		changed := func(replica *journal.State) bool { return f.Renewer.Store.Latest(replica).Generation != generation }
		waiting, cancel := context.WithTimeout(ctx, pause)
		_ = f.Hub.Until(waiting, changed, pki.StateHolder.Resource) // the pause ends either way
		cancel()
		if ctx.Err() != nil {
			return
		}
	}
}

// hasWork reports whether there is a CA state to apply, to report as done, or to publish again.
func (f Follower) hasWork(replica *journal.State) bool {
	store := f.Renewer.Store
	applied := store.State()
	if store.Latest(replica) != applied {
		return true
	}
	node := journal.GetOrSkip[*corev1.Node](replica, "", store.Identity().Node)
	if applied.Generation == 0 || node == nil {
		return false
	}
	reportedDone := progressOf(node) == rotationProgress{generation: applied.Generation}
	return !reportedDone || f.mustRepublish(replica)
}

// mustRepublish reports whether a user or a restored snapshot has replaced the published state.
func (f Follower) mustRepublish(replica *journal.State) bool {
	return f.Server != nil && f.Renewer.Store.Outdated(pki.Published(replica))
}

// apply brings this node to the latest CA state and reports its progress. It is safe to repeat.
func (f Follower) apply(ctx context.Context, latest *pki.CAState) error {
	store := f.Renewer.Store
	if previous := store.State(); latest != previous {
		if f.Server != nil && store.LacksKeys(latest) {
			if err := f.fetchKeys(ctx, latest); err != nil {
				return fmt.Errorf("get the new CA's key: %w", err)
			}
		}
		// Adopt can store the new state and then fail to delete retired keys, so the state is checked before the
		// error.
		err := store.Adopt(latest)
		if store.State() != previous {
			f.Renewer.Log.Info("applied a step of the CA rotation", slog.Uint64("generation", latest.Generation), slog.String("signer", latest.Signer.ID()))
			f.Adopted(previous)
		}
		if err != nil {
			return err
		}
	}
	if latest.Previous.Issued(store.Certificate()) {
		if err := f.Renewer.Renew(ctx); err != nil {
			return fmt.Errorf("renew this node's certificate: %w", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	replica := f.Hub.Snapshot()
	if f.mustRepublish(replica) {
		if err := f.Server.publishCAState(ctx, replica, latest, rotationAuthor); err != nil {
			return fmt.Errorf("publish the CA state again: %w", err)
		}
	}
	return f.reportProgress(ctx, replica, rotationProgress{latest.Generation, uint32(f.OldTokens())})
}

// fetchKeys gets the new CA's private key from another server.
func (f Follower) fetchKeys(ctx context.Context, state *pki.CAState) error {
	store := f.Renewer.Store
	return f.Renewer.onAnyServer(ctx, func(ctx context.Context, server messages.ClusterClient) error {
		keys, err := server.GetCAKeys(ctx, &messages.GetCAKeys{})
		if err != nil {
			return fromStatus(err)
		}
		cas, err := pki.ParseCAs(keys.Pem)
		if err == nil {
			err = store.AddKeys(cas...)
		}
		if err == nil && store.LacksKeys(state) {
			err = fmt.Errorf("the server does not have the key of CA %s", state.Next.ID())
		}
		return err
	})
}

// reportProgress writes p, unless only the number of old tokens has changed and is not 0 yet.
func (f Follower) reportProgress(ctx context.Context, replica *journal.State, p rotationProgress) error {
	node := journal.GetOrSkip[*corev1.Node](replica, "", f.Renewer.Store.Identity().Node)
	if node == nil {
		return nil
	}
	reported := progressOf(node)
	wasDone, isDone := reported.oldTokens == 0, p.oldTokens == 0
	if reported.generation == p.generation && wasDone == isDone {
		return nil
	}
	if f.Server != nil {
		return f.Server.reportProgress(ctx, node.GetName(), p)
	}
	return f.Renewer.onAnyServer(ctx, func(ctx context.Context, server messages.ClusterClient) error {
		if _, err := server.ReportCA(ctx, &messages.ReportCA{Generation: p.generation, OldTokens: p.oldTokens}); err != nil {
			return fromStatus(err)
		}
		return nil
	})
}
