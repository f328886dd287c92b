package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// restoreMissing restores each bound PVC, in all namespaces, whose node has left the cluster or
// does not have its disk, and likewise each host path. A PVC that fails does not stop the others.
func (v *volumes) restoreMissing(ctx context.Context, from, to string) error {
	all, err := listManagedVolumes(ctx, v.client)
	if err != nil {
		return err
	}
	disks, err := v.disksByNode(ctx, "its volumes")
	if err != nil {
		return err
	}
	localAgent, err := v.client.Version(ctx)
	if err != nil {
		return err
	}
	missing, failed, err := v.restoreMissingHostPaths(ctx, disks, from, cmp.Or(to, localAgent.Node))
	if err != nil {
		return err
	}
	for _, pv := range all {
		if pv.Status.Phase != corev1.VolumeBound || disks.has(pv.status.Place) {
			continue
		}
		r := sdk.RestoreOptions{Of: persistent.ClaimOf(pv.PersistentVolume), Repository: from, Node: to}
		if _, member := disks[pv.status.Node]; !member {
			r.Node = cmp.Or(to, localAgent.Node)
		}
		missing++
		err := disks.checkNoNewerData(pv, all)
		if err == nil {
			err = v.restoreNewest(ctx, pv, r)
		}
		if err != nil {
			failed++
			fmt.Fprintf(v.ErrOut, "%s is not restored: %v\n", r.Of, err)
		}
	}
	if err := v.moveProjects(ctx); err != nil {
		return err
	}
	if missing == 0 {
		fmt.Fprintln(v.ErrOut, "No PVC is missing its data.")
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d volumes are not restored: fix the causes above and run the command again", failed, missing)
	}
	return nil
}

// nodeDisks lists the disks (copies of volumes' data) on each node of the cluster. The entry of an
// unreachable node is nil.
type nodeDisks map[string]*messages.DiskList

func (n nodeDisks) has(at persistent.Place) bool {
	return slices.ContainsFunc(n[at.Node].GetDisks(), func(d *messages.Disk) bool { return d.Id == at.Disk })
}

// checkNoNewerData fails if the cluster may have data of o that is newer than a backup.
func (n nodeDisks) checkNoNewerData(o managedVolume, all []managedVolume) error {
	s := o.status
	pvcArgs := "-n " + o.Spec.ClaimRef.Namespace + " " + o.Spec.ClaimRef.Name
	if list, member := n[s.Node]; member && list == nil {
		return fmt.Errorf("its node %s is unreachable: \"troupe why pvc %s\" lists the options", s.Node, pvcArgs)
	}
	for _, node := range slices.Sorted(maps.Keys(n)) {
		for _, d := range n[node].GetDisks() {
			refers := func(o managedVolume) bool {
				return slices.ContainsFunc(o.status.Places(), func(at persistent.Place) bool { return at.Node == node && at.Disk == d.Id })
			}
			if d.Live && d.Claim == persistent.ClaimOf(o.PersistentVolume) && !slices.ContainsFunc(all, refers) { // Live: a pod has used it
				return fmt.Errorf("node %s has orphaned data of it: run \"troupe volume adopt %s\", or \"troupe volume restore %[2]s\" to use a backup anyway", node, pvcArgs)
			}
		}
	}
	if !s.Copied.IsZero() && n.has(s.Copy) {
		return fmt.Errorf("node %s has a standby copy of it: run \"troupe volume failover --force %s\", or \"troupe volume restore %[2]s\" to use a backup anyway", s.Copy.Node, pvcArgs)
	}
	return nil
}

const disksTimeout = 5 * time.Second

// disksByNode queries every node. what names the data in the warning about a node that fails.
func (v *volumes) disksByNode(ctx context.Context, what string) (nodeDisks, error) {
	type response struct {
		node string
		list *messages.DiskList
	}
	responses, err := connection.FromAllNodes(ctx, v.client, v.ErrOut, what, func(c *sdk.Client, node string) ([]response, error) {
		ctx, cancel := context.WithTimeout(ctx, disksTimeout)
		defer cancel()
		disks, err := c.Disks(ctx)
		if err != nil {
			return []response{{node, nil}}, err
		}
		return []response{{node, &messages.DiskList{Disks: disks}}}, nil
	})
	all := nodeDisks{}
	for _, a := range responses {
		all[a.node] = a.list
	}
	return all, err
}

// restoreNewest restores the newest backup of o in r.Repository, or else in the repositories that o is known to use.
func (v *volumes) restoreNewest(ctx context.Context, o managedVolume, r sdk.RestoreOptions) error {
	newest, err := v.findNewest(ctx, o, &r)
	if newest == nil {
		return cmp.Or(err, errors.New("it has no backup: name another repository with --from, or delete the PVC to start with an empty volume"))
	}
	return v.restoreBackup(ctx, o, r.Of, r)
}

// findNewest selects the newest backup in r. It returns nil if there is none.
func (v *volumes) findNewest(ctx context.Context, o managedVolume, r *sdk.RestoreOptions) (*messages.Backup, error) {
	claim := o.Spec.ClaimRef
	names := []string{r.Repository}
	if r.Repository == "" {
		names = []string{o.status.NamedRepository()} // if it is empty, the SDK finds the repository
		for _, b := range o.status.Backups {
			names = append(names, b.Repository)
		}
		slices.Sort(names)
	}
	var newest *messages.Backup
	var listErr error
	for _, name := range slices.Compact(names) {
		backups, err := v.client.VolumeBackups(ctx, claim.Namespace, claim.Name, name)
		listErr = errors.Join(listErr, err)
		if len(backups.Items) == 0 {
			continue
		}
		last := backups.Items[len(backups.Items)-1] // the list is oldest first
		if newest == nil || last.Moment.AsTime().After(newest.Moment.AsTime()) {
			newest = last
			r.Repository = backups.Repository
			r.Backup = last.Id
		}
	}
	switch {
	case newest == nil:
		return nil, listErr
	case listErr != nil:
		fmt.Fprintf(v.ErrOut, "Warning: %s may have a newer backup: %v\n", persistent.ClaimOf(o.PersistentVolume), listErr)
	}
	return newest, nil
}

// restoreBackup shows the progress of a restore, and prints its result under the given label.
func (v *volumes) restoreBackup(ctx context.Context, o managedVolume, label string, r sdk.RestoreOptions) error {
	claim := o.Spec.ClaimRef
	v.awaitStaleRequest(ctx, o.Name)
	stop := v.followPVC(ctx, restoring, claim.Namespace, claim.Name)
	result, err := v.client.RestoreVolume(ctx, claim.Namespace, claim.Name, r)
	stop()
	if err == nil {
		v.printRestored(label, result)
	}
	return err
}

// awaitStaleRequest waits for a backup or move that was running when the restored snapshot was
// taken. Without the volume's data it soon fails.
func (v *volumes) awaitStaleRequest(ctx context.Context, volume string) {
	defer output.Await(v.ErrOut, "an earlier operation on volume %s to end", volume)()
	_ = wait.PollUntilContextTimeout(ctx, pollInterval, time.Minute, true, func(ctx context.Context) (bool, error) { // the restore reports what remains
		pv, err := v.pvs().Get(ctx, volume, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		r := persistent.RequestOf(pv)
		return r == nil || r.Verb == persistent.Restore, nil
	})
}
