// Package order defines the protocol between the agent and troupe-backup. It uses JSON
// lines: an [Order] on standard input, and [Report] values on standard output.
// troupe-backup is a separate process so that its memory, several hundred MiB, is
// released when a backup finishes.
package order

import (
	"errors"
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
	Verify  Verb = "verify" // URL is the location, and Path the repository to initialize below it
)

// Errors about a location that both the agent and troupe-backup report.
var (
	ErrVanished = errors.New(`held backups and now has none: mount its disk or put the backups back; ` +
		`to start with an empty repository, run "troupe volume repository NAME LOCATION --reinitialize"`)
	ErrEmpty       = errors.New("it holds no backups to restore from: check the path, and that its disk is mounted")
	ErrNotWritable = errors.New("it is not writable (add --read-only to use it only for restores)")
)

// Order is one piece of work. When standard input ends, so does the work.
type Order struct {
	Verb    Verb
	Key     string
	URL     string           // of a folder, by WebDAV
	Bucket  *messages.Bucket // instead
	Private string           // an empty folder in memory

	Root        string   // the prefix of the location in Bucket
	Initialized bool     // the location must hold backups
	Found       []string // the repositories below URL, for Verify
	ReadOnly    bool     // Verify writes nothing

	Path    string // of the volume's files
	Scratch tree.Scratch
	Backup  string // to restore

	Claim, Volume, Disk string
	Size                int64
	Scheduled           bool
	Keep                int
	Images              string // of a state backup: the ID of the backup of its cluster images
}

// Report is a question, which is answered by true, or the last word.
type Report struct {
	Pause  bool // are the pods paused?
	Resume bool // they may go on: were they paused all the while?

	Warning string
	Error   string
	Backups []Backup // all there are, or the one that was written or read
	Sent    int64
	Created bool // Verify found an empty location
}

// Backup is a volume's files at one moment.
type Backup struct {
	ID           string
	Volume, Disk string
	Images       string
	Moment       time.Time
	Bytes, Size  int64
	Scheduled    bool
}
