package journal

import (
	"slices"
	"time"
)

// The state remembers the result of each command (write request) for CommandAge, so that a retry does not
// run twice. Age is measured by the timestamps of log entries, which come from the leader's clock.

const (
	// retryWindow is how long after a command its sender is likely to retry it.
	retryWindow     = time.Minute
	maxCarriedBytes = 256 << 10 // per entry
)

// CommandsToCarry returns the recent commands that an entry with entryTime would expire prematurely, as
// after a jump of the leader's clock. The entry must record them again, or a retry would run twice.
func (s *State) CommandsToCarry(entryTime int64) (carried []Command) {
	if entryTime-s.maxEntryTime <= int64(CommandAge-retryWindow) { // no command within retryWindow would expire
		return nil
	}
	bytes := 0
	for i := s.commandsByAge.length - 1; i >= 0; i-- { // newest first
		c := s.commandsByAge.at(i)
		bytes += len(c.id) + len(c.result)
		age := time.Duration(s.maxEntryTime - c.time)
		if bytes > maxCarriedBytes || age > retryWindow {
			break
		}
		carried = append(carried, Command{ID: c.id, Result: c.result})
	}
	slices.Reverse(carried)
	return carried
}
