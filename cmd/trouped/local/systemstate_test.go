package local

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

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
