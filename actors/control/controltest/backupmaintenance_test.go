package controltest_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/backupmaintenance"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/repolock"
	"github.com/troupe-sh/troupe/messages"
)

// maintainingNodes fakes the nodes' maintenance service.
type maintainingNodes struct {
	mu       sync.Mutex
	calls    []string // NODE:DIRECTORY
	duration time.Duration
	respond  func() (*messages.RepositoryMaintained, error) // nil: success
}

func (n *maintainingNodes) deps() actors.ControlDeps {
	return actors.ControlDeps{Disks: new(diskNodes).disks, BackupMaintenance: &backupmaintenance.Config{Maintain: n.maintain, Locks: &repolock.Locks{}}}
}

func (n *maintainingNodes) maintain(ctx context.Context, node string, m *messages.MaintainRepository) (*messages.RepositoryMaintained, error) {
	n.mu.Lock()
	n.calls = append(n.calls, node+":"+m.Repository.GetFolder())
	n.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-time.After(n.duration):
	}
	if n.respond != nil {
		return n.respond()
	}
	return &messages.RepositoryMaintained{Bytes: 100}, nil
}

func (n *maintainingNodes) expectCalls(t *testing.T, want string) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if got := strings.Join(n.calls, " "); got != want {
		t.Fatalf("the maintenance ran for %q, want %q", got, want)
	}
	n.calls = nil
}

// repositoryWithRecord returns a repository whose maintenance of the state is recorded, and that of the images done.
func repositoryWithRecord(state maintenance.Record) *corev1.Secret {
	s := repository("default", "a:/backups")
	persistent.SetRepositoryStatus(s, persistent.RepositoryStatus{Initialized: true})
	state.Repository = maintenance.Repository{Location: "a:/backups", Path: persistent.StatePath}
	images := maintenance.Repository{Location: "a:/backups", Path: persistent.ImagesPath}
	maintenance.SetRecords(s, []maintenance.Record{state, {Repository: images, Result: maintenance.Succeeded, Attempted: time.Now()}})
	return s
}

func TestMaintenanceSchedule(t *testing.T) {
	for _, c := range []struct {
		name     string
		result   maintenance.Result
		repeats  int
		interval time.Duration
	}{
		{"a minute after the repository was added", "", 0, 48 * time.Hour},
		{"a day after a success", maintenance.Succeeded, 1, 24 * time.Hour},
		{"an hour after a postponement", maintenance.Postponed, 9, time.Hour},
		{"later after each failure", maintenance.Failed, 2, 2 * time.Hour},
		{"within six hours after a failure", maintenance.Failed, 99, 6 * time.Hour},
	} {
		t.Run(c.name, func(t *testing.T) {
			nodes := &maintainingNodes{}
			controltest.RunWith(t, nodes.deps(), func(w *controltest.World) {
				w.Create(repositoryWithRecord(maintenance.Record{Result: c.result, Repeats: c.repeats, Attempted: time.Now().Add(time.Minute - c.interval)}))
				w.Advance(50 * time.Second)
				nodes.expectCalls(w.T, "")
				w.Advance(20 * time.Second)
				w.Fail("control/controllers/backupmaintenance")
				w.Advance(time.Minute)
				nodes.expectCalls(w.T, "leader:/backups/_cluster/state") // the node with the directory gets no key
			})
		})
	}
}

func TestReadOnlyRepositoryIsNotMaintained(t *testing.T) {
	nodes := &maintainingNodes{}
	controltest.RunWith(t, nodes.deps(), func(w *controltest.World) {
		s := repository("default", "a:/backups")
		persistent.SetRepositoryStatus(s, persistent.RepositoryStatus{Initialized: true, ReadOnly: true})
		w.Create(s)
		w.Advance(2 * time.Minute)
		nodes.expectCalls(w.T, "")
	})
}

func TestMaintenanceProblems(t *testing.T) {
	skipped := &messages.RepositoryMaintained{Skipped: "another owner"}
	for _, c := range []struct {
		name     string
		result   maintenance.Result // of the earlier attempts
		repeats  int
		response *messages.RepositoryMaintained
		err      error
		want     string
	}{
		{"second failure", maintenance.Failed, 1, &messages.RepositoryMaintained{Error: "denied"}, nil, ""},
		{"third failure", maintenance.Failed, 2, &messages.RepositoryMaintained{Error: "denied"}, nil, "BackupMaintenanceFailed"},
		{"success after failures", maintenance.Failed, 9, &messages.RepositoryMaintained{}, nil, ""},
		{"unreachable after failures", maintenance.Failed, 9, nil, status.Error(codes.Unavailable, "down"), "BackupMaintenanceFailed"},
		{"unreachable after two failures", maintenance.Failed, 2, nil, status.Error(codes.Unavailable, "down"), ""},
		{"briefly unreachable", maintenance.Postponed, 5, nil, status.Error(codes.Unavailable, "down"), ""},
		{"an old node for two days", maintenance.Postponed, 47, nil, status.Error(codes.Unimplemented, ""), "BackupMaintenanceOverdue"},
		{"an idle owner", maintenance.Skipped, 29, skipped, nil, "BackupMaintenanceOverdue"},
		{"an active owner", maintenance.Skipped, 29, &messages.RepositoryMaintained{Skipped: "another owner", LastRun: timestamppb.Now()}, nil, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			nodes := &maintainingNodes{respond: func() (*messages.RepositoryMaintained, error) { return c.response, c.err }}
			controltest.RunWith(t, nodes.deps(), func(w *controltest.World) {
				w.Create(repositoryWithRecord(maintenance.Record{Result: c.result, Repeats: c.repeats}))
				w.Advance(time.Second)
				got := ""
				for _, cause := range must.Get(reasonsOf(w).GetReason(w.T.Context(), &messages.GetReason{Name: problem.Cluster.Name}))(w.T).GetCauses() {
					if cause.Name == "backup maintenance" {
						got = cause.Code
					}
				}
				if got != c.want {
					w.T.Errorf("the problem is %q, want %q", got, c.want)
				}
			})
		})
	}
}

// The fake disks hold a mutex during a call, so the test observes the waiting backup by the volume's status.
func TestBackupWaitsForTheMaintenanceOfItsVolume(t *testing.T) {
	nodes := &maintainingNodes{duration: time.Minute}
	runWithDisksAndDeps(t, nodes.deps(), nil, func(w *volumeWorld) {
		w.Create(repository("default", "a:/backups"))
		backUp := func(id string) {
			controltest.Update(w.World, w.volume, func(pv *corev1.PersistentVolume) {
				persistent.Ask(pv, persistent.Request{ID: id, Verb: persistent.BackUp})
			})
			w.Advance(10 * time.Second)
		}
		backUp("first")
		nodes.expectCalls(w.T, "leader:/backups/default/data") // the volume is on b
		backUp("second")
		if outcome := w.status().Outcome; outcome != nil && outcome.ID == "second" {
			w.T.Errorf("a backup has ended during the maintenance: %+v", outcome)
		}
		w.Advance(time.Minute)
		if outcome := w.status().Outcome; outcome.ID != "second" || outcome.Error != "" {
			w.T.Errorf("after the maintenance, the outcome is %+v", outcome)
		}
		if records := maintenance.RecordsOf(w.Get(w.volume)); len(records) != 1 || records[0].Bytes != 100 {
			w.T.Errorf("the volume's records are %+v, want one of 100 bytes", records)
		}
	})
}
