package compose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/localfiles"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/sdk"
)

// A directory that all services mount read-only has no data of the app, so "up" copies it again when it has changed,
// or when the PVC has gone back to an earlier copy.
// It first compares the PVC's files with those of the last copy, because the PVC may have been filled otherwise since.

// copyRecordAnnotation of such a PVC describes its last copy, as STAMP/DIGEST.
const copyRecordAnnotation = persistent.CopyRecordAnnotation

// comparedAnnotation of such a PVC is the Disk of the [persistent.Origin] after which it was found to be up to date.
const comparedAnnotation = "compose.troupe.sh/compared"

type copyRecord struct {
	stamp  string // of the source's listing, which saves reading unchanged files
	digest string // of the files' content, which is the same on any host
}

func storedRecord(claim *object) (r copyRecord) {
	r.stamp, r.digest, _ = strings.Cut(claim.GetAnnotations()[copyRecordAnnotation], "/")
	return r
}

func (r copyRecord) store(claim *object) {
	if r == (copyRecord{}) {
		removeAnnotation(claim, copyRecordAnnotation)
		return
	}
	setAnnotation(claim, copyRecordAnnotation, r.stamp+"/"+r.digest)
}

// recordOf describes a directory. It returns last if the directory's listing has not changed since.
func recordOf(ctx context.Context, directory string, last copyRecord) (copyRecord, error) {
	files, err := localfiles.Scan(ctx, directory, &volumetar.Warnings{})
	if err != nil {
		return copyRecord{}, err
	}
	if files.Stamp() == last.stamp {
		return last, nil
	}
	archive, out := io.Pipe()
	defer archive.Close()
	go func() { out.CloseWithError(files.Write(out)) }()
	digest, err := localfiles.Digest(ctx, archive)
	return copyRecord{files.Stamp(), digest}, err
}

func (u *up) isReadOnlyCopy(claim *object) bool {
	return slices.Contains(u.plan.ReadOnlyCopies, claim.GetName())
}

func (u *up) isOwnReadOnlySource(f fill) bool {
	return u.isReadOnlyCopy(f.claim) && f.source == u.directoryOf(f.claim)
}

// planRecopies adds a fill for each read-only directory that has changed, or prints why it is not copied.
func (u *up) planRecopies(ctx context.Context) {
	for _, claim := range filter(ofKind(u.plan.Shared, kindPVC), u.isReadOnlyCopy) {
		isFilled := slices.ContainsFunc(u.fills, func(f fill) bool { return f.claim == claim })
		if isFilled || u.existing[keyOf(claim)] == nil {
			continue
		}
		f := fill{claim: claim, source: u.directoryOf(claim), replaces: true}
		directory := u.copiedDirectory(claim)
		switch changed, err := u.needsRecopy(ctx, f); {
		case err != nil:
			u.report(`%s keeps its data; %s is not copied again, because %v: to replace the data, run "troupe compose up --import %s"`,
				keyOf(claim), directory, err, advice.Quote(claim.GetName()+"="+directory))
		case changed:
			u.fills = append(u.fills, f)
		default:
			u.report("%s keeps its data; %s is not copied again", keyOf(claim), directory)
		}
	}
}

// needsRecopy reports whether a PVC lacks the current files of its directory. The error is the reason to keep its data.
func (u *up) needsRecopy(ctx context.Context, f fill) (bool, error) {
	last, rolledBack := storedRecord(f.claim), u.mayBeRolledBack(f.claim)
	switch {
	case f.source == "":
		return false, errors.New("it is missing")
	case last.digest == "" && !rolledBack:
		return false, errors.New("its last copy was not recorded")
	}
	defer output.Await(u.ErrOut, "the comparison of %s with its copy", f.source)()
	current, err := recordOf(ctx, f.source, last)
	if err != nil || current.digest == last.digest && !rolledBack {
		return false, err
	}
	if files, err := localfiles.Scan(ctx, f.source, &volumetar.Warnings{}); err == nil && files.IsEmpty() {
		return false, errors.New("it is empty")
	}
	switch stored, err := u.digestOf(ctx, f.claim); {
	case err != nil:
		return false, fmt.Errorf("the PVC cannot be read (%w)", err)
	case rolledBack && stored == current.digest:
		current.store(f.claim)
		setAnnotation(f.claim, comparedAnnotation, u.dataOrigins[f.claim.GetName()].Disk)
		return false, nil
	case rolledBack: // its files are those of an earlier copy
	case stored != last.digest && stored != current.digest: // the latter after an interruption
		return false, errors.New("the PVC has other files than its last copy")
	}
	err = u.checkFill(ctx, f)
	return err == nil, err
}

// mayBeRolledBack reports whether a restore, failover or adoption may have taken a PVC back to an earlier copy of its
// directory since "up" last compared the two. A PVC that has had other data than such copies does not count.
func (u *up) mayBeRolledBack(claim *object) bool {
	annotations, origin := claim.GetAnnotations(), u.dataOrigins[claim.GetName()]
	if origin.Verb == "" || origin.Verb == persistent.Import || origin.Disk == annotations[comparedAnnotation] {
		return false
	}
	// A restore creates a PVC without records. Once "up" has taken that over, the app may have written to it.
	isNewToProject := u.existing[keyOf(claim)].GetAnnotations()[originAnnotation] == ""
	createdByRestore := isNewToProject && origin.Verb == persistent.Restore
	return annotations[copyRecordAnnotation] != "" || createdByRestore
}

// resumeAfterRecopy starts the previous version of a skipped service if only a read-only directory's copy has stopped it.
func (u *up) resumeAfterRecopy(ctx context.Context, s convert.Service) {
	before := u.stoppedForFills[key{kindDeployment, s.Workload.GetName()}]
	if before == nil || len(u.volumeCopies[before.GetName()]) > 0 {
		return
	}
	stoppedFor := filter(u.fills, func(f fill) bool { return f.isRequested() && u.conflicts(f, templateOf(before).Spec) })
	if slices.ContainsFunc(stoppedFor, func(f fill) bool { return !f.replaces || !u.isOwnReadOnlySource(f) }) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout) // also after an interrupt
	defer cancel()
	u.report("%s: starting its previous version with the new copy", s.Name)
	if err := u.apply(ctx, manifestOf(before)); err != nil {
		u.warn("service %q stays stopped: %v", s.Name, err)
	}
}

func (t *target) digestOf(ctx context.Context, claim *object) (string, error) {
	export, err := t.client.ExportVolume(sdk.WithWarnings(ctx, func(string) {}), t.namespace, claim.GetName())
	if err != nil {
		return "", err
	}
	defer export.Close()
	return localfiles.Digest(ctx, export)
}
