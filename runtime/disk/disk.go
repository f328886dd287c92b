// Package disk stores the data of Troupe's built-in volumes on a node. A disk is a
// directory with a size limit. The limit is a project quota if the file system enforces
// quotas, and otherwise a file system image. A thin disk can be created without a limit,
// and in a user namespace no disk has one. Each disk is stored in DATA/volumes/ID:
//
//	disk.json   the [Record]; written last and removed first
//	image       the file system image, if there is one
//	spare       space that is set aside for deleting files from a thin image on a full host
//	root/data   the directory that pods mount; the image is mounted at root
//	root/fill.* used by the runtime to fill root/data from a container image
//	pods/UID    one file per pod that uses the disk, containing the name of the PVC;
//	            an at-most-once pod (see [User.Fenced]) also has the empty file pods/UID.fenced
//	transit     changes being transferred from or to another node
package disk

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/disk/mirror"
)

const (
	recordFile = "disk.json"
	imageFile  = "image"
	spareFile  = "spare"
	rootDir    = "root"
	dataDir    = "root/data" // a subdirectory, so that databases see no lost+found
	podsDir    = "pods"
	transitDir = "transit"
)

// Record is the stored metadata of a disk.
type Record struct {
	ID      string `json:"id"`
	Claim   string `json:"claim"` // NAMESPACE/NAME
	Size    int64  `json:"size"`
	Wanted  int64  `json:"wanted,omitempty"` // a pending expansion, applied once no pod uses the disk
	Used    int64  `json:"used"`
	Thin    bool   `json:"thin,omitempty"`    // space is never reserved
	Trimmed bool   `json:"trimmed,omitempty"` // no space is reserved until a pod uses the disk again
	Project uint32 `json:"project,omitempty"` // the project ID of its quota, or 0
	Plain   bool   `json:"plain,omitempty"`   // it has neither a quota nor an image, so Size is not enforced
	// Overhead is the part of Size that the file system of an image needs for itself.
	Overhead int64 `json:"overhead,omitempty"`
	// Live is set once a pod has used the disk. No copy or backup can overwrite it after that.
	Live bool `json:"live,omitempty"`
	// Generation is the number of the last copy that the disk sent or received. The sender
	// records it first, so a copy is ahead of its source only if the source was rolled back.
	Generation uint64 `json:"generation,omitempty"`
}

// Available returns the bytes that pods can still write, or nil if the size is not enforced.
func (r Record) Available() *int64 {
	if r.Plain {
		return nil
	}
	return new(max(r.Size-r.Overhead-r.Used, 0))
}

// Dir returns the directory that holds an agent's disks.
func Dir(agentData string) string { return filepath.Join(agentData, "volumes") }

// Records reads the records of the disks in dir. An unreadable record adds to err, and is returned with only its
// ID.
func Records(dir string) (all []Record, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		file := filepath.Join(dir, e.Name(), recordFile)
		text, readErr := os.ReadFile(file)
		if !e.IsDir() || errors.Is(readErr, fs.ErrNotExist) {
			continue
		}
		var r Record
		if readErr == nil {
			readErr = json.Unmarshal(text, &r)
		}
		if readErr != nil {
			r = Record{}
			err = errors.Join(err, fmt.Errorf("read %s: %w", file, readErr))
		}
		r.ID = e.Name()
		all = append(all, r)
	}
	return all, err
}

// disk is the in-memory state of a disk in a Store.
type disk struct {
	dir    string
	record atomic.Pointer[Record]

	mu      sync.Mutex       // held for every change, and while the disk's pods are paused
	job     *job             // nil if none is running
	backup  *job             // the job with the access BackUp, or nil
	readers map[*reader]bool // see Store.View
	removed bool

	reservation reservation // under mu
	discards    bool        // a thin image was trimmed, and is mounted with the option discard; under mu
	remount     remountState
	usage       measuredUsage // of a plain disk

	// The state of package mirror between copies. Only the running job accesses it.
	senderCache     mirror.Memory // the receiver's files after the last copy that this disk sent
	receivedVersion string        // identifies the last copy that this disk received
}

func (d *disk) path(name string) string { return filepath.Join(d.dir, name) }

// updateRecord applies f to the record and saves it.
func (d *disk) updateRecord(f func(*Record)) error {
	r := *d.record.Load()
	f(&r)
	text, err := json.Marshal(r)
	if err == nil {
		err = atomicfile.WriteSync(d.path(recordFile), text, 0o600)
	}
	if err == nil {
		d.record.Store(&r)
	}
	return err
}

// backend stores a disk's data and enforces its size, if it can: [image], [project] or [plain].
type backend interface {
	create(size int64) error
	mount() error
	unmount() error
	// grow returns errMounted if the disk must be unmounted first.
	grow(size int64) error
	// used returns the bytes in use, which are unknown for an unmounted image.
	used() (n int64, known bool)
	// allocated returns the bytes that the disk occupies on the host's file system.
	allocated() int64
	// reserve allocates size bytes on the host in advance, and trim releases the unused part.
	reserve(size int64) error
	trim() error
	remove() error
}

var (
	errMounted = errors.New("it is mounted")
	errDamaged = errors.New("its file system needs repair")
)

func (d *disk) backend() backend {
	if d.record.Load().Plain {
		return plain{d.path(rootDir), &d.usage}
	}
	if id := d.record.Load().Project; id != 0 {
		return project{d.path(rootDir), id}
	}
	return image{file: d.path(imageFile), root: d.path(rootDir), thin: d.record.Load().Thin}
}

func (d *disk) isImage() bool {
	_, ok := d.backend().(image)
	return ok
}

// currentRecord returns the record with up-to-date usage.
func (d *disk) currentRecord() Record {
	r := *d.record.Load()
	if n, known := d.backend().used(); known {
		r.Used = n
	}
	if i, ok := d.backend().(image); ok {
		if stat, mounted := i.statfs(); mounted {
			usedBlocks := stat.Blocks - stat.Bfree
			usableBytes := int64(usedBlocks+stat.Bavail) * stat.Bsize
			r.Overhead = r.Size - usableBytes
		}
	}
	return r
}
