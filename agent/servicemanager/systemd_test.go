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

// The systemd unit restarts the agent after a fixed second, so a failing agent delays its own exit. A long uptime, a
// stop or a clean exit resets the delay. A nil Systemd means that systemd is not used. The first failure is not
// delayed, and the delay then doubles from 1 s to 30 s.
func TestACrashLoopBacksOff(t *testing.T) {
	dirs, failed := agentdirs.Dirs{Run: t.TempDir()}, errors.New("no containerd")
	synctest.Test(t, func(t *testing.T) {
		s := &Systemd{notifySocket: filepath.Join(dirs.Run, "nobody")}
		backOff := func(ctx context.Context, uptime time.Duration, failed error) time.Duration {
			began := time.Now()
			s.BackOff(ctx, dirs, uptime, failed)
			return time.Since(began)
		}
		var delays []time.Duration
		for _, uptime := range []time.Duration{0, 0, 0, 0, 0, 0, 0, 0, time.Hour, 0} {
			delays = append(delays, backOff(t.Context(), uptime, failed)/time.Second)
		}
		if want := []time.Duration{0, 1, 2, 4, 8, 16, 30, 30, 0, 1}; !slices.Equal(delays, want) {
			t.Errorf("got delays of %d seconds, want %d", delays, want)
		}
		stopped, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		if got := backOff(stopped, 0, failed); got != time.Second {
			t.Errorf("stopped after 1s: waited %s, want 1s", got)
		}
		if got := backOff(t.Context(), 0, failed); got != 0 {
			t.Errorf("first failure after a stop: waited %s, want 0", got)
		}
		backOff(t.Context(), 0, nil)
		if got := backOff(t.Context(), 0, failed); got != 0 {
			t.Errorf("first failure after a clean exit: waited %s, want 0", got)
		}
		(*Systemd)(nil).BackOff(t.Context(), dirs, 0, failed)
	})
}

// The states are successive outputs of "systemctl is-system-running". Only if it hangs does the file nologin decide,
// because that also exists during boot.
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
				t.Errorf("%s: got %t, %v; want %t", name, got, err, c.want)
			}
		})
	}
}
