package journal

import "iter"

// CommandIDs yields the sorted IDs with the prefix among the recently executed commands: the write
// requests that the state remembers in order to deduplicate retries.
func (s *State) CommandIDs(prefix string) iter.Seq[string] { return open(s.commands).keys(prefix) }
