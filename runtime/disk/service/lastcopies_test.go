package service

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/runtime/disk"
)

// Times count from when the node's pods have stopped. The shutdown's limit is a minute.
func TestAShutdownWaitsForTheLastCopies(t *testing.T) {
	type attempt struct {
		from, to time.Duration
		err      error
	}
	const second = time.Second
	primary := disk.Record{ID: "a", Live: true, Generation: 3}
	for name, c := range map[string]struct {
		disk   disk.Record
		copies []attempt
		want   time.Duration
	}{
		"a volume that was never copied": {disk.Record{ID: "a", Live: true}, nil, 0},
		"another node's standby copy":    {disk.Record{ID: "a", Generation: 3}, nil, 0},
		"no leader":                      {primary, nil, copyRequestWait},
		"a long copy":                    {primary, []attempt{{second, 20 * second, nil}}, 20*second + copyRecordWait},
		"a copy that began too early":    {primary, []attempt{{-second, second, nil}}, second + copyRequestWait},
		"a repeated copy":                {primary, []attempt{{second, 2 * second, errUnavailable}, {5 * second, 8 * second, nil}}, 8*second + copyRecordWait},
		"copies without a pause":         {primary, []attempt{{second, 6 * second, nil}, {6 * second, 9 * second, nil}, {9 * second, 2 * time.Minute, nil}}, 9*second + copyRecordWait},
		"a copy beyond the limit":        {primary, []attempt{{second, 2 * time.Minute, nil}}, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var activity copyActivity
				podsStopped := time.Now().Add(time.Minute)
				for _, a := range c.copies {
					go func() {
						time.Sleep(time.Until(podsStopped.Add(a.from)))
						end := activity.begin("a")
						time.Sleep(a.to - a.from)
						end(a.err)
					}()
				}
				time.Sleep(time.Until(podsStopped))
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				err := activity.await(ctx, []disk.Record{c.disk})
				if waited := time.Since(podsStopped); waited < c.want || waited > c.want+copyPoll {
					t.Errorf("waited for %s, want %s", waited, c.want)
				}
				if timedOut := errors.Is(err, context.DeadlineExceeded); timedOut != (c.want == time.Minute) {
					t.Errorf("got the error %v", err)
				}
				time.Sleep(time.Hour) // until the copies have ended
			})
		})
	}
}
