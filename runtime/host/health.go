package host

// Health is what an inspection of the host has found. Each text has the cause and the remedy.
type Health struct {
	Blockers []string // no pod can start, so the node is not Ready
	Warnings []Warning
}

// Warning is a problem that is reported as an Event of the Node.
type Warning struct {
	Reason, Message string
	Repeat          bool // the Event is repeated while the problem lasts
}
