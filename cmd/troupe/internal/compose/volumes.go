package compose

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apitypes "k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// prepareClaims adapts the planned PVCs to the existing ones, and plans their fills. Only a new PVC gets its directory's files.
func (u *up) prepareClaims(ctx context.Context) error {
	if err := u.readDataOrigins(ctx); err != nil {
		return err
	}
	for _, claim := range ofKind(u.plan.Shared, kindPVC) {
		directory := u.directoryOf(claim)
		if live := u.existing[keyOf(claim)]; live != nil {
			u.keepRecords(claim, live)
			u.warnOfUnenforcedSize(claim, live)
			if err := keepSize(claim, live); err != nil {
				return err
			}
		} else if directory != "" {
			setAnnotation(claim, importAnnotation, importPending)
		}
		if awaitsImport(claim) && u.isAlreadyFilled(claim) {
			setAnnotation(claim, importAnnotation, importDone)
		}
		if directory != "" && awaitsImport(claim) {
			u.fills = append(u.fills, fill{claim: claim, source: directory})
		}
	}
	if err := u.planImportFlags(); err != nil {
		return err
	}
	return u.sizeNewVolumes(ctx)
}

// keepRecords copies the annotations of earlier runs to the planned PVC.
func (u *up) keepRecords(claim, live *object) {
	names := []string{importAnnotation, importedFromAnnotation}
	if u.isReadOnlyCopy(claim) { // once a service can write to the PVC, it is no longer a mere copy
		names = append(names, copyRecordAnnotation, comparedAnnotation)
	}
	if u.copyBinds == nil { // a run on another computer must not make later runs copy all bind mounts
		names = append(names, convert.ChosenAnnotation)
	}
	for _, name := range names {
		if value := live.GetAnnotations()[name]; value != "" {
			setAnnotation(claim, name, value)
		}
	}
}

// warnOfUnenforcedSize warns if applying claim does not limit the existing volume to the size that the file chooses.
func (u *up) warnOfUnenforcedSize(claim, live *object) {
	if hasDefaultSize(claim) {
		return
	}
	size := storageRequest(claim)
	transfer := func(verb string) string {
		return fmt.Sprintf("troupe -n %s volume %s %s %[3]s.tar", u.namespace, verb, claim.GetName())
	}
	switch {
	case storageRequest(live).Cmp(*size) > 0 && isPending(live):
		u.warn(`%s cannot shrink, but has no data yet: to re-create it with %s, run "troupe -n %s delete pvc %s", and repeat this "up"`,
			keyOf(claim), size, u.namespace, claim.GetName())
	case storageRequest(live).Cmp(*size) > 0:
		u.warn(`%s cannot shrink, so x-troupe.size is not enforced: to re-create it with %s of reserved space, run "%s", `+
			`then "%s && troupe -n %s delete pvc %s && %s --size %s", then repeat this "up", which first asks you to label the PVC`,
			keyOf(claim), size, u.downCommand(), transfer("export"), u.namespace, claim.GetName(), transfer("import"), size)
	case hasDefaultSize(live):
		u.warn(`%s had no size, so x-troupe.size may not be enforced: to enforce it, run "%s", then "%s && %s --replace", then repeat this "up"`,
			keyOf(claim), u.downCommand(), transfer("export"), transfer("import"))
	default:
		return
	}
	u.unenforced = append(u.unenforced, claim)
}

func hasDefaultSize(claim *object) bool {
	return claim.GetAnnotations()[persistent.DefaultSizeAnnotation] != ""
}

// directoryOf returns the directory that provides a PVC's first content, or "".
func (u *up) directoryOf(claim *object) string {
	for _, i := range u.plan.Imports {
		if i.PVC == claim.GetName() {
			return i.Directory
		}
	}
	return ""
}

func awaitsImport(claim *object) bool {
	return claim.GetAnnotations()[importAnnotation] == importPending
}

