package volume

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/sdk"
)

// On a host that has taken the name of a lost one, files in a host path prove nothing. They may be the app's data on
// a surviving disk, or a service may have written them to an empty directory. Only the user knows which.

// filesOnAnnotation of a host path's record is the UID of the Node that is known to have its data.
const filesOnAnnotation = "compose.troupe.sh/files-on"

// isUnconfirmed reports whether r is a directory that was recorded before node existed, and has not been restored to
// it. node can be nil.
func isUnconfirmed(r volumepolicy.HostRecord, node *corev1.Node) bool {
	if node == nil || len(r.Files) > 0 {
		return false
	}
	return r.Volume.CreationTimestamp.Before(&node.CreationTimestamp) && r.Volume.Annotations[filesOnAnnotation] != string(node.UID)
}

// checkUnconfirmed returns the error for an unconfirmed directory with files. It is [errNothingLost] if no backup has any.
func (v *volumes) checkUnconfirmed(ctx context.Context, r volumepolicy.HostRecord, node *corev1.Node, repository string) error {
	newest, err := v.findNewest(ctx, managedVolume{r.Volume, r.Status}, &sdk.RestoreOptions{Repository: repository})
	if err != nil {
		return err
	} else if newest.GetBytes() == 0 {
		return errNothingLost
	}
	return fmt.Errorf(`node %s is new, and already has files there, which a service may have written to an empty directory: `+
		`to replace them, find the last backup before %s with "troupe volume backups %s", and run "troupe volume restore %[3]s --backup ID"; `+
		`to keep them instead, run "troupe annotate --overwrite pv %s %s=%s"`,
		node.Name, node.CreationTimestamp.Local().Format(time.DateTime), "-n "+r.Namespace()+" "+advice.Quote(r.Root()),
		r.Volume.Name, filesOnAnnotation, node.UID)
}

// confirmFiles records that a node has the data of r.
func (v *volumes) confirmFiles(ctx context.Context, r volumepolicy.HostRecord, nodeName string) {
	node, err := sdk.For[*corev1.Node](v.client).Get(ctx, nodeName, metav1.GetOptions{})
	if err == nil && isUnconfirmed(r, node) {
		_, err = v.pvs().Modify(ctx, r.Volume.Name, func(record *corev1.PersistentVolume) error {
			metav1.SetMetaDataAnnotation(&record.ObjectMeta, filesOnAnnotation, string(node.UID))
			return nil
		})
	}
	if err != nil {
		fmt.Fprintf(v.ErrOut, "Warning: cannot record that node %s has %s, so --missing may ask about it: %v\n", nodeName, r, err)
	}
}
