package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
)

// Kopia groups its index blobs into epochs. It compacts each old epoch into one blob, and every eight of those into a
// range checkpoint. It never deletes the eight, although it lists them whenever it opens the repository. It also
// keeps the daily watermarks of a repository that gets no backups.

// indexState is what the maintenance needs to know of the index.
type indexState struct {
	watermark  time.Time
	superseded []blob.ID // no client has had a use for these for a day
}

func readIndexState(ctx context.Context, w repo.DirectRepositoryWriter) (indexState, error) {
	epochs, hasEpochs, err := w.ContentManager().EpochManager(ctx)
	if err != nil {
		return indexState{}, err
	}
	if !hasEpochs {
		return indexState{}, errors.New(`the repository has an index format from before Kopia 0.9: run "kopia repository upgrade"`)
	}
	current, err := epochs.Current(ctx)
	if err != nil {
		return indexState{}, err
	}
	state := indexState{watermark: current.DeletionWatermark}
	for _, checkpoint := range current.LongestRangeCheckpointSets {
		if w.Time().Sub(blob.MaxTimestamp(checkpoint.Blobs)) < day {
			continue
		}
		// The last epoch stays until the next checkpoint. Kopia needs its blob to delete those that it was compacted from.
		for epoch := checkpoint.MinEpoch - 1; epoch < checkpoint.MaxEpoch; epoch++ {
			state.superseded = append(state.superseded, blob.IDsFromMetadata(current.SingleEpochCompactionSets[epoch])...)
		}
	}
	for _, b := range current.DeletionWatermarkBlobs {
		var seconds int64
		if _, err := fmt.Sscanf(string(b.BlobID), "xw%d", &seconds); err == nil && state.watermark.Sub(time.Unix(seconds, 0)) > 2*day {
			state.superseded = append(state.superseded, b.BlobID)
		}
	}
	return state, nil
}

// checkWatermark fails if the clock is behind the deletion watermark. A new deletion would then take effect without
// delay, and an old one would hide a content that is stored again.
func checkWatermark(ctx context.Context, w repo.DirectRepositoryWriter) error {
	index, err := readIndexState(ctx, w)
	if err == nil && index.watermark.After(w.Time()) {
		date := index.watermark.UTC().Format(time.DateOnly)
		return fmt.Errorf("the repository has been maintained with the date %s: correct this node's clock, or if that date was wrong, back up to a new location", date)
	}
	return err
}

func deleteSupersededIndexes(ctx context.Context, w repo.DirectRepositoryWriter) error {
	index, err := readIndexState(ctx, w)
	if err != nil {
		return err
	}
	return blob.DeleteMultiple(ctx, w.BlobStorage(), index.superseded, concurrentFiles)
}
