package serving

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/messages/volumedata"
)

// stateBackups serves "troupe backup". It works only on the leader, where the scheduled state backups also run,
// because only a node's disk service keeps two of them from overlapping.
type stateBackups struct {
	volumedata.UnimplementedStateBackupsServer
	Config
}

const leadershipPoll = 100 * time.Millisecond

// TakeStateBackup implements [volumedata.StateBackupsServer].
func (s stateBackups) TakeStateBackup(ctx context.Context, m *volumedata.StateBackupRequest) (*volumedata.StateBackupResult, error) {
	notLeader := status.Errorf(codes.FailedPrecondition, `node %s is not the leader: try again once "troupe members" shows one`, s.Settings.Name)
	if !s.Agent.Leads() {
		return nil, notLeader
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cancelUnlessLeading := func() {
		if !s.Agent.Leads() {
			cancel()
		}
	}
	watching.Go(func() { wait.Until(cancelUnlessLeading, leadershipPoll, ctx.Done()) })
	result, err := s.Replica.StateBackups().Take(ctx, s.Agent.Replica(), DiskClients(s.Settings, s.Cluster), s.Settings.Name, m)
	switch {
	case err == nil:
		return result, nil
	case ctx.Err() != nil: // a client that has canceled the call receives nothing
		return nil, notLeader
	}
	return nil, status.Error(codes.FailedPrecondition, err.Error())
}
