package servicemanager

import (
	"context"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestTheWatchdogIsFedAndDisarmed(t *testing.T) {
	s := &Systemd{notifySocket: filepath.Join(t.TempDir(), "s")}
	systemd := must.Get(net.ListenPacket("unixgram", s.notifySocket))(t)
	defer systemd.Close()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), feedEvery+time.Second)
		defer cancel()
		must.Succeed(t, s.WatchdogService().Run(ctx))
	})
	must.Succeed(t, systemd.SetDeadline(time.Now().Add(time.Minute)))
	const feed = "WATCHDOG_USEC=180000000\nWATCHDOG=1"
	for _, want := range []string{feed, feed, "WATCHDOG_USEC=0"} {
		got := make([]byte, 100)
		n, _, err := systemd.ReadFrom(got)
		if err != nil || string(got[:n]) != want {
			t.Fatalf("got the notification %q, %v; want %q", got[:n], err, want)
		}
	}
}
