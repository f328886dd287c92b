package compose

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/moby/sys/mountinfo"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/hostpaths"
	"github.com/troupe-sh/troupe/messages"
)

// This file maintains the records by which the cluster backs up a project's files on its node. See [persistent.HostPath].

// recordHostPaths has the project's files and bind mounts backed up, if the command runs on a node. whole has all services.
func (u *up) recordHostPaths(ctx context.Context, whole *convert.Plan) error {
	if u.node == "" {
		return nil
	}
	entries, warnings := hostpaths.Plan(u.hostProject(ctx, whole))
	isRace := func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
	err := retry.OnError(retry.DefaultBackoff, isRace, func() error { return u.writeHostRecords(ctx, entries, whole) })
	switch {
	case apierrors.IsForbidden(err):
		warnings = []string{"the project's files and bind mounts are not backed up: only an administrator's \"up\" adds them to the backups"}
	case err != nil:
		return fmt.Errorf("add the project's files to the backups: %w", err)
	}
	for _, text := range warnings {
		u.warn("%s", text)
	}
	return nil
}

func (u *up) hostProject(ctx context.Context, whole *convert.Plan) hostpaths.Project {
	p := hostpaths.Project{ID: whole.Project, Directory: u.file.WorkingDir, Schedule: whole.BackupSchedule, Sources: u.file.Sources, Inputs: u.file.Inputs}
	for _, m := range whole.HostMounts {
		if u.starts(m) || !isMissing(m.Source) {
			p.Mounts = append(p.Mounts, m)
		}
	}
	if len(p.Mounts) == 0 {
		return p
	}
	// After an error, the node still leaves its data directory out of a backup.
	inspected, _ := u.client.On(u.node).InspectHostPath(ctx, &messages.InspectHostPath{})
	p.AgentData = inspected.GetDataDirectory()
	mounts, _ := mountinfo.GetMounts(nil) // every node can list them
	for _, m := range mounts {
		p.MountPoints = append(p.MountPoints, m.Mountpoint)
	}
	return p
}

// starts reports whether this run starts the service of m.
func (u *up) starts(m convert.HostMount) bool {
	return slices.ContainsFunc(u.plan.Services, func(s convert.Service) bool { return s.Name == m.Service })
}

// takesOver reports whether this node's files of e replace another node's in the backups. If the run starts no service
// that mounts them, they may be a mere checkout, while the other node has the app's data.
func (u *up) takesOver(e *hostpaths.Entry, whole *convert.Plan) bool {
	return len(e.Mounts) == 0 || slices.ContainsFunc(whole.HostMounts, func(m convert.HostMount) bool {
		return u.starts(m) && slices.Contains(e.Mounts, m.Source)
	})
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// hostRecords returns the project's records by the names of their entries.
func (t *target) hostRecords(ctx context.Context) (map[string]*corev1.PersistentVolume, error) {
	list, err := t.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{LabelSelector: t.selector.String()})
	if err != nil {
		return nil, err
	}
	records := map[string]*corev1.PersistentVolume{}
	for i := range list.Items {
		if v := &list.Items[i]; persistent.HostPathOf(v) != nil && v.Spec.ClaimRef.Namespace == t.namespace && v.DeletionTimestamp == nil {
			records[v.Spec.ClaimRef.Name] = v
		}
	}
	return records, nil
}

func (u *up) writeHostRecords(ctx context.Context, entries []*hostpaths.Entry, whole *convert.Plan) error {
	records, err := u.hostRecords(ctx)
	if err != nil {
		return err
	}
	for _, e := range entries {
		live := records[e.Name]
		delete(records, e.Name)
		if live != nil && nodeOfRecord(live) != u.node && !u.takesOver(e, whole) {
			continue
		}
		if err := u.writeHostRecord(ctx, e, live); err != nil {
			return err
		}
	}
	// Like a PVC, a directory that the file no longer mounts keeps its backups while it has data of its own.
	for _, v := range records {
		h := persistent.HostPathOf(v)
		isCovered := slices.ContainsFunc(entries, func(e *hostpaths.Entry) bool { return len(h.Files) == 0 && e.Path != "." && e.Contains(h.Root()) })
		isCopied := slices.ContainsFunc(whole.Imports, func(i convert.Import) bool { return persistent.PathContains(i.Directory, h.Root()) })
		if nodeOfRecord(v) == u.node && (isCovered || isCopied || isMissing(h.Root())) {
			if err := u.deleteHostRecord(ctx, v); err != nil {
				return err
			}
		}
	}
	return nil
}

func nodeOfRecord(v *corev1.PersistentVolume) string {
	status, _ := persistent.StatusOf(v) // an unreadable record is replaced
	return status.Node
}

// writeHostRecord creates or updates the record of e. live can be nil.
func (u *up) writeHostRecord(ctx context.Context, e *hostpaths.Entry, live *corev1.PersistentVolume) error {
	volumes := u.kube.CoreV1().PersistentVolumes()
	if live != nil && nodeOfRecord(live) == u.node {
		updated := withEntry(live, e)
		if reflect.DeepEqual(updated, live) {
			return nil
		}
		_, err := volumes.Update(ctx, updated, metav1.UpdateOptions{})
		return err
	}
	if live != nil { // these are other files, whose backups must not expire the earlier ones
		if err := u.deleteHostRecord(ctx, live); err != nil {
			return err
		}
	}
	namespace, err := u.kube.CoreV1().Namespaces().Get(ctx, u.namespace, metav1.GetOptions{})
	if err != nil {
		return err
	}
	record := persistent.NewHostPathRecord(namespace, e.Name, u.node)
	record.Labels = u.selector
	_, err = volumes.Create(ctx, withEntry(record, e), metav1.CreateOptions{})
	return err
}

// optedOutAnnotation marks a record whose schedule "never" is from the files, and so ends when they no longer have it.
const optedOutAnnotation = "compose.troupe.sh/opted-out"

// withEntry returns a copy of record with the settings of e. Only an explicit value ends a schedule.
func withEntry(record *corev1.PersistentVolume, e *hostpaths.Entry) *corev1.PersistentVolume {
	updated, h := record.DeepCopy(), e.HostPath
	wasOptedOut := record.Annotations[optedOutAnnotation] != "" && record.Annotations[convert.BackupAnnotation] == volumepolicy.Never
	if e.Schedule != "" {
		updated.Annotations[convert.BackupAnnotation] = e.Schedule
	} else if wasOptedOut {
		delete(updated.Annotations, convert.BackupAnnotation)
	}
	delete(updated.Annotations, optedOutAnnotation)
	if e.Schedule == volumepolicy.Never {
		updated.Annotations[optedOutAnnotation] = "true"
	}
	if was := persistent.HostPathOf(record); was != nil && was.Root() == h.Root() {
		h.Requested = h.Requested || was.Requested && e.Schedule != volumepolicy.Never
		h.Files = withRemainingFiles(&h, was.Files)
	}
	persistent.SetHostPath(updated, &h)
	return updated
}

// withRemainingFiles adds the earlier files that exist and have not opted out, such as an override file that this run omits.
func withRemainingFiles(h *persistent.HostPath, earlier []string) []string {
	remaining := filter(earlier, func(file string) bool {
		return !slices.Contains(h.Except, file) && !isMissing(filepath.Join(h.Root(), file))
	})
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(h.Files, remaining))))
}

func (t *target) deleteHostRecord(ctx context.Context, v *corev1.PersistentVolume) error {
	if err := t.kube.CoreV1().PersistentVolumes().Delete(ctx, v.Name, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}
