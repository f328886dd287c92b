// Package backup backs up and restores volumes using Kopia repositories
// (https://kopia.io). Kopia deduplicates, compresses and encrypts the data, and its CLI
// can restore a backup without Troupe.
//
// Each snapshot contains the directory "data" and the file "listing". Troupe restores
// from the listing, which records what Kopia does not: hard links, extended attributes,
// special files and names that are not valid UTF-8.
package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/snapshot"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// Serve executes the [order.Order] that it reads from in, and writes reports to out.
func Serve(ctx context.Context, in io.Reader, out io.Writer) error {
	decoder, encoder := json.NewDecoder(in), json.NewEncoder(out)
	var o order.Order
	if err := decoder.Decode(&o); err != nil {
		return fmt.Errorf("read the request: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var sending sync.Mutex
	send := func(report order.Report) error {
		sending.Lock()
		defer sending.Unlock()
		return encoder.Encode(report)
	}
	if o.ReportProgress {
		ctx = withMeter(ctx, func(p order.Position) {
			_ = send(order.Report{Progress: true, Position: p}) // sending the result fails too
		})
	}
	// After the order, the agent sends true to confirm each pause or resume request. Anything else, including EOF,
	// cancels the operation.
	confirmations := make(chan struct{}, 1)
	go func() {
		defer cancel()
		for confirmed := false; decoder.Decode(&confirmed) == nil && confirmed; {
			confirmations <- struct{}{}
		}
	}()
	report, err := executeWithinLimits(ctx, o, func(request order.Report) error {
		if err := send(request); err != nil {
			return err
		}
		select {
		case <-confirmations:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	if err != nil {
		report = order.Report{Error: describe(err), WrongKey: errors.Is(err, order.ErrWrongKey)}
	}
	return send(report)
}

// execute performs o. askAgent sends a request to pause or resume the pods, and waits for its confirmation.
func execute(ctx context.Context, o order.Order, askAgent func(order.Report) error) (report order.Report, err error) {
	if o.Verb == order.Verify {
		return verify(ctx, o)
	}
	if o.Verb == order.Convert {
		return convert(ctx, o)
	}
	ctx, uploads := withUploads(ctx)
	defer uploads.discard(ctx)
	r, err := openRepository(ctx, o)
	if errors.Is(err, repo.ErrRepositoryNotInitialized) && o.Verb == order.Maintain {
		return order.Report{Maintained: &messages.RepositoryMaintained{}}, nil
	}
	if errors.Is(err, repo.ErrRepositoryNotInitialized) && o.Verb == order.List {
		return report, nil
	}
	if errors.Is(err, repo.ErrInvalidPassword) {
		return report, order.ErrWrongKey
	}
	if err != nil {
		return report, fmt.Errorf("open the repository: %w", err)
	}
	defer func() { _ = r.Close(ctx) }() // all is flushed by then
	if o.Verb == order.Maintain {
		report.Maintained, err = maintain(ctx, r.(repo.DirectRepository))
		return report, err
	}
	all, err := snapshots(ctx, r)
	switch {
	case err != nil:
		return report, fmt.Errorf("list the backups: %w", err)
	case o.Verb == order.BackUp:
		return backUp(ctx, r, o, all, askAgent)
	case o.Verb == order.Restore:
		return restore(ctx, r, o, all)
	}
	for _, m := range all {
		report.Backups = append(report.Backups, backupOf(m))
	}
	return report, nil
}

// The tags of a snapshot.
const (
	volumeTag    = "tag:volume"
	diskTag      = "tag:disk"
	sizeTag      = "tag:size"
	thinTag      = "tag:thin"
	unlimitedTag = "tag:unlimited"
	scheduledTag = "tag:scheduled"
	clusterTag   = "tag:cluster-backup"
	imagesTag    = "tag:images"
	sequenceTag  = "tag:sequence"
)

// sequence orders snapshots as they were written, whatever the clock showed. It is the start time
// in nanoseconds, unless that would sort m before its predecessor.
func sequence(m *snapshot.Manifest) int64 {
	if n, err := strconv.ParseInt(m.Tags[sequenceTag], 10, 64); err == nil {
		return n
	}
	return m.StartTime.ToTime().UnixNano()
}

// snapshots returns the snapshots that Troupe created, oldest first.
func snapshots(ctx context.Context, r repo.Repository) (all []*snapshot.Manifest, err error) {
	ids, err := snapshot.ListSnapshotManifests(ctx, r, nil, nil)
	for _, id := range ids {
		m, err := snapshot.LoadSnapshot(ctx, r, id)
		if err != nil {
			return nil, err
		}
		if m.Tags[diskTag] != "" {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b *snapshot.Manifest) int { return cmp.Compare(sequence(a), sequence(b)) })
	return all, err
}

func backupOf(m *snapshot.Manifest) order.Backup {
	size, _ := strconv.ParseInt(m.Tags[sizeTag], 10, 64) // 0 if unknown
	return order.Backup{
		ID: fmt.Sprintf("%.12s", m.ID), Volume: m.Tags[volumeTag], Disk: m.Tags[diskTag], Images: m.Tags[imagesTag], Moment: m.StartTime.ToTime(),
		Bytes: m.Stats.TotalFileSize, Size: size, Scheduled: m.Tags[scheduledTag] == "true",
		Thin: m.Tags[thinTag] == "true", Unlimited: m.Tags[unlimitedTag] == "true",
	}
}
