//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

const (
	// catchUpInterval is how often "troupe up" reports the progress of a server that is catching up.
	catchUpInterval = 2 * time.Second
	// maxCatchUpWait ends the wait for a server whose link is slower than the cluster's writes.
	maxCatchUpWait = time.Hour
)

var errWaitExpired = errors.New("its node is not Ready")

// describeNodeWait is the progress of a node that is not Ready for the given reason, which may be unknown. It is
// empty for a server that is catching up, whose progress withWait prints.
func describeNodeWait(node, reason string) string {
	what := "node " + node + " to become Ready"
	switch code, _, _ := strings.Cut(reason, ": "); code {
	case catalog.ServerCatchingUp:
		return ""
	case "":
		return what
	}
	return what + ": " + reason
}

// withWait ends ctx with errWaitExpired after --wait. Meanwhile it prints the progress of a server that is
// catching up, which restarts the wait unless the user has set the flag.
func (u *upCommand) withWait(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	began := time.Now()
	expiry := time.AfterFunc(u.wait, func() {
		cancel(fmt.Errorf("%w after %s", errWaitExpired, time.Since(began).Round(min(u.wait, time.Second))))
	})
	var watching sync.WaitGroup
	watching.Go(func() {
		watchCatchUp(ctx, u.agent, func(progress string) {
			fmt.Fprintln(u.ErrOut, progress)
			u.sawCatchUp.Store(true)
			if !u.waitIsSet && time.Since(began) < maxCatchUpWait {
				expiry.Reset(u.wait)
			}
		})
	})
	return ctx, func() {
		cancel(nil)
		watching.Wait()
		expiry.Stop()
	}
}

// watchCatchUp calls report whenever the agent's /readyz shows new progress in catching up, until ctx ends.
func watchCatchUp(ctx context.Context, a *connection.Agent, report func(progress string)) {
	config, err := a.ToRESTConfig()
	if err != nil {
		return // waitReady reports both errors
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return
	}
	for last := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(catchUpInterval):
		}
		problem, _ := agentReadiness(ctx, client)
		if code, progress, _ := strings.Cut(problem, ": "); code == catalog.ServerCatchingUp && progress != last {
			last = progress
			report(progress)
		}
	}
}
