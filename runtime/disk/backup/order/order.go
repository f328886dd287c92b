// Package order is what the agent and troupe-backup say to each other, in lines of
// JSON: an Order on standard input, Reports on standard output. The program is one of
// its own because its memory, some hundred MiB, is to go when a backup ends.
package order

import (
	"time"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Verb is what is to be done.
type Verb string

// The verbs.
const (
	BackUp  Verb = "backup"
	Restore Verb = "restore"
	List    Verb = "list"
)

// Order is one piece of work. When standard input ends, so does the work.
type Order struct {
	Verb    Verb
	Key     string
	URL     string           // of a folder, by WebDAV
	Bucket  *messages.Bucket // instead
	Private string           // an empty folder in memory

	Path    string // of the volume's files
	Scratch tree.Scratch
	Backup  string // to restore

	Claim, Volume, Disk string
	Size                int64
	Scheduled           bool
	Keep                int
}

// Report is a question, which is answered by true, or the last word.
type Report struct {
	Pause  bool // are the pods paused?
	Resume bool // they may go on: were they paused all the while?

	Warning string
	Error   string
	Backups []Backup // all there are, or the one that was written or read
	Sent    int64
}

// Backup is a volume's files at one moment.
type Backup struct {
	ID          string
	Moment      time.Time
	Bytes, Size int64
	Scheduled   bool
}
