package compose

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apitypes "k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/volume"
	"github.com/troupe-sh/troupe/sdk"
)

// importedFromAnnotation of a PVC is the source of its last --import, which a repeated command must not copy over newer data.
const importedFromAnnotation = "compose.troupe.sh/imported-from"

// fill is a copy of local files into a PVC.
type fill struct {
	claim  *object // in the plan
	source string  // an absolute path
	// replaces is set for --import, and for the new copy of a changed directory. Otherwise this is a bind mount's first copy.
	replaces bool
}

func (f fill) isBindMount() bool { return !f.replaces }

// isImported reports whether the copy of an --import has been made.
func (f fill) isImported() bool { return f.claim.GetAnnotations()[importedFromAnnotation] == f.source }

func (f fill) failure(err error) error {
	return fmt.Errorf("import %s: %w\nrun the command again to repeat the import; x-troupe.size sets the PVC's size", f.source, err)
}

// isRequested reports whether the user has named this PVC or mount. Only then may the copy stop the users of its source.
func (f fill) isRequested() bool { return f.replaces || isChosen(f.claim) }

// planImportFlags adds the fills of --import.
func (u *up) planImportFlags() error {
	for _, name := range slices.Sorted(maps.Keys(u.imports)) {
		claim := u.namedVolume(name)
		if claim == nil {
			return fmt.Errorf(`--import: the selected services have no volume %q of their own: use a key of the file's "volumes", or "troupe volume import" for an external volume`, name)
		}
		if u.imports[name] == "" {
			return fmt.Errorf("--import: specify a directory or a tar file after %s=", name)
		}
		source, err := filepath.Abs(u.imports[name])
		if err != nil {
			return err
		}
		if awaitsImport(claim) {
			if source != u.directoryOf(claim) {
				return fmt.Errorf(`--import: %s first needs the copy of its directory: run "up" without the flag, and then repeat the command`, keyOf(claim))
			}
			continue
		}
		f := fill{claim: claim, source: source, replaces: true}
		if f.isImported() {
			u.warn(`%s keeps its data, because %s was already imported: to import it again, first run "troupe -n %s annotate %[1]s %[4]s-"`,
				keyOf(claim), source, u.namespace, importedFromAnnotation)
			continue
		}
		u.fills = append(u.fills, f)
	}
	return nil
}

// namedVolume returns the planned PVC of a volume that has this name in the file or in Docker, or nil. The PVC of a
// copied directory has only its own name.
func (u *up) namedVolume(name string) (found *object) {
	for _, claim := range ofKind(u.plan.Shared, kindPVC) {
		switch {
		case claim.GetName() == convert.Name(name):
			return claim
		case convert.HasAlias(claim, name):
			found = claim
		}
	}
	return found
}

// conflicts reports whether a pod must not run during a fill, because it uses the source or the PVC.
func (u *up) conflicts(f fill, pod corev1.PodSpec) bool {
	if f.isBindMount() {
		return u.node != "" && mountsDirectory(pod, f.source)
	}
	return slices.Contains(claimsOf(pod), f.claim.GetName())
}

// mountsDirectory reports whether a pod has a host path in directory.
func mountsDirectory(pod corev1.PodSpec, directory string) bool {
	return slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil && strings.HasPrefix(v.HostPath.Path+"/", directory+"/")
	})
}

// stopsForFill reports whether [up.fillVolumes] deletes a live workload.
func (u *up) stopsForFill(live *object) bool {
	return slices.ContainsFunc(u.fills, func(f fill) bool { return f.isRequested() && u.conflicts(f, templateOf(live).Spec) })
}

