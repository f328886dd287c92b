package sdk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// AdoptOptions are the options of [Client.AdoptVolume].
type AdoptOptions struct {
	// Node and Disk identify the orphaned data, as [Client.Disks] lists it. Both are required.
	Node string
	Disk *messages.Disk
	// StorageClass applies if the PVC has to be created. The default is "local".
	StorageClass string
}

// AdoptVolume binds a PersistentVolumeClaim to data that was orphaned by restoring an older
// snapshot of the cluster state. It creates the PVC if it does not exist.
func (c *Client) AdoptVolume(ctx context.Context, namespace, claim string, o AdoptOptions) (*VolumeResult, error) {
	if o.Node == "" || o.Disk.GetId() == "" {
		return nil, badRequestf("adopt data for PVC %s: specify a node and a disk", claim)
	}
	volume, err := c.ensureVolume(ctx, newClaim(namespace, claim, o.StorageClass, o.Disk.Size), o.Node, o.Disk.Thin)
	if err != nil {
		return nil, err
	}
	return c.runVolumeRequest(ctx, volume, persistent.Request{Verb: persistent.Adopt, Node: o.Node, Disk: o.Disk.Id})
}

// UndeleteVolume creates a PersistentVolumeClaim for the retained PersistentVolume of a deleted PVC.
// Under its original name, the PVC also gets back its labels and options. It needs an administrator, and can move
// the data to another namespace. See also [Client.UndeleteClaim].
func (c *Client) UndeleteVolume(ctx context.Context, namespace, claim, persistentVolume string) error {
	if err := checkName("PVC", namespace, claim); err != nil {
		return err
	}
	volume, err := pvClient(c).Get(ctx, persistentVolume, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if !persistent.Ours(volume) {
		return classifiedf(ErrVolumeNotManaged, "volume %s was not provisioned by %s", volume.Name, persistent.Provisioner)
	}
	status, err := persistent.StatusOf(volume)
	if err != nil {
		return err
	}
	return c.bindClaim(ctx, persistent.ClaimFor(volume, status, namespace, claim), volume.Name, func(ctx context.Context) error {
		_, err := pvClient(c).Modify(ctx, volume.Name, func(pv *corev1.PersistentVolume) error {
			if !persistent.IsRetained(pv) {
				return classifiedf(ErrConflict, "volume %s is bound or is being deleted", pv.Name)
			}
			pv.Spec.ClaimRef = &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: namespace, Name: claim}
			return nil
		})
		return err
	})
}

func newClaim(namespace, name, class string, bytes int64) *corev1.PersistentVolumeClaim {
	class = cmp.Or(class, persistent.DefaultClass)
	return persistent.NewClaim(namespace, name, &class, *resource.NewQuantity(bytes, resource.BinarySI))
}

// ensureVolume returns the volume of the PVC that template names, and creates the PVC and the volume
// if necessary. A new volume has no disk, so that no pod starts before the data is there.
// If the data comes from a thin volume, a new PVC's volume is thin too, unless its class decides that.
func (c *Client) ensureVolume(ctx context.Context, template *corev1.PersistentVolumeClaim, node string, fromThin bool) (*corev1.PersistentVolume, error) {
	if err := checkName("PVC", template.Namespace, template.Name); err != nil {
		return nil, err
	}
	claim, err := pvcClient(c, template.Namespace).Get(ctx, template.Name, metav1.GetOptions{})
	switch {
	case errors.Is(err, ErrNotFound):
		claim = template
	case err != nil:
		return nil, err
	case claim.Spec.VolumeName != "" || claim.Spec.StorageClassName == nil:
		existing, err := c.volumeOf(ctx, claim.Namespace, claim.Name)
		return existing.PersistentVolume, err
	}
	class, err := For[*storagev1.StorageClass](c).Get(ctx, *claim.Spec.StorageClassName, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	if class.Provisioner != persistent.Provisioner {
		return nil, fmt.Errorf("StorageClass %s provides %w: specify a class with the provisioner %s", class.Name, ErrVolumeNotManaged, persistent.Provisioner)
	}
	agent, err := c.On(node).Version(ctx)
	if err != nil {
		return nil, err
	}
	status := persistent.Status{Place: persistent.Place{Node: agent.Node}, Parameters: persistent.ParametersFor(claim, class)}
	status.Annotations = defaultSizeIn(claim.Annotations)
	if isNew := claim == template; isNew && fromThin {
		// The PVC gets no annotation, which a cluster with older nodes would reject.
		status.Parameters[persistent.ThinParameter] = cmp.Or(class.Parameters[persistent.ThinParameter], "true")
	}
	volume := persistent.New("restored-"+string(uuid.NewUUID()), claim, class, status)
	return volume, c.bindClaim(ctx, claim, volume.Name, func(ctx context.Context) error {
		_, err := pvClient(c).Create(ctx, volume, metav1.CreateOptions{})
		return err
	})
}

// thinVolumeOf returns the status of a thin volume of the PVC NAMESPACE/NAME, bound or retained, if there is one.
func (c *Client) thinVolumeOf(ctx context.Context, claim string) (_ persistent.Status, found bool, _ error) {
	volumes, err := pvClient(c).List(ctx, metav1.ListOptions{})
	if err != nil {
		return persistent.Status{}, false, err
	}
	for _, pv := range volumes.Items {
		status, _ := persistent.StatusOf(pv) // empty for other provisioners' volumes
		thin, _ := strconv.ParseBool(status.Parameters[persistent.ThinParameter])
		if thin && persistent.ClaimOf(pv) == claim {
			return status, true, nil
		}
	}
	return persistent.Status{}, false, nil
}

// defaultSizeIn returns only the annotation that marks a PVC's size as not chosen, or nil.
func defaultSizeIn(annotations map[string]string) map[string]string {
	if size, ok := annotations[persistent.DefaultSizeAnnotation]; ok {
		return map[string]string{persistent.DefaultSizeAnnotation: size}
	}
	return nil
}

// bindClaim calls reserve, which must set the volume's claimRef, and then creates the PVC if it is
// new. A dry run comes first, so that no volume is reserved for a PVC that the API would reject.
func (c *Client) bindClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim, volume string, reserve func(context.Context) error) error {
	// The caller's idempotency key can identify only one write, and this function makes several.
	ctx = withoutID(ctx)
	if claim.UID != "" { // the PersistentVolume controller binds an existing PVC
		return reserve(ctx)
	}
	claim.Spec.VolumeName = volume
	pvcs := pvcClient(c, claim.Namespace)
	if _, err := pvcs.Create(ctx, claim, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err != nil {
		return err
	}
	if err := reserve(ctx); err != nil {
		return err
	}
	_, err := pvcs.Create(ctx, claim, metav1.CreateOptions{})
	return err
}
