package backup

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/maintenance"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/messages"
)

// Maintenance is the only code that deletes indexed data. That takes five daily runs:
//
//  1. finds a content that no snapshot needs;
//  2. finds it again, and marks it as deleted;
//  3. would take back the mark, if a backup had meanwhile reused the content;
//  4. moves Kopia's "deletion watermark" past the mark, and finds the pack unreferenced;
//  5. finds that again, and deletes the pack.
//
// These delays protect the clients that use the repository meanwhile, and the backups that one listing omits. They rest
// on the clock.

const (
	day = 24 * time.Hour
	// clusterHostPrefix and a cluster's ID form the host name under which it owns a repository's maintenance. Backups
	// use another name, under which earlier releases would run the maintenance on every node of every cluster.
	clusterHostPrefix = "cluster-"
	// takeoverAfter is how long another cluster can leave a repository unmaintained before it loses it.
	takeoverAfter = 21 * day
	// A repository whose schedule lapsed over suspiciousGap ago was not in use, or the clock is ahead. The maintenance
	// then waits for gapDelay, because a watermark in the future cannot be taken back.
	suspiciousGap = 30 * day
	gapDelay      = 7 * day
)

// maintain runs the maintenance if it is this cluster's turn, and measures the repository.
func maintain(ctx context.Context, r repo.DirectRepository) (*messages.RepositoryMaintained, error) {
	result := &messages.RepositoryMaintained{}
	err := repo.DirectWriteSession(ctx, r, repo.WriteSessionOptions{Purpose: "maintenance"}, func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		index, err := checkIndex(ctx, w.BlobReader())
		if err != nil {
			return err
		}
		schedule, err := maintenance.GetSchedule(ctx, w)
		if err != nil {
			return err
		}
		if result.Skipped, err = takeTurn(ctx, w, schedule, index); err != nil {
			return err
		}
		if result.Skipped == "" {
			return reclaim(ctx, w, index)
		}
		if last := lastRun(schedule, w.Time()); !last.IsZero() {
			result.LastRun = timestamppb.New(last)
		}
		return nil
	})
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		result.Error = describe(err)
	}
	return result, r.BlobReader().ListBlobs(ctx, "", func(m blob.Metadata) error {
		result.Bytes += m.Length
		return nil
	})
}

// takeTurn makes this cluster the owner of the maintenance, or returns why it must not run now.
func takeTurn(ctx context.Context, w repo.DirectRepositoryWriter, schedule *maintenance.Schedule, index inventory) (skipped string, err error) {
	params, err := maintenance.GetParams(ctx, w)
	if err != nil {
		return "", err
	}
	self := w.ClientOptions().UsernameAtHost()
	switch {
	case params.Owner == self:
	case params.Owner == "":
		if err := checkUnowned(ctx, w.BlobReader(), schedule, index); err != nil {
			return "", err
		}
	case !strings.HasPrefix(params.Owner, snapshotOwner+"@"+clusterHostPrefix):
		return fmt.Sprintf(`the Kopia user %s owns it: run it there, or hand it over with "kopia maintenance set --owner=%s"`, params.Owner, self), nil
	case isOwnerActive(schedule, w.Time()):
		return "another cluster owns it, until that has not run it for three weeks", nil
	}
	if err := checkPreconditions(ctx, w); err != nil {
		return "", err
	}
	resumes := reschedule(schedule, w.Time())
	if err := maintenance.SetSchedule(ctx, w, schedule); err != nil {
		return "", err
	}
	if !resumes.IsZero() {
		return fmt.Sprintf("it has not run for over a month, so it waits until %s in case the clock is wrong", resumes.UTC().Format(time.DateOnly)), nil
	}
	if params.Owner == self {
		return "", nil
	}
	params.Owner = self
	if err := maintenance.SetParams(ctx, w, params); err != nil {
		return "", err
	}
	return "", errors.Join(w.Flush(ctx), w.Refresh(ctx)) // Kopia checks the owner again, in case another cluster did the same
}

// checkPreconditions fails if a run would be unsafe, or would only add data.
func checkPreconditions(ctx context.Context, w repo.DirectRepositoryWriter) error {
	if err := checkWatermark(ctx, w); err != nil {
		return err
	}
	if err := w.BlobStorage().DeleteBlob(ctx, "_probe"); err != nil { // a bucket's policy also applies to missing objects
		return fmt.Errorf("allow its credentials to delete objects: %w", err)
	}
	return nil
}

// reclaim deletes what no backup needs.
func reclaim(ctx context.Context, w repo.DirectRepositoryWriter, index inventory) error {
	// The next run relies on this listing.
	if err := updateInventory(ctx, w.BlobStorage(), func(stored inventory) { stored.add(index.names()...) }); err != nil {
		return err
	}
	if err := collectGarbage(ctx, w); err != nil {
		return err
	}
	if err := repack(ctx, w); err != nil {
		return fmt.Errorf("repack partly used files: %w", err)
	}
	return nil
}
