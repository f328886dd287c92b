package backup

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/kopia/kopia/fs"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/maintenance"
	"github.com/kopia/kopia/repo/maintenancestats"
	"github.com/kopia/kopia/repo/manifest"
	"github.com/kopia/kopia/repo/object"
	"github.com/kopia/kopia/snapshot"
	"github.com/kopia/kopia/snapshot/snapshotfs"
)

// collectGarbage is Kopia's full maintenance, except that each step that destroys something needs confirmed [findings].
func collectGarbage(ctx context.Context, w repo.DirectRepositoryWriter) error {
	const ignoreOwner = false
	found := &findings{}
	cautious := cautiousWriter{w, cautiousStorage{w.BlobStorage(), found}}
	return maintenance.RunExclusive(ctx, cautious, maintenance.ModeFull, ignoreOwner, func(ctx context.Context, run maintenance.RunParameters) error {
		if err := found.load(ctx, w.BlobReader(), run.MaintenanceStartTime); err != nil {
			return err
		}
		isComplete, err := runSteps(ctx, w, run, found)
		if !isComplete {
			found.keepEarlier()
		}
		if saveErr := found.save(ctx, w.BlobStorage()); err == nil {
			return saveErr
		}
		return err
	})
}

// runSteps reports whether it has looked for every kind of garbage.
func runSteps(ctx context.Context, w repo.DirectRepositoryWriter, run maintenance.RunParameters, found *findings) (isComplete bool, err error) {
	mayCompact, err := confirmEpochs(ctx, w, found)
	if err != nil {
		return false, err
	}
	// Kopia moves its watermark by these records.
	err = maintenance.ReportRun(ctx, w, maintenance.TaskSnapshotGarbageCollection, nil, func() (maintenancestats.Kind, error) {
		return nil, markContents(ctx, w, found)
	})
	if err != nil || !mayCompact {
		return false, err
	}
	safety := maintenance.SafetyFull
	// Kopia's own rewriting of packs is turned off in favour of repack. It precedes the deletions, so it would stop
	// them in a full repository. It also renews the marks of deleted contents, which then stay in a small repository.
	safety.RewriteMinAge = math.MaxInt64
	// Each run must look for unreferenced packs. Their confirmation gives other clients a day to read the new index.
	safety.MinRewriteToOrphanDeletionDelay = time.Nanosecond
	if err := maintenance.Run(ctx, run, safety); err != nil {
		return false, err
	}
	if err := deleteSupersededIndexes(ctx, w); err != nil {
		return false, fmt.Errorf("delete superseded indexes: %w", err)
	}
	return true, nil
}

// confirmEpochs reports whether the epochs that Kopia can compact had already ended when a run listed them a day ago.
// The inventory then holds what either run has listed. In the first run of a repository, that is never so.
func confirmEpochs(ctx context.Context, w repo.DirectRepositoryWriter, found *findings) (bool, error) {
	index, err := readIndexState(ctx, w)
	if err != nil {
		return false, err
	}
	hasEnded := func(epoch int) bool { return found.confirm(fmt.Sprint("ended epoch ", epoch)) }
	hasEnded(index.writeEpoch - 1) // for the next run, in case this one begins an epoch
	return hasEnded(index.writeEpoch - 2), nil
}

// marksPerIndex bounds the memory of the marks that are not written yet.
const marksPerIndex = 100_000

// markContents marks the contents that no snapshot needs as deleted, and takes back the marks of those that one needs.
// It replaces Kopia's snapshot GC, which marks a content the first time.
func markContents(ctx context.Context, w repo.DirectRepositoryWriter, found *findings) error {
	needed, err := findNeededContents(ctx, w)
	if err != nil {
		return err
	}
	marked := 0
	if err := w.ContentReader().IterateContents(ctx, content.IterateOptions{IncludeDeleted: true}, func(c content.Info) error {
		isNeeded := needed[digestOf(c.ContentID.String())]
		switch {
		case c.ContentID.Prefix() == manifest.ContentPrefix: // Kopia marks these when it has merged them
			return nil
		case isNeeded && c.Deleted:
			return w.ContentManager().UndeleteContent(ctx, c.ContentID)
		case isNeeded || c.Deleted:
			return nil
		case !found.confirm(fmt.Sprint("unneeded content ", c.ContentID, " in ", c.PackBlobID)):
			return nil
		}
		marked++
		if err := w.ContentManager().DeleteContent(ctx, c.ContentID); err != nil || marked%marksPerIndex != 0 {
			return err
		}
		return w.Flush(ctx)
	}); err != nil {
		return err
	}
	return w.Flush(ctx)
}

// findNeededContents returns the contents of all snapshots, also of those that Troupe did not create. It fails if it
// cannot read one, or if the index lacks a content.
func findNeededContents(ctx context.Context, r repo.Repository) (map[digest]bool, error) {
	var mu sync.Mutex
	needed := map[digest]bool{}
	record := func(ctx context.Context, _ fs.Entry, id object.ID, _ string) error {
		contents, err := r.VerifyObject(ctx, id)
		mu.Lock()
		defer mu.Unlock()
		for _, c := range contents {
			needed[digestOf(c.String())] = true
		}
		return err
	}
	ids, err := snapshot.ListSnapshotManifests(ctx, r, nil, nil)
	if err != nil {
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	walker, err := snapshotfs.NewTreeWalker(ctx, snapshotfs.TreeWalkerOptions{EntryCallback: record})
	if err != nil {
		return nil, err
	}
	defer walker.Close(ctx)
	for _, id := range ids {
		if err := walkSnapshot(ctx, r, walker, id); err != nil {
			return nil, fmt.Errorf("read backup %.12s: %w", id, err)
		}
	}
	return needed, nil
}

func walkSnapshot(ctx context.Context, r repo.Repository, walker *snapshotfs.TreeWalker, id manifest.ID) error {
	m, err := snapshot.LoadSnapshot(ctx, r, id)
	if err != nil {
		return err
	}
	root, err := snapshotfs.SnapshotRoot(r, m)
	if err != nil {
		return err
	}
	return walker.Process(ctx, root, "")
}

// cautiousWriter gives Kopia's maintenance the storage through which it deletes packs.
type cautiousWriter struct {
	repo.DirectRepositoryWriter
	storage cautiousStorage
}

// BlobStorage implements [repo.DirectRepositoryWriter].
func (w cautiousWriter) BlobStorage() blob.Storage { return w.storage }

// cautiousStorage deletes a blob only if a run has also tried that a day ago.
type cautiousStorage struct {
	blob.Storage
	found *findings
}

// DeleteBlob implements [blob.Storage].
func (s cautiousStorage) DeleteBlob(ctx context.Context, id blob.ID) error {
	if !s.found.confirm("unreferenced blob " + string(id)) {
		return nil
	}
	return s.Storage.DeleteBlob(ctx, id)
}
