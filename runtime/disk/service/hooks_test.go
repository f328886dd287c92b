package service

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk"
)

type closedRuntime struct{ container.Runtime }

func (closedRuntime) Containers(context.Context) ([]container.Container, error) {
	return nil, errors.New("the connection is closed")
}

// A backup's after hook may unlock a database. If it fails because the agent is stopping, its file stays in RunDir, so
// that the next agent runs it. Any other failure is final.
func TestAStoppingAgentLeavesAFailedAfterHookToTheNext(t *testing.T) {
	for stopping, want := range map[bool]int{false: 0, true: 1} {
		s := New(Config{Store: &disk.Store{}, Runtime: closedRuntime{}, RunDir: t.TempDir()})
		if stopping {
			s.config.Store.Close()
		}
		err := s.withHooks(t.Context(), []*messages.BackupHook{{After: []string{"unlock"}}}, func() error { return nil })
		if pending, _ := os.ReadDir(s.config.RunDir); err == nil || len(pending) != want {
			t.Errorf("stopping %t: %d pending hooks, want %d; error %v", stopping, len(pending), want, err)
		}
	}
}

// restartingRuntime has one running container, and is unavailable for its first execs.
type restartingRuntime struct {
	container.Runtime
	failures int
	ran      []string
}

func (*restartingRuntime) Containers(context.Context) ([]container.Container, error) {
	return []container.Container{{State: container.Running}}, nil
}

func (r *restartingRuntime) Exec(_ context.Context, _ string, e container.ExecSpec) (int, error) {
	if r.failures > 0 {
		r.failures--
		return 0, container.ErrGone
	}
	r.ran = append(r.ran, e.Command...)
	return 0, nil
}

func TestAnUnavailableRuntimeFailsTheBackupButTheAfterHookRuns(t *testing.T) {
	runtime := &restartingRuntime{failures: 5}
	s := New(Config{Store: &disk.Store{}, Runtime: runtime, RunDir: t.TempDir()})
	synctest.Test(t, func(t *testing.T) {
		hook := &messages.BackupHook{Before: []string{"lock"}, After: []string{"unlock"}}
		err := s.withHooks(t.Context(), []*messages.BackupHook{hook}, func() error {
			t.Error("the backup ran without its before command")
			return nil
		})
		if !errors.Is(err, container.ErrGone) || !slices.Equal(runtime.ran, hook.After) {
			t.Errorf("got %v and the commands %v, want ErrGone and only unlock", err, runtime.ran)
		}
	})
}
