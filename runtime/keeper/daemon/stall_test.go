package daemon

import (
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

func TestOutputIsDroppedOnlyFromAFullBufferAfterALongStall(t *testing.T) {
	slowProgress := func() uint64 { return uint64(time.Now().Unix() / 14) }
	fastProgress := func() uint64 { return uint64(time.Now().UnixMilli() / 500) }
	for name, test := range map[string]struct {
		pages, seconds           int
		progress                 func() uint64
		wantDropped, wantBlocked bool
	}{
		"a short stall": {1000, 14, noProgress, false, true},
		"a long stall":  {1000, 21, noProgress, true, false},
		"little output": {200, 60, noProgress, false, false},
		"a busy disk":   {1000, 60, fastProgress, false, false},
		"a slow disk":   {1000, 60, slowProgress, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			spec := keeper.Log{ContainerID: "c", Stdout: filepath.Join(dir, "stdout"), Path: filepath.Join(dir, "log")}
			c := &container{spec: spec, statePath: filepath.Join(dir, "c"), disk: &logDisk{}, log: slog.New(slog.DiscardHandler)}
			must.Succeed(t, c.open())
			defer c.close()
			app := must.Get(unix.Open(spec.Stdout, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0))(t)
			defer unix.Close(app)
			page := append(make([]byte, 4095), '\n')
			synctest.Test(t, func(t *testing.T) {
				stop := c.watchStall(test.progress)
				end := time.Now().Add(time.Duration(test.seconds) * time.Second)
				for left := test.pages; left > 0 && time.Now().Before(end); {
					if _, err := unix.Write(app, page); err == nil {
						left--
					} else {
						time.Sleep(stallStep)
					}
				}
				time.Sleep(time.Until(end))
				stop()
				dropped, blocked := c.streams[0].dropped.Load() > 0, c.disk.blocks("c")
				if dropped != test.wantDropped || blocked != test.wantBlocked {
					t.Errorf("dropped: %t, blocked: %t; want %t and %t", dropped, blocked, test.wantDropped, test.wantBlocked)
				}
			})
		})
	}
}
