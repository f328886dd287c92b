package compose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/sdk"
)

// A directory's first copy counts as done when "up" or the server has recorded its end. Files in the PVC prove
// nothing, because a pod can have written them to the empty volume.

// readDataOrigins sets [up.dataOrigins], if the plan has an existing copy of a directory.
func (u *up) readDataOrigins(ctx context.Context) error {
	isExistingCopy := func(claim *object) bool { return u.copiedDirectory(claim) != "" && u.existing[keyOf(claim)] != nil }
	copies := filter(ofKind(u.plan.Shared, kindPVC), isExistingCopy)
	if len(copies) == 0 {
		return nil
	}
	volumes, err := u.client.Volumes(ctx, u.namespace)
	if err != nil {
		return fmt.Errorf("list the volumes of namespace %s: %w", u.namespace, err)
	}
	u.dataOrigins = map[string]persistent.Origin{}
	for _, claim := range copies {
		bound := boundVolume(u.existing[keyOf(claim)])
		for _, v := range volumes {
			if v.Name == bound {
				u.dataOrigins[claim.GetName()] = persistent.Origin{Verb: persistent.Verb(v.Origin), Disk: v.OriginId}
			}
		}
	}
	return nil
}

// isAlreadyFilled reports whether a PVC that awaits its first copy can do without it, because an interrupted run has
// finished the copy, or the user has imported or restored the data. Two kinds of copy are repeated regardless: the
// services may have returned to a chosen mount's directory, and a read-only directory needs its [copyRecord].
func (u *up) isAlreadyFilled(claim *object) bool {
	return u.dataOrigins[claim.GetName()].Verb.Replaces() && !isChosen(claim) && !u.isReadOnlyCopy(claim)
}

// checkFirstCopy fails if a first copy would replace files that may be the app's current data. Only the user knows
// whether they are, or whether a pod wrote them to an empty volume.
func (u *up) checkFirstCopy(ctx context.Context, f fill) error {
	isNamed := slices.ContainsFunc(slices.Collect(maps.Keys(u.imports)), func(name string) bool { return u.namedVolume(name) == f.claim })
	mayReplace := isNamed || f.isRequested() || u.isReadOnlyCopy(f.claim)
	if mayReplace || u.existing[keyOf(f.claim)] == nil {
		return nil
	}
	if hasFiles, err := u.hasFiles(ctx, f.claim); err != nil {
		return fmt.Errorf("check whether %s has files that a copy of %s would replace: %w", keyOf(f.claim), f.source, err)
	} else if !hasFiles {
		return nil
	}
	return fmt.Errorf(`%s has files, but no finished copy of %s is recorded: to replace them, run "troupe compose up --import %s"; `+
		`to keep them instead, run "troupe -n %s annotate --overwrite %[1]s %[5]s=%[6]s"`,
		keyOf(f.claim), f.source, advice.Quote(f.claim.GetName()+"="+f.source), u.namespace, importAnnotation, importDone)
}

// noDataYet is in the server's refusal to export a PVC without a disk, as after a failed import. That refusal has no
// code of its own.
const noDataYet = "it has no data yet"

func (t *target) hasFiles(ctx context.Context, claim *object) (bool, error) {
	export, err := t.client.ExportVolume(sdk.WithWarnings(ctx, func(string) {}), t.namespace, claim.GetName())
	if err != nil && strings.Contains(err.Error(), noDataYet) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer export.Close()
	archive := volumetar.NewReader(export, &volumetar.Warnings{})
	for {
		switch entry, err := archive.Next(); {
		case errors.Is(err, io.EOF):
			return false, nil
		case err != nil:
			return false, err
		case entry.Path != ".":
			return true, nil
		}
	}
}

// mountsUnfilled reports whether a workload would use the PVC of a fill before that PVC has its first data.
func (u *up) mountsUnfilled(f fill, workload *object) bool {
	isFirst := f.isBindMount() || u.existing[keyOf(f.claim)] == nil
	return isFirst && slices.Contains(claimsOf(templateOf(workload).Spec), f.claim.GetName())
}

// removeEarlyUsers deletes the workloads that would start on an empty PVC, as after its predecessor was deleted.
// [up.startServices] re-creates them.
func (u *up) removeEarlyUsers(ctx context.Context) error {
	early := filter(u.owned, func(o *object) bool {
		return slices.ContainsFunc(u.fills, func(f fill) bool { return u.mountsUnfilled(f, o) })
	})
	if err := u.removeAll(ctx, early, nil); err != nil {
		return err
	}
	u.owned = filter(u.owned, func(o *object) bool { return !slices.Contains(early, o) })
	for _, o := range early {
		delete(u.existing, keyOf(o))
	}
	return nil
}
