package raftlog

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// setAsidePrefix starts the names of the directories to which files are moved when they are
// damaged or replaced. Nothing deletes them.
const setAsidePrefix = "set-aside-"

// verifyAndRepair inspects the journal before Raft opens it. It makes lossless repairs, rebuilds a
// damaged journal if other servers can send it again, and otherwise returns the damage. It returns the
// watermark (the record of durable progress) to continue from.
func verifyAndRepair(o Options) (watermark, error) {
	inspected, err := inspectWithWatermark(o)
	if err != nil {
		return watermark{}, err
	}
	damage := inspected.damage(o)
	switch {
	case damage == nil:
		return inspected.watermark, inspected.repair(o)
	case !o.HasPeers:
		return watermark{}, damage
	}
	aside, err := inspected.rebuild(o)
	if err != nil {
		return watermark{}, errors.Join(damage, err)
	}
	o.Log.Error("journal: rebuilding this server's replica from the leader; the server does not vote until it has caught up",
		"error", damage, "old_files", aside)
	inspected.watermark.Index = 0 // the log is empty now
	return inspected.watermark, nil
}

func inspectWithWatermark(o Options) (*inspection, error) {
	mark, err := readWatermark(o.watermarkPath())
	if err != nil {
		return nil, err
	}
	return inspect(o.Dir, mark)
}

// repair moves unnecessary damaged files aside, and regenerates a lost ballot (Raft's stable store).
func (i *inspection) repair(o Options) error {
	files := slices.Concat(i.corruptSnapshots, i.obsoleteSegments)
	var ballotValues map[string][]byte
	if i.ballotLost() {
		salvaged, err := i.salvage(o.Decode)
		if err != nil {
			return err
		}
		if len(salvaged.servers) > 1 { // having forgotten its vote, this server could vote twice in a term
			return &DamageError{Dir: i.dir, Causes: []string{lostBallot}}
		}
		files = append(files, ballotFile)
		ballotValues = map[string][]byte{termKey: endian.AppendUint64(nil, max(salvaged.term, i.lastTerm()))}
		if len(salvaged.servers) == 1 { // this server
			ballotValues[serverKey] = []byte(salvaged.servers[0].ID)
		}
	}
	if len(files) == 0 {
		return nil
	}
	aside, err := setAside(i.dir, files)
	if err != nil {
		return err
	}
	o.Log.Warn("journal: repaired damaged or obsolete files; no data was lost", "files", files, "old_files", aside)
	if ballotValues == nil {
		return nil
	}
	return i.writeBallot(o, ballotValues)
}

// rebuild empties the journal, so that the server catches up from a leader as a non-voter. The server
// keeps its ID and term. It drops its history ID, because the cluster may have been recovered without
// it.
func (i *inspection) rebuild(o Options) (aside string, err error) {
	if aside, err = setAsideAll(i.dir); err != nil {
		return "", err
	}
	reason := reasonDamage
	if i.ballot.getString(divergedKey) != "" {
		reason = reasonChecksum
	}
	return aside, i.writeBallot(o, map[string][]byte{
		serverKey:        []byte(cmp.Or(i.ballot.getString(serverKey), o.ID)),
		termKey:          endian.AppendUint64(nil, i.lastTerm()),
		catchUpKey:       []byte("true"),
		rebuiltKey:       []byte(strconv.FormatInt(time.Now().Unix(), 10)),
		rebuildReasonKey: []byte(reason),
	})
}

// lastTerm is the highest term that the server is known to have seen.
func (i *inspection) lastTerm() uint64 { return max(i.ballot.term(), i.watermark.Term) }

// writeBallot creates the ballot file, with a generation after the watermark's.
func (i *inspection) writeBallot(o Options, values map[string][]byte) error {
	b, err := openStableStore(filepath.Join(i.dir, ballotFile), o.Log)
	if err != nil {
		return err
	}
	b.generation = i.watermark.Generation
	maps.DeleteFunc(values, func(_ string, value []byte) bool { return len(value) == 0 })
	return errors.Join(b.write(values), b.Close(), atomicfile.SyncDir(i.dir))
}

// setAsideAll moves all of a journal's data aside. The ballot goes last: while it records
// the term, an interrupted move is not mistaken for a new journal.
func setAsideAll(dir string) (string, error) {
	spares, err := filepath.Glob(filepath.Join(dir, logDir, sparePrefix+"*"))
	if err != nil {
		return "", err
	}
	for _, name := range spares { // empty; they only reserve the space that the new log needs
		if err := os.Remove(name); err != nil {
			return "", err
		}
	}
	return setAside(dir, []string{logDir, snapshotsDir, appliedFile, ballotFile})
}

// setAside moves those of the named files that exist into a new directory inside dir, which
// may be a mount point. It returns the new directory, or "" if no file exists.
func setAside(dir string, names []string) (aside string, err error) {
	for _, name := range names {
		from := filepath.Join(dir, name)
		if _, err := os.Lstat(from); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if aside == "" {
			if aside, err = os.MkdirTemp(dir, setAsidePrefix+time.Now().UTC().Format("20060102T150405Z-")); err != nil {
				return "", err
			}
		}
		to := filepath.Join(aside, name)
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			return "", err
		}
		if err := os.Rename(from, to); err != nil {
			return "", err
		}
		if err := errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from))); err != nil {
			return "", err
		}
	}
	return aside, nil
}

// setAsideDirs lists the directories that setAside created in dir, oldest first.
func setAsideDirs(dir string) ([]string, error) {
	entries, err := listOptional(dir)
	var dirs []string
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), setAsidePrefix) {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		}
	}
	return dirs, err
}
