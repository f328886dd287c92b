package persistent

// LastCopy is the state of the update that a standby copy gets when the volume's pods stop for planned work on their
// node. It is empty at other times.
type LastCopy string

const (
	// LastCopyDue means that the pods have stopped cleanly, or are about to, and that the standby copy lacks their last
	// writes. The volume does not fail over automatically.
	LastCopyDue LastCopy = "due"
	// LastCopyDone means that the standby copy was updated after the pods had stopped.
	LastCopyDone LastCopy = "done"
)