// checkFill finds what it can before a service is stopped.
func (u *up) checkFill(ctx context.Context, f fill) error {
	users := filter(u.owned, func(o *object) bool { return u.conflicts(f, templateOf(o).Spec) })
	handled := indexByKey(slices.Concat(u.plan.Objects(), u.obsolete))
	for _, o := range users {
		if !f.isRequested() && pinnedNode(o) == u.node {
			return fmt.Errorf(`%s uses %s, so a copy could miss its writes: run "%s" first`, keyOf(o), f.source, u.downCommand())
		}
	}
	for _, o := range u.owned {
		mustStop := f.isRequested() && slices.Contains(users, o) || u.mountsUnfilled(f, o)
		if mustStop && handled[keyOf(o)] == nil {
			return fmt.Errorf(`%s must stop while %s is copied: include its service in "troupe compose up"`, keyOf(o), f.source)
		}
	}
	_, oneOffs, err := u.listPods(ctx, nil)
	if err != nil {
		return err
	}
	for _, pod := range oneOffs {
		if pod.Status.Phase == corev1.PodRunning && u.conflicts(f, pod.Spec) {
			return fmt.Errorf(`pod %s of "troupe compose run" must stop before %s is copied: wait for it, or delete it`, pod.Name, f.source)
		}
	}
	bytes, err := volume.CheckSource(ctx, f.source)
	switch inUse := len(users) > 0; {
	case inUse && f.isBindMount() && errors.Is(err, fs.ErrNotExist): // the service has just deleted a file
		return nil
	case inUse && !hasDefaultSize(f.claim) && storageRequest(f.claim).CmpInt64(bytes) < 0:
		return fmt.Errorf("%s has %s, which does not fit into %s: increase x-troupe.size", f.source, output.BinarySize(bytes), keyOf(f.claim))
	}
	return err
}

// fillVolume copies the files. What an existing PVC has is kept like the data of a deleted one.
func (u *up) fillVolume(ctx context.Context, f fill) error {
	name := f.claim.GetName()
	existed := u.existing[keyOf(f.claim)] != nil
	o := sdk.ImportOptions{Node: u.nodeFor(ctx, f), Replace: existed}
	if existed {
		// An interrupted import may still hold the volume.
		stop := output.Await(u.ErrOut, "an earlier import into PVC %s to end", name)
		err := poll(ctx, 2*persistent.UploadTimeout, func(ctx context.Context) (bool, error) {
			_, err := u.client.ImportVolume(ctx, u.namespace, name, nil, sdk.ImportOptions{Node: o.Node, Replace: o.Replace, DryRun: true})
			return err == nil, err
		})
		stop()
		if err != nil {
			return err
		}
	}
	u.report("copying %s into %s", f.source, keyOf(f.claim))
	var record copyRecord
	if u.isOwnReadOnlySource(f) { // before the copy, so that the next run notices a concurrent edit
		var err error
		if record, err = recordOf(ctx, f.source, copyRecord{}); err != nil {
			return err
		}
	}
	if err := volume.Import(ctx, u.client, u.IOStreams, apitypes.NamespacedName{Namespace: u.namespace, Name: name}, f.source, o); err != nil {
		return err
	}
	record.store(f.claim)
	return nil
}

// recordFill keeps later runs from repeating a copy.
func (u *up) recordFill(ctx context.Context, f fill) error {
	if u.copiedDirectory(f.claim) != "" {
		setAnnotation(f.claim, importAnnotation, importDone)
	}
	if f.replaces && !u.isOwnReadOnlySource(f) { // only writes of the app need protection from a repetition
		setAnnotation(f.claim, importedFromAnnotation, f.source)
	}
	return u.apply(ctx, f.claim)
}

// nodeFor returns the node on which the PVC's services have their host paths or other volumes. The server cannot
// find it, because their workloads are applied after the import. "" leaves the choice to the server.
func (u *up) nodeFor(ctx context.Context, f fill) string {
	volumes, _ := u.client.Volumes(ctx, u.namespace)
	for _, s := range u.plan.Services {
		mounted := claimsOf(templateOf(s.Workload).Spec)
		if !slices.Contains(mounted, f.claim.GetName()) {
			continue
		}
		if node := pinnedNode(s.Workload); node != "" {
			return node
		}
		for _, v := range volumes {
			if slices.Contains(mounted, path.Base(v.Claim)) && v.Phase != string(corev1.VolumeReleased) {
				return v.Node
			}
		}
	}
	if isChosen(f.claim) { // the services stay where the directory has kept them
		return u.node
	}
	return ""
}
