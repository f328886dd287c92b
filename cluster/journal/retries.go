package journal

import (
	"slices"
	"time"
)

const (
	// retryWindow is how long after a command its sender is likely to retry it.
	retryWindow = time.Minute
	maxCarried  = 256 << 10 // bytes
)

// CommandsToCarry returns the recent commands that an entry with time t would expire prematurely, as
// after a jump of the leader's clock. The entry must record them again, or a retry would run twice.
func (s *State) CommandsToCarry(t int64) (carried []Command) {
	if t-s.time <= int64(CommandAge-retryWindow) {
		return nil
	}
	for i, bytes := s.expiry.length-1, 0; i >= 0; i-- {
		c := s.expiry.at(i)
		if bytes += len(c.id) + len(c.result); bytes > maxCarried || s.time-c.time > int64(retryWindow) {
			break
		}
		carried = append(carried, Command{ID: c.id, Result: c.result})
	}
	slices.Reverse(carried)
	return carried
}
