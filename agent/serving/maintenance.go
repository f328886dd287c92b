package serving

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/passwords"
	"github.com/troupe-sh/troupe/runtime/host"
)

// MaintenanceCalls returns the function with which the leader has a node maintain a backup repository.
func MaintenanceCalls(s *settings.Settings, cluster *member.Cluster, leader passwords.Leader) func(context.Context, string, *messages.MaintainRepository) (*messages.RepositoryMaintained, error) {
	return func(ctx context.Context, node string, m *messages.MaintainRepository) (*messages.RepositoryMaintained, error) {
		conn, err := connectNode(s, cluster, node)
		if err != nil {
			return nil, status.Error(codes.Unavailable, err.Error())
		}
		defer conn.Close()
		awaitReady(ctx, conn)
		return passwords.Call(ctx, leader, m.Repository, passwords.Write, func(r *messages.Repository) (*messages.RepositoryMaintained, error) {
			return messages.NewRepositoryMaintenanceClient(conn).MaintainRepository(ctx, &messages.MaintainRepository{Repository: r, Cluster: m.Cluster})
		})
	}
}

// awaitReady waits briefly for an agent that is starting, as all are after a power cut.
func awaitReady(ctx context.Context, conn *grpc.ClientConn) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if !conn.WaitForStateChange(ctx, state) {
			return // the call reports the cause
		}
	}
}

func (s *Server) hostFacts(ctx context.Context) (host.Facts, error) {
	h := s.Settings.NewHost(s.Settings.Address)
	h.Cgroup = s.Settings.CgroupParent // a container's limits apply too
	return h.Facts(ctx)
}

// checkClock fails if this node has measured that its clock differs from the others.
func (s *Server) checkClock(ctx context.Context) error {
	skews, _ := s.Agent.Why(ctx, why.Clock, api.Key{}) // a single node has no such actor
	for _, skew := range skews.GetCauses() {
		if skew.Name == s.Settings.Name {
			return fmt.Errorf("it %s: synchronize the clocks (NTP)", skew.Text)
		}
	}
	return nil
}
