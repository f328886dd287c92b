package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/maintenance"
)

// Kopia groups its index blobs into epochs. It compacts each old epoch into one blob, and every eight of those into a
// range checkpoint. It never deletes the eight, although it lists them whenever it opens the repository. It also
// keeps the daily watermarks of a repository that gets no backups.

// indexState is what the maintenance needs to know of the index.
type indexState struct {
	writeEpoch int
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
	state := indexState{writeEpoch: current.WriteEpoch, watermark: current.DeletionWatermark}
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

// errIndexMissing is the reason to leave a repository alone whose packs would look like garbage.
var errIndexMissing = errors.New("nothing was deleted, because the index is incomplete")

const indexAdvice = "finish copying the repository, put its files x* back, or back up to a new location"

// checkIndex fails if an index blob is missing. Otherwise it returns those that the repository needs.
func checkIndex(ctx context.Context, r blob.Reader) (inventory, error) {
	needed, err := readInventory(ctx, r)
	if err != nil {
		return nil, err
	}
	present, err := blob.ListAllBlobs(ctx, r, indexPrefix)
	if err != nil {
		return nil, err
	}
	ids := blob.IDsFromMetadata(present)
	needed.add(ids...)
	if missing := needed.without(ids); len(missing) > 0 {
		return nil, fmt.Errorf("%w (%s is missing): %s", errIndexMissing, missing[0], indexAdvice)
	}
	return needed, nil
}

// checkUnowned fails if a repository lacks an owner only because Kopia keeps the owner in the index.
func checkUnowned(ctx context.Context, r blob.Reader, schedule *maintenance.Schedule, index inventory) error {
	if len(schedule.Runs) > 0 {
		return fmt.Errorf("%w (the owner of the maintenance is missing): %s", errIndexMissing, indexAdvice)
	}
	if len(index) > 0 {
		return nil
	}
	return r.ListBlobs(ctx, "", func(m blob.Metadata) error {
		if isPack(m.BlobID) {
			return fmt.Errorf("%w (there is data, but no index): %s", errIndexMissing, indexAdvice)
		}
		return nil
	})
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
