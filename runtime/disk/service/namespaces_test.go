package service

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
)

func TestANamespaceRunsOneBackupAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var locks namespaceLocks
		var started []string
		finish := make(chan struct{})
		start := func(ctx context.Context, namespace, name string) {
			go func() {
				if unlock, err := locks.lock(ctx, namespace); err == nil {
					defer unlock()
					started = append(started, name)
					<-finish
				}
			}()
			synctest.Wait()
		}
		canceled, cancel := context.WithCancel(t.Context())
		start(t.Context(), "team", "first")
		start(canceled, "team", "canceled")
		start(t.Context(), "team", "second")
		start(t.Context(), "other", "other")
		cancel()
		synctest.Wait()
		close(finish)
		synctest.Wait()
		if want := []string{"first", "other", "second"}; !slices.Equal(started, want) || len(locks.locks) > 0 {
			t.Errorf("started %v, want %v; locks left: %v", started, want, locks.locks)
		}
	})
}
