package service

import (
	"context"
	"encoding/json"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// stallingNode has a copy that advances once an hour for eight hours, and then stalls for a day. The transfer of
// another disk never stalls.
type stallingNode struct {
	messages.DisksClient
	counters progressCounters
}

func (n *stallingNode) CopyDisk(_ context.Context, m *messages.CopyDisk, _ ...grpc.CallOption) (*messages.Transfer, error) {
	job := n.counters.track(context.Background(), m.Disk)
	for range 8 {
		time.Sleep(time.Hour)
		progress.Report(job)
	}
	time.Sleep(24 * time.Hour)
	return &messages.Transfer{}, nil
}

func (n *stallingNode) ListDisks(context.Context, *emptypb.Empty, ...grpc.CallOption) (*messages.DiskList, error) {
	return &messages.DiskList{Disks: []*messages.Disk{
		{Id: "data", Progress: n.counters.of("data")},
		{Id: "other", Progress: uint64(time.Now().Unix())},
	}}, nil
}

func TestATransferReportsProgressOnlyWhileItAdvances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reports atomic.Int32
		ctx := progress.WithListener(t.Context(), func() { reports.Add(1) })
		_, err := ProgressClient{&stallingNode{}}.CopyDisk(ctx, &messages.CopyDisk{Disk: "data"})
		must.Succeed(t, err)
		if got := reports.Load(); got != 8 {
			t.Errorf("%d reports of progress, want 8", got)
		}
	})
}

func TestABackupsProgressIsNotTakenForItsResult(t *testing.T) {
	const output = `{"Progress":true} {"Pause":true} {"Progress":true} {"Resume":true} {"Progress":true} {"Sent":7}`
	reports := 0
	ctx := progress.WithListener(t.Context(), func() { reports++ })
	whilePaused := func(f func(context.Context) error) error { return f(ctx) }
	result, err := runProtocol(ctx, json.NewEncoder(io.Discard), json.NewDecoder(strings.NewReader(output)), order.Order{}, whilePaused, func(error) {})
	must.Succeed(t, err)
	if result.Sent != 7 || reports != 3 {
		t.Errorf("got %+v after %d reports of progress, want 7 bytes sent after 3", result, reports)
	}
}
