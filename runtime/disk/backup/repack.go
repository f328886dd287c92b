package backup

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/maintenance"
	"github.com/kopia/kopia/repo/maintenancestats"
	"golang.org/x/sync/errgroup"
)

const (
	repackTime = 20 * time.Minute // the next run continues
	// Each batch of packs is committed, and the batches double, so that a nearly full repository also makes progress.
	firstBatch = 1
	maxBatch   = 64
)

// repack copies the live contents out of the packs that are more than half garbage. A later run deletes those packs.
func repack(ctx context.Context, w repo.DirectRepositoryWriter) error {
	// With this record, Kopia's next run skips its own search for packs to rewrite.
	return maintenance.ReportRun(ctx, w, maintenance.TaskRewriteContentsFull, nil, func() (maintenancestats.Kind, error) {
		packs, err := findSparsePacks(ctx, w)
		began := time.Now()
		for size := firstBatch; err == nil && len(packs) > 0 && time.Since(began) < repackTime; size = min(2*size, maxBatch) {
			n := min(size, len(packs))
			err = rewrite(ctx, w, packs[:n])
			packs = packs[n:]
		}
		return nil, err
	})
}

// findSparsePacks returns the live contents of each pack that is more than half garbage, in order of their size.
func findSparsePacks(ctx context.Context, w repo.DirectRepositoryWriter) (packs [][]content.ID, err error) {
	const padding = 8 << 10 // a pack is rounded up to 4 KiB, and ends with an index of its own
	const indexEntry = 64   // an upper bound for a content's entry in that index
	liveBytes := map[blob.ID]int64{}
	if err := w.ContentReader().IteratePacks(ctx, content.IteratePackOptions{}, func(p content.PackInfo) error {
		liveBytes[p.PackID] = p.TotalSize + int64(p.ContentCount)*indexEntry
		return nil
	}); err != nil {
		return nil, err
	}
	var sparse []blob.ID
	if err := w.BlobReader().ListBlobs(ctx, "", func(m blob.Metadata) error {
		live := liveBytes[m.BlobID]
		isSettled := w.Time().Sub(m.Timestamp) > maintenance.SafetyFull.RewriteMinAge
		if live > 0 && m.Length > 2*live+padding && isSettled {
			sparse = append(sparse, m.BlobID)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	slices.SortFunc(sparse, func(a, b blob.ID) int { return cmp.Compare(liveBytes[a], liveBytes[b]) })
	positions := map[blob.ID]int{}
	for i, id := range sparse {
		positions[id] = i
	}
	packs = make([][]content.ID, len(sparse))
	err = w.ContentReader().IterateContents(ctx, content.IterateOptions{}, func(c content.Info) error {
		if i, isSparse := positions[c.PackBlobID]; isSparse {
			packs[i] = append(packs[i], c.ContentID)
		}
		return nil
	})
	return packs, err
}

// rewrite copies contents into new packs, and commits them. Unlike [maintenance.RewriteContents], it stops at an error.
func rewrite(ctx context.Context, w repo.DirectRepositoryWriter, packs [][]content.ID) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentFiles)
	for _, ids := range packs {
		group.Go(func() error {
			for _, id := range ids {
				if err := w.ContentManager().RewriteContent(groupCtx, id); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return w.Flush(ctx)
}
