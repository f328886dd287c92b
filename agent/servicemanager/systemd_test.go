package servicemanager

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

func TestACrashLoopBacksOff(t *testing.T) {
	dirs, failed := agentdirs.Dirs{Run: t.TempDir()}, errors.New("no containerd")
	synctest.Test(t, func(t *testing.T) {
		s := &Systemd{notifySocket: filepath.Join(dirs.Run, "nobody")}
		rest := func(ctx context.Context, lived time.Duration, failed error) time.Duration {
			began := time.Now()
			s.BackOff(ctx, dirs, lived, failed)
			return time.Since(began)
		}
		var rests []time.Duration
		for _, lived := range []time.Duration{0, 0, 0, 0, 0, 0, 0, 0, time.Hour, 0} {
			rests = append(rests, rest(t.Context(), lived, failed)/time.Second)
		}
		if want := []time.Duration{0, 1, 2, 4, 8, 16, 30, 30, 0, 1}; !slices.Equal(rests, want) {
			t.Errorf("seconds of rest: %d, not %d", rests, want)
		}
		stopped, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if got := rest(stopped, 0, failed); got != time.Second {
			t.Errorf("told to end after 1s, it rests for %s", got)
		}
		if got := rest(t.Context(), 0, failed); got != 0 {
			t.Errorf("started by hand after that, it rests for %s before it says why it fails", got)
		}
		rest(t.Context(), 0, nil)
		if got := rest(t.Context(), 0, failed); got != 0 {
			t.Errorf("after one that ended in order it rests for %s", got)
		}
		(*Systemd)(nil).BackOff(t.Context(), dirs, 0, failed)
	})
}

func TestShutdownIsDetectedDespiteSlowSystemctl(t *testing.T) {
	present := t.TempDir()
	absent := filepath.Join(present, "nologin")
	for name, c := range map[string]struct {
		delay   time.Duration
		states  []string
		nologin string
		want    bool
	}{
		"slow shutdown":        {20 * time.Second, []string{"stopping"}, absent, true},
		"slow restart":         {20 * time.Second, []string{"degraded"}, absent, false},
		"restart during boot":  {0, []string{"starting"}, present, false},
		"two failed queries":   {0, []string{"", "unknown", "stopping"}, absent, true},
		"hung during shutdown": {time.Hour, nil, present, true},
		"hung during restart":  {time.Hour, nil, absent, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			states := c.states
			got, err := isStopping(t.Context(), func(ctx context.Context) ([]byte, error) {
				select {
				case <-ctx.Done():
					return nil, ctx.Err()
				case <-time.After(c.delay):
				}
				state := states[0]
				states = states[1:]
				return []byte(state + "\n"), errors.New("exit status 1")
			}, c.nologin)
			if got != c.want || (err != nil) != (c.states == nil) {
				t.Errorf("%s: got %t, %v", name, got, err)
			}
		})
	}
}
