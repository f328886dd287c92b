package usage

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
)

// Each owner, here a namespace, may hold one unit. "second" must wait for "first", while "other" starts immediately.
func TestAnOwnerWaitsInOrderAndDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Ledger[string, int]
		var started []string
		finish := make(chan struct{})
		start := func(ctx context.Context, namespace, name string) {
			go func() {
				if l.Acquire(ctx, namespace, 1, Limit[int]{PerOwner: 1}) == nil {
					defer l.Release(namespace, 1)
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
		if want := []string{"first", "other", "second"}; !slices.Equal(started, want) || len(l.Owners())+len(l.waiting) > 0 {
			t.Errorf("started %v, want %v; owners left: %v", started, want, l.Owners())
		}
	})
}

// Three owners in turn try to acquire 1,000, in steps of 10. With a Pool, an owner gets more only while it holds less
// than is free, so each takes about half of the rest. A step must also fit, so the last 5 of a limit of 25 stay unused.
func TestLimitsLeaveCapacityForTheNextOwner(t *testing.T) {
	for limit, want := range map[Limit[int]][]int{
		{}:                         {1000, 1000, 1000},
		{PerOwner: 25}:             {20, 20, 20},
		{Pool: 800}:                {400, 200, 100},
		{Pool: 25}:                 {20, 0, 0},
		{PerOwner: 300, Pool: 700}: {300, 200, 100},
	} {
		var l Ledger[int, int]
		for owner := range want {
			for range 100 {
				l.TryAcquire(owner, 10, limit)
			}
			if got := l.Held(owner); got != want[owner] {
				t.Errorf("%+v: owner %d holds %d, want %d", limit, owner, got, want[owner])
			}
		}
		for owner, n := range want {
			l.Release(owner, n)
		}
		if l.Total() != 0 || len(l.Owners()) > 0 {
			t.Errorf("%+v: %v still hold %d", limit, l.Owners(), l.Total())
		}
	}
}
