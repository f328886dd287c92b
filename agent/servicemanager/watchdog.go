package servicemanager

import (
	"context"
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
)

const (
	watchdogTimeout = 3 * time.Minute
	feedEvery       = 15 * time.Second
)

// WatchdogService makes systemd restart an agent whose whole process has stopped running. It depends on
// neither the disk nor other actors, and must run until the end of the shutdown.
//
// The unit has no WatchdogSec, because it also starts releases that never feed the watchdog. systemd forgets
// a timeout that was set at run time whenever it starts the service, so a crash leaves none behind either.
func (s *Systemd) WatchdogService() lifecycle.Service {
	return lifecycle.Service{Name: "systemd-watchdog", Purpose: "feeds systemd's watchdog", Run: func(ctx context.Context) error {
		timeout := fmt.Sprintf("WATCHDOG_USEC=%d", watchdogTimeout.Microseconds())
		for {
			if err := s.notify(nil, timeout, "WATCHDOG=1"); err != nil {
				return fmt.Errorf("feed systemd's watchdog: %w", err)
			}
			if !lifecycle.Sleep(ctx, feedEvery) {
				return s.notify(nil, "WATCHDOG_USEC=0") // disarms it
			}
		}
	}}
}
