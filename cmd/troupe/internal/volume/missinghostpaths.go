package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// This file is the part of "troupe volume restore --missing" for Compose projects.

// restoreMissingHostPaths restores the host paths whose node has left the cluster or lacks their files. to takes the place
// of a node that has left. It returns how many were missing, and how many of them still are.
func (v *volumes) restoreMissingHostPaths(ctx context.Context, nodes nodeDisks, from, to string) (missing, failed int, _ error) {
	records, err := v.hostRecords(ctx)
	if err != nil {
		return 0, 0, err
	}
	// All are inspected first, because the restore of one can fill the directory of another.
	found := map[string]*messages.HostPathInspected{}
	for _, r := range records {
		if nodes[r.Status.Node] == nil {
			continue
		}
		if found[r.Volume.Name], err = v.inspectHostPath(ctx, r, &messages.InspectHostPath{}); err != nil {
			fmt.Fprintf(v.ErrOut, "Warning: cannot check whether %s is missing: %v\n", r, err)
		}
	}
	members, err := v.nodesByName(ctx)
	if err != nil {
		return 0, 0, err
	}
	var unrestored []hostDirectory
	for _, r := range records {
		options := sdk.RestoreOptions{Repository: from, Node: to}
		files, target := found[r.Volume.Name], hostDirectory{to, r.Root()}
		isLost := true
		if _, isMember := nodes[r.Status.Node]; isMember {
			isLost, target.node = files.GetMissing() || files.GetEmpty(), r.Status.Node
			options.Node, options.OnlyMissing = "", len(r.Files) > 0
		}
		var err error
		switch outer := slices.IndexFunc(unrestored, target.isIn); {
		case isLost && outer >= 0:
			err = fmt.Errorf("it is in %s, which must be restored first", unrestored[outer].path)
		case isLost:
			isOnlyEmpty := files.GetEmpty() && !files.GetMissing()
			err = v.restoreHostPath(ctx, r, options, isOnlyEmpty)
		case files != nil && isUnconfirmed(r, members[target.node]):
			err = v.checkUnconfirmed(ctx, r, members[target.node], from)
		default:
			continue
		}
		if err != nil && !errors.Is(err, errNothingLost) {
			missing, failed = missing+1, failed+1
			fmt.Fprintf(v.ErrOut, "%s is not restored: %v\n", r, err)
			if isLost && len(r.Files) == 0 {
				unrestored = append(unrestored, target)
			}
			continue
		}
		if err == nil {
			missing++
		}
		v.confirmFiles(ctx, r, target.node)
	}
	return missing, failed, nil
}

type hostDirectory struct{ node, path string }

// isIn reports whether a restore to d would create or fill outer.
func (d hostDirectory) isIn(outer hostDirectory) bool {
	return d.node == outer.node && persistent.PathContains(outer.path, d.path)
}

func (v *volumes) nodesByName(ctx context.Context) (map[string]*corev1.Node, error) {
	nodes := map[string]*corev1.Node{}
	for n, err := range sdk.For[*corev1.Node](v.client).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		nodes[n.Name] = n
	}
	return nodes, nil
}

var errNothingLost = errors.New("no backup has files that the directory lacks")

// restoreHostPath restores the newest backup of r. isOnlyEmpty means that its directory exists, and may never have had files.
func (v *volumes) restoreHostPath(ctx context.Context, r volumepolicy.HostRecord, o sdk.RestoreOptions, isOnlyEmpty bool) error {
	pv := managedVolume{r.Volume, r.Status}
	newest, err := v.findNewest(ctx, pv, &o)
	secrets, _ := v.allRepositories(ctx) // findNewest reports that they are unreadable
	switch mode := r.Backups(secrets).Mode; {
	case err != nil:
		return err
	case isOnlyEmpty && newest.GetBytes() == 0:
		return errNothingLost
	case newest == nil && (mode == volumepolicy.BackupsNever || mode == volumepolicy.BackupsOfOwnData):
		return errNothingLost
	case newest == nil:
		return fmt.Errorf(`it has no backup: name another repository with --from, or run "troupe delete pv %s" to do without it`, r.Volume.Name)
	}
	return v.restoreBackup(ctx, pv, r.String(), o)
}

// moveProjects lets the services that are pinned to a former node run on the node to which their project was restored.
// A project waits until all its host paths that have backups are on that node.
func (v *volumes) moveProjects(ctx context.Context) error {
	records, err := v.hostRecords(ctx)
	if err != nil || len(records) == 0 {
		return err
	}
	nodes, err := v.nodesByName(ctx)
	if err != nil {
		return err
	}
	members := map[string]bool{}
	for name := range nodes {
		members[name] = true
	}
	deployments, err := listComposeObjects[*appsv1.Deployment](ctx, v.client)
	if err != nil {
		return err
	}
	for _, d := range deployments {
		former, node := composelabels.PinnedNode(&d.Spec.Template.Spec), restoredNode(records, d, members)
		if former == "" || members[former] || node == "" {
			continue
		}
		if _, err := sdk.For[*appsv1.Deployment](v.client).Namespace(d.Namespace).Modify(ctx, d.Name, func(d *appsv1.Deployment) error {
			pinTo(&d.Spec.Template.Spec, node)
			return nil
		}); err != nil {
			return fmt.Errorf("move service %s/%s to node %s: %w", d.Namespace, d.Name, node, err)
		}
		fmt.Fprintf(v.Out, "service %s/%s is moved from %s to %s\n", d.Namespace, d.Name, former, node)
		for _, source := range unrestoredSources(records, d, node) {
			fmt.Fprintf(v.ErrOut, "Warning: service %s/%s mounts %s, which has no backup: if node %s lacks it, the service waits until you provide it\n", d.Namespace, d.Name, source, node)
		}
	}
	return nil
}

// restoredNode returns the member that has the files of a workload's project, or "" if some are not restored yet.
func restoredNode(records []volumepolicy.HostRecord, workload metav1.Object, members map[string]bool) (node string) {
	for _, r := range records {
		switch {
		case r.Namespace() != workload.GetNamespace() || r.Project != workload.GetLabels()[composelabels.Project]:
		case members[r.Status.Node]:
			node = r.Status.Node
		case !r.Status.BackedUp.IsZero():
			return ""
		}
	}
	return node
}

// pinTo changes the node of a pinned pod. A directory that the node lacks then keeps the pod from starting without its data.
func pinTo(pod *corev1.PodSpec, node string) {
	if composelabels.PinnedNode(pod) == "" {
		return
	}
	pod.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms[0].MatchFields[0].Values[0] = node
	for _, volume := range pod.Volumes {
		if volume.HostPath != nil && ptr.Deref(volume.HostPath.Type, "") == corev1.HostPathDirectoryOrCreate {
			volume.HostPath.Type = new(corev1.HostPathDirectory)
		}
	}
}

// unrestoredSources returns the directories and files that d requires, and that no restore has put on node.
func unrestoredSources(records []volumepolicy.HostRecord, d *appsv1.Deployment, node string) (sources []string) {
	for _, volume := range d.Spec.Template.Spec.Volumes {
		if h := volume.HostPath; h != nil && ptr.Deref(h.Type, "") != corev1.HostPathUnset {
			if r, _ := volumepolicy.RecordOf(records, d.Namespace, node, h.Path); r == nil && !slices.Contains(sources, h.Path) {
				sources = append(sources, h.Path)
			}
		}
	}
	return sources
}
