package journal

import "iter"

// CommandIDs yields the IDs of the recently executed commands that have the prefix, in order.
func (s *State) CommandIDs(prefix string) iter.Seq[string] { return s.commands.keys(prefix) }
