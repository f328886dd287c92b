package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
)

func (v *volumes) newUndelete() *cobra.Command {
	var as, which string
	cmd := v.onClaim(&cobra.Command{
		Use:   "undelete CLAIM",
		Short: "Bring back a deleted claim with its data",
		Long: templates.LongDesc(`
			Bring back a deleted claim with its data, or the data that a claim had before a restore or a
			failover. "troupe volume ls -o wide" shows what is kept, and for how long.`),
	}, func(ctx context.Context, name string) error {
		o, err := v.deleted(ctx, name, which)
		if err != nil {
			return err
		}
		as = cmp.Or(as, name)
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: as}, Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: o.Spec.AccessModes, StorageClassName: &o.Spec.StorageClassName, Resources: corev1.VolumeResourceRequirements{Requests: o.Spec.Capacity},
		}}
		if as == name {
			claim.Labels, claim.Annotations = o.status.Labels, o.status.Annotations
		}
		err = v.bind(ctx, claim, o.Name, func() error {
			_, err := v.all().Modify(ctx, o.Name, func(pv *corev1.PersistentVolume) error {
				if !kept(pv) {
					return fmt.Errorf("volume %s has just been taken, or removed", pv.Name)
				}
				pv.Spec.ClaimRef = &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: v.namespace, Name: as}
				return nil
			})
			return err
		})
		if apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("there is a claim %s: name another by --as, or end its pods and delete it first, and then say --volume %s", as, o.Name)
		}
		if err == nil {
			fmt.Fprintf(v.Out, "%s is back, on %s\n", as, o.status.Node)
		}
		return err
	})
	cmd.Flags().StringVar(&as, "as", "", "Another name for the claim")
	cmd.Flags().StringVar(&which, "volume", "", "Which data, where several are kept of the claim")
	return cmd
}

func kept(pv *corev1.PersistentVolume) bool {
	return pv.DeletionTimestamp == nil && (pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeAvailable)
}

// deleted is the volume that is kept of a claim.
func (v *volumes) deleted(ctx context.Context, claim, which string) (owned, error) {
	all, err := ownedVolumes(ctx, v.client)
	all = slices.DeleteFunc(all, func(o owned) bool {
		return !kept(o.PersistentVolume) || persistent.ClaimOf(o.PersistentVolume) != v.namespace+"/"+claim || which != "" && o.Name != which
	})
	switch {
	case err != nil:
		return owned{}, err
	case len(all) == 0:
		return owned{}, fmt.Errorf("no such data is kept of claim %s/%s: \"troupe volume ls -A -o wide\" shows what is", v.namespace, claim)
	case len(all) > 1:
		return owned{}, fmt.Errorf("%d volumes are kept of claim %s: choose one of \"troupe volume ls -o wide\" by --volume", len(all), claim)
	}
	return all[0], nil
}
