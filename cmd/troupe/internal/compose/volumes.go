package compose

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	apitypes "k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/localfiles"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/volume"
	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/sdk"
)

// prepareClaims adapts the planned PVCs to the existing ones. Only a new PVC gets an import, and none shrinks.
func (u *up) prepareClaims() error {
	for _, claim := range ofKind(u.plan.Shared, kindPVC) {
		live := u.existing[keyOf(claim)]
		if live == nil {
			if u.directoryOf(claim) != "" {
				setAnnotation(claim, importAnnotation, importPending)
			}
			continue
		}
		if state := live.GetAnnotations()[importAnnotation]; state != "" {
			setAnnotation(claim, importAnnotation, state)
		}
		u.warnOfUnenforcedSize(claim, live)
		if size := storageRequest(live); size.Cmp(*storageRequest(claim)) > 0 {
			if err := unstructured.SetNestedField(claim.Object, size.String(), "spec", "resources", "requests", "storage"); err != nil {
				return err
			}
		}
	}
	return nil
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
	case storageRequest(live).Cmp(*size) > 0:
		u.warn(`%s cannot shrink, so x-troupe.size is not enforced: to re-create it with %s of reserved space, run "%s", `+
			`then "%s && troupe -n %s delete pvc %s && %s --size %s", then repeat this "up", which first asks you to label the PVC`,
			keyOf(claim), size, u.downCommand(), transfer("export"), u.namespace, claim.GetName(), transfer("import"), size)
	case hasDefaultSize(live):
		u.warn(`%s had no size, so x-troupe.size may not be enforced: to enforce it, run "%s", then "%s && %s --replace", then repeat this "up"`,
			keyOf(claim), u.downCommand(), transfer("export"), transfer("import"))
	}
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

// checkImports fails if a PVC would not get the current files of its directory.
func (u *up) checkImports(ctx context.Context) error {
	return concurrently(ofKind(u.plan.Shared, kindPVC), func(claim *object) error {
		directory := u.directoryOf(claim)
		switch {
		case claim.GetAnnotations()[importAnnotation] == importOutdated:
			return fmt.Errorf("%s has a copy from before --copy-binds=false: delete it to copy the directory again, or remove its annotation %s to use it", keyOf(claim), importAnnotation)
		case !awaitsImport(claim):
			return nil
		case directory == "":
			return fmt.Errorf("the import into %s is unfinished, and its directory is missing: restore the directory, or delete the PVC", keyOf(claim))
		}
		for _, o := range u.owned {
			if u.node != "" && pinnedNode(o) == u.node && mountsDirectory(o, directory) {
				return fmt.Errorf(`%s uses %s, so a copy could miss its writes: run "%s" first`, keyOf(o), directory, u.downCommand())
			}
		}
		_, err := localfiles.Scan(ctx, directory, &volumetar.Warnings{})
		return err
	})
}

// mountsDirectory reports whether a workload has a host path in directory.
func mountsDirectory(workload *object, directory string) bool {
	return slices.ContainsFunc(templateOf(workload).Spec.Volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil && strings.HasPrefix(v.HostPath.Path+"/", directory+"/")
	})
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
	if err := u.applyAll(ctx, claims); err != nil {
		return err
	}
	for _, claim := range claims {
		switch directory := u.directoryOf(claim); {
		case awaitsImport(claim):
			if err := u.importDirectory(ctx, claim, directory); err != nil {
				return fmt.Errorf("import %s: %w\nrun the command again to repeat the import; x-troupe.size sets the PVC's size", directory, err)
			}
		case directory != "" && claim.GetAnnotations()[importAnnotation] == "":
			u.report(`%s keeps its data; %s is not copied into an existing PVC: if it is empty, use "troupe volume import"`, keyOf(claim), directory)
		case directory != "":
			u.report("%s keeps its data; %s is not copied again", keyOf(claim), directory)
		}
	}
	return nil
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

// importDirectory fills a PVC that has no files, and records that. The server also refuses to import over files.
func (u *up) importDirectory(ctx context.Context, claim *object, directory string) error {
	name := claim.GetName()
	o := sdk.ImportOptions{Node: u.nodeOfSiblings(ctx, name)}
	filled := false
	if resumed := u.existing[keyOf(claim)] != nil; resumed {
		// The interrupted import may have succeeded, or may still hold the volume.
		if err := poll(ctx, 2*persistent.UploadTimeout, func(ctx context.Context) (bool, error) {
			if filled = u.hasFiles(ctx, name); filled {
				return true, nil
			}
			_, err := u.client.ImportVolume(ctx, u.namespace, name, nil, sdk.ImportOptions{Node: o.Node, DryRun: true})
			return err == nil, err
		}); err != nil {
			return err
		}
	}
	if !filled {
		u.report("copying %s into %s", directory, keyOf(claim))
		if err := volume.Import(ctx, u.client, u.IOStreams, apitypes.NamespacedName{Namespace: u.namespace, Name: name}, directory, o); err != nil {
			return err
		}
	}
	setAnnotation(claim, importAnnotation, importDone)
	return u.apply(ctx, claim)
}

// hasFiles reports whether a PVC is known to have files.
func (t *target) hasFiles(ctx context.Context, claim string) bool {
	export, err := t.client.ExportVolume(sdk.WithWarnings(ctx, func(string) {}), t.namespace, claim)
	if err != nil {
		return false
	}
	defer export.Close()
	archive := volumetar.NewReader(export, &volumetar.Warnings{})
	for {
		if entry, err := archive.Next(); err != nil || entry.Path != "." {
			return err == nil
		}
	}
}

// nodeOfSiblings returns the node of the volumes that a service mounts together with claim. The server cannot
// find it, because the workload is applied after the import. "" leaves the choice to the server.
func (u *up) nodeOfSiblings(ctx context.Context, claim string) string {
	volumes, _ := u.client.Volumes(ctx, u.namespace)
	for _, s := range u.plan.Services {
		mounted := claimsOf(templateOf(s.Workload).Spec)
		for _, v := range volumes {
			isSibling := slices.Contains(mounted, claim) && slices.Contains(mounted, path.Base(v.Claim))
			if isSibling && v.Phase != string(corev1.VolumeReleased) {
				return v.Node
			}
		}
	}
	return ""
}
