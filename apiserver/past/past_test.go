package past

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// slowPeer takes a time for each change that a query asks for.
type slowPeer struct {
	messages.HistoryClient
	perChange time.Duration
}

func (p slowPeer) ListChanges(ctx context.Context, m *messages.ListChanges, _ ...grpc.CallOption) (*messages.ChangeList, error) {
	select {
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	case <-time.After(time.Duration(m.GetLimit()) * p.perChange):
		return &messages.ChangeList{}, nil
	}
}

func TestAWorkerWaitsForASlowServerButNotForASilentOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := map[string]messages.HistoryClient{"silent": slowPeer{perChange: time.Hour}}
		worker := New(Config{Others: func() map[string]messages.HistoryClient { return peers }})
		query := &messages.ListChanges{Limit: 300}
		began := time.Now()
		if _, err := worker.ListChanges(t.Context(), query); err == nil || time.Since(began) != peerTimeout {
			t.Errorf("got %v after %s, want an error after %s", err, time.Since(began), peerTimeout)
		}
		peers["slow"] = slowPeer{perChange: 100 * time.Millisecond}
		must.Get(worker.ListChanges(t.Context(), query))(t)
	})
}