// checkImports fails if a PVC would not get the current files of its source.
func (u *up) checkImports(ctx context.Context) error {
	var errs []error
	for _, claim := range ofKind(u.plan.Shared, kindPVC) {
		switch {
		case claim.GetAnnotations()[importAnnotation] == importOutdated:
			errs = append(errs, fmt.Errorf("%s has a copy from before --copy-binds=false: delete it to copy the directory again, or remove its annotation %s to use it", keyOf(claim), importAnnotation))
		case awaitsImport(claim) && u.directoryOf(claim) == "":
			errs = append(errs, fmt.Errorf("the import into %s is unfinished, and its directory is missing: restore the directory, or delete the PVC", keyOf(claim)))
		}
	}
	for _, f := range u.fills { // one at a time, because the server limits a user's concurrent exports
		errs = append(errs, u.checkFirstCopy(ctx, f))
	}
	errs = append(errs, concurrently(u.fills, func(f fill) error { return u.checkFill(ctx, f) }))
	return errors.Join(errs...)
}

// provideVolumes creates and fills the PVCs.
func (u *up) provideVolumes(ctx context.Context, claims []*object) error {
	if err := u.releaseExternal(ctx); err != nil {
		return err
	}
	for _, claim := range u.outdated {
		if err := u.patch(ctx, claim, fmt.Sprintf(`{"metadata": {"annotations": {%q: %q}}}`, importAnnotation, importOutdated)); err != nil {
			return err
		}
	}
	if err := u.removeEarlyUsers(ctx); err != nil {
		return err
	}
	if err := u.applyAll(ctx, claims); err != nil {
		return err
	}
	if err := u.endFailovers(ctx, claims); err != nil {
		return err
	}
	for _, claim := range claims {
		isFilled := slices.ContainsFunc(u.fills, func(f fill) bool { return f.claim == claim })
		switch directory := u.directoryOf(claim); {
		case directory == "", isFilled, u.isReadOnlyCopy(claim): // see planRecopies
		case claim.GetAnnotations()[importAnnotation] == "":
			u.report(`%s keeps its data; %s is not copied into an existing PVC: if it is empty, use "troupe volume import"`, keyOf(claim), directory)
		default:
			u.report("%s keeps its data; %s is not copied again", keyOf(claim), directory)
		}
	}
	return u.fillVolumes(ctx)
}

// warnOfRenamedVolumes warns if a named volume is new while the PVC of another one has left the file.
func (u *up) warnOfRenamedVolumes() {
	isInFile := func(claim *object) bool {
		return slices.ContainsFunc(slices.Collect(maps.Keys(u.file.Volumes)), func(name string) bool {
			return convert.HasAlias(claim, name) || convert.HasAlias(claim, u.file.Volumes[name].Name)
		})
	}
	planned := indexByKey(u.plan.Objects())
	newestFirst := func(a, b *object) int { return b.GetCreationTimestamp().Compare(a.GetCreationTimestamp().Time) }
	var unused []string
	for _, claim := range slices.SortedStableFunc(slices.Values(ofKind(u.owned, kindPVC)), newestFirst) {
		isMounted := slices.ContainsFunc(u.owned, func(o *object) bool {
			return planned[keyOf(o)] == nil && slices.Contains(claimsOf(templateOf(o).Spec), claim.GetName())
		})
		isDeclared := planned[keyOf(claim)] != nil || isInFile(claim) || isExternal(u.file, claim.GetName())
		isBindCopy := u.copiedDirectory(claim) != ""
		if !isDeclared && !isMounted && !isBindCopy {
			unused = append(unused, claim.GetName())
		}
	}
	for _, claim := range ofKind(u.plan.Shared, kindPVC) {
		if len(unused) > 0 && u.existing[keyOf(claim)] == nil && isInFile(claim) {
			u.warn(`%s is new, and no service uses the data in PVC %s: if you have renamed that volume, set its "name" to %s_%s`,
				keyOf(claim), strings.Join(unused, " or "), u.projectName, unused[0])
		}
	}
}

// releaseExternal removes the project's label from its objects that the file now declares as external. They
// then survive even a "down --volumes" without the file.
func (u *up) releaseExternal(ctx context.Context) error {
	planned := indexByKey(u.plan.Objects())
	for _, r := range u.plan.External {
		if o := u.existing[key{r.Kind, r.Name}]; u.owns(o) && planned[keyOf(o)] == nil {
			if err := u.patch(ctx, o, fmt.Sprintf(`{"metadata": {"labels": {%q: null}}}`, convert.ManagedByLabel)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *target) patch(ctx context.Context, o *object, mergePatch string) error {
	_, err := t.objects(o.GetKind()).Patch(ctx, o.GetName(), apitypes.MergePatchType, []byte(mergePatch), metav1.PatchOptions{})
	return err
}
