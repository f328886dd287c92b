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

// Verb is the operation of an [Order].
type Verb string

// The verbs.
const (
	BackUp  Verb = "backup"
	Restore Verb = "restore"
	List    Verb = "list"
	Verify  Verb = "verify"  // URL is the location, and Repository is initialized below it
	Convert Verb = "convert" // change the password from Key to the one that is derived from it

	Maintain Verb = "maintain"
)

// Errors that both the agent and troupe-backup report about a location: the directory or bucket prefix that
// contains the Kopia repositories.
var (
	ErrVanished = errors.New(`held backups and now has none: mount its disk or put the backups back; ` +
		`to start with an empty repository, run "troupe volume repository NAME LOCATION --reinitialize"`)
	ErrEmpty       = errors.New("it holds no backups to restore from: check the path, and that its disk is mounted")
	ErrWrongKey    = errors.New("the backups there are encrypted with another key: add the repository with that key in --key-file, or choose an empty location")
	ErrNotWritable = errors.New("it is not writable (add --read-only to use it only for restores)")
)

// Order is a request to troupe-backup. Closing standard input cancels it.
type Order struct {
	Verb    Verb
	Key     string           // the repository's password, or the key from which that is derived
	URL     string           // of a directory that is served by WebDAV
	Bucket  *messages.Bucket // the alternative to URL
	Private string           // an empty in-memory directory for Kopia's configuration

	Repository string // its path below the location
	Format     []byte // as in [messages.Repository]

	ReportProgress bool // an older agent would take a report of progress for the result

	Root        string   // the prefix of the location in Bucket
	Initialized bool     // the location must hold backups
	Found       []string // the repositories below URL, for Verify
	ReadOnly    bool     // Verify and Convert write nothing

	Path    string       // of the volume's files
	Scratch tree.Scratch // where to spool files while the pods are paused
	Backup  string       // to restore

	HostFiles *tree.Selection // if set, it takes the place of Path

	// For BackUp: what is backed up, and how long backups are retained.
	Claim, Volume, Disk string // the PVC, its volume, and the instance of the data on this node
	Size                int64  // the volume's capacity in bytes
	Thin, Unlimited     bool   // as in [messages.Disk]
	Scheduled           bool   // started by a schedule, not by a user
	Keep                int    // the number of backups to retain; 0 retains all
	Images              string // of a state backup: the ID of the backup of its cluster images

	ClusterBackup *messages.ClusterBackup // if set, it takes the place of Scheduled and Keep
	Referenced    []string                // the IDs of backups that must not expire

	// For Maintain.
	Cluster     string // the ID of the owner
	MemoryLimit int64  // in bytes
}

// OpenFiles opens the files to back up, or the directory to restore to.
func (o Order) OpenFiles() (*tree.Tree, error) {
	if o.HostFiles != nil {
		return o.HostFiles.Open()
	}
	return tree.Open(o.Path)
}

// Report is the final result, or a Pause or Resume request, which the agent confirms by sending true.
type Report struct {
	Pause  bool // pause the pods
	Resume bool // resume the pods, and confirm that they stayed paused until now

	Progress bool     // the operation is advancing; another report follows without a confirmation
	Position Position // with Progress

	Warning string // set only by earlier releases
	Error   string
	Backups []Backup // all backups, or the one that was written or restored
	Sent    int64    // bytes transferred
	Created bool     // Verify found an empty location

	WrongKey bool   // Error is ErrWrongKey
	Format   []byte // as in [messages.RepositoryConverted]

	Maintained *messages.RepositoryMaintained
}

// Position is how far a backup or restore has come, as in [messages.TransferProgress].
type Position struct {
	Done, Total int64
	Verifying   bool
}

// Backup describes a point-in-time copy of a volume.
type Backup struct {
	ID           string
	Volume, Disk string    // as in Order
	Images       string    // as in Order
	Moment       time.Time // when the data was captured
	Bytes, Size  int64     // the total size of the files, and the volume's capacity
	Scheduled    bool
	Thin         bool // as in Order
	Unlimited    bool // as in Order
}
