package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

func (v *volumes) newUndelete() *cobra.Command {
	var as, volumeName string
	cmd := v.pvcCommand(&cobra.Command{
		Use:   "undelete PVC",
		Short: "Recover a deleted PVC with its data",
		Long: templates.LongDesc(`
			Recover a deleted PVC with its data, or the data that a PVC had before a restore, import or failover.
			"troupe volume ls -o wide" shows the retained data and how long it is kept.`),
	}, func(ctx context.Context, name string) error {
		o, err := v.retainedVolume(ctx, name, volumeName)
		if err != nil {
			return err
		}
		as = cmp.Or(claimName(as), name)
		defer output.Await(v.ErrOut, "PVC %s to be bound to volume %s", as, o.Name)()
		err = v.client.UndeleteVolume(ctx, v.namespace, as, o.Name)
		if apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("PVC %s already exists: choose another name with --as, or stop its pods, delete it and run the command again with --volume %s", as, o.Name)
		}
		if err == nil {
			fmt.Fprintf(v.Out, "%s is back, on %s\n", as, o.status.Node)
		}
		return err
	})
	cmd.Flags().StringVar(&as, "as", "", "Name for the recovered PVC (default its original name)")
	cmd.Flags().StringVar(&volumeName, "volume", "", "PersistentVolume to recover, if several are retained for the PVC")
	return cmd
}

// retainedVolume returns the volume of a deleted PVC. volumeName, if set, selects one of several.
func (v *volumes) retainedVolume(ctx context.Context, claim, volumeName string) (managedVolume, error) {
	all, err := listManagedVolumes(ctx, v.client)
	all = slices.DeleteFunc(all, func(o managedVolume) bool {
		retainedForClaim := persistent.IsRetained(o.PersistentVolume) && persistent.ClaimOf(o.PersistentVolume) == v.namespace+"/"+claim
		notChosen := volumeName != "" && o.Name != volumeName
		return !retainedForClaim || notChosen
	})
	switch {
	case err != nil:
		return managedVolume{}, err
	case len(all) == 0:
		return managedVolume{}, fmt.Errorf("no matching data is retained for PVC %s/%s: \"troupe volume ls -A -o wide\" lists the retained data", v.namespace, claim)
	case len(all) > 1:
		return managedVolume{}, fmt.Errorf("%d volumes are retained for PVC %s: choose one with --volume; \"troupe volume ls -o wide\" lists them", len(all), claim)
	}
	return all[0], nil
}
