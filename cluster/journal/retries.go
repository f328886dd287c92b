package journal

import "time"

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
	for i := s.firstRetryable(); i < s.commandsByAge.length; i++ {
		c := s.commandsByAge.at(i)
		carried = append(carried, Command{ID: c.id, Result: c.result})
	}
	return carried
}

// firstRetryable returns the position of the oldest command within retryWindow of the last entry and within
// maxCarriedBytes.
func (s *State) firstRetryable() int {
	bytes := 0
	for i := s.commandsByAge.length - 1; i >= 0; i-- { // newest first
		c := s.commandsByAge.at(i)
		bytes += len(c.id) + len(c.result)
		age := time.Duration(s.maxEntryTime - c.time)
		if bytes > maxCarriedBytes || age > retryWindow {
			return i + 1
		}
	}
	return 0
}

// ExpireCommands frees the commands that the next entry would expire, because a quiet cluster writes none. before
// is this replica's [State.Time] as of at least CommandAge ago. The commands of [State.CommandsToCarry] stay: the
// cluster may be quiet for lack of a quorum, and their senders then still retry.
//
// Like [Hub.Compact], it affects only this replica and must be called periodically.
func (h *Hub) ExpireCommands(before int64) {
	s := h.Snapshot()
	expired := min(s.commandsBefore(before), s.firstRetryable())
	if expired == 0 {
		return
	}
	next := *s
	next.commands = open(s.commands).copy()
	next.dropCommands(expired)
	h.state.CompareAndSwap(s, &next)
}
