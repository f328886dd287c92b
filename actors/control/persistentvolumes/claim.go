package persistentvolumes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// refusalTTL is how long nodes that failed to create a PVC's disk are excluded.
const refusalTTL = time.Minute

// NewClaim returns the Decider factory that provisions a PVC's disk on the node that the scheduler selected.
func NewClaim(hub *journal.Hub, key api.Key, disks Disks) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &claim{hub: hub, key: key, disks: disks} }
}

type claim struct {
	hub   *journal.Hub
	key   api.Key
	disks Disks
	tasks
	refused time.Time // when provisioning last failed on a node
	refusal string    // that error, or why the PVC is unsupported
}

func (c *claim) read() (*corev1.PersistentVolumeClaim, *storagev1.StorageClass) {
	o := get[*corev1.PersistentVolumeClaim](c.hub, api.Claims, c.key.Namespace, c.key.Name)
	if o == nil {
		return nil, nil
	}
	return o, get[*storagev1.StorageClass](c.hub, api.StorageClasses, "", storagehelpers.GetPersistentVolumeClaimClass(o))
}

// Decide implements [reconcile.Decider].
func (c *claim) Decide(now time.Time) reconcile.Decision {
	c.begin(now)
	if o, class := c.read(); o != nil {
		if changes := c.step(o, class); changes != nil {
			return reconcile.Decision{Changes: changes}
		}
	}
	return c.decision()
}

// step returns the next provisioning change. The PVC has the finalizer from before its disk is created until a
// PersistentVolume refers to the disk.
func (c *claim) step(o *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) []command.Change {
	place := persistent.Place{Node: o.Annotations[storagehelpers.AnnSelectedNode], Disk: "pvc-" + string(o.UID)}
	made := get[*corev1.PersistentVolume](c.hub, api.Volumes, "", place.Disk) != nil || o.Spec.VolumeName == place.Disk
	pending := o.Spec.VolumeName == "" && o.DeletionTimestamp == nil
	builtInClass := class != nil && class.Provisioner == persistent.Provisioner
	needed := !made && pending && builtInClass
	begun, is := slices.Contains(o.Finalizers, persistent.Finalizer), o.DeepCopy()
	switch unfit := volumepolicy.Unfit(o); {
	case begun && (made || place.Node == ""):
		delete(is.Annotations, persistent.RefusedAnnotation)
		return []command.Change{release(o, is)}
	case begun && !needed:
		if done, _ := ensureTask(&c.tasks, removing, place.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
			return call(ctx, c.disks, place.Node, messages.DisksClient.RemoveDisk, &messages.Disk{Id: place.Disk})
		}); done != nil || get[*corev1.Node](c.hub, "nodes", "", place.Node) == nil {
			return []command.Change{release(o, is)}
		}
	case !needed, unfit != "" && unfit == c.refusal:
	case unfit != "":
		c.refusal = unfit
		return []command.Change{event(c.hub, o, corev1.EventTypeWarning, failureReasons[making], unfit, c.now)}
	case begun:
		return c.provision(o, class, place)
	case place.Node != "" && !metav1.HasAnnotation(o.ObjectMeta, storagehelpers.AnnStorageProvisioner): // let the binder write first, or it emits a warning
	case place.Node != "":
		is.Finalizers = append(is.Finalizers, persistent.Finalizer)
		return []command.Change{command.Replace(o, is)}
	case metav1.HasAnnotation(o.ObjectMeta, persistent.RefusedAnnotation) && c.reached(c.refused.Add(refusalTTL)):
		delete(is.Annotations, persistent.RefusedAnnotation)
		return []command.Change{command.Replace(o, is)}
	}
	return nil
}

func (c *claim) provision(o *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, place persistent.Place) []command.Change {
	options, _ := volumepolicy.OptionsOf(class.Parameters, nil) // validated by the API
	asked := &messages.Disk{Id: place.Disk, Claim: o.Namespace + "/" + o.Name, Size: o.Spec.Resources.Requests.Storage().Value(), Thin: options.Thin}
	made, e := ensureTask(&c.tasks, making, place.Node+place.Disk, func(ctx context.Context) (*messages.Disk, error) {
		return call(ctx, c.disks, place.Node, messages.DisksClient.MakeDisk, asked)
	})
	if e.failedPermanently() { // let the scheduler select another node
		c.refused, c.refusal = c.now, e.err.Error()
		is := o.DeepCopy()
		delete(is.Annotations, storagehelpers.AnnSelectedNode)
		is.Annotations[persistent.RefusedAnnotation] = strings.TrimPrefix(o.Annotations[persistent.RefusedAnnotation]+","+place.Node, ",")
		return []command.Change{release(o, is), event(c.hub, o, corev1.EventTypeWarning, failureReasons[making], c.refusal, c.now)}
	}
	if made == nil {
		return nil
	}
	place.Path = made.Path
	s := persistent.Status{Place: place, Parameters: map[string]string{}, Labels: o.Labels, Annotations: volumepolicy.OptionsIn(o.Annotations)}
	for node := range strings.SplitSeq(o.Annotations[persistent.RefusedAnnotation], ",") {
		if node != "" && node != place.Node { // the node may have created a disk although its response was lost
			s.Waste = append(s.Waste, persistent.Place{Node: node, Disk: place.Disk})
		}
	}
	maps.Copy(s.Parameters, class.Parameters)
	if owner := metav1.GetControllerOf(o); owner != nil && owner.Kind == "Pod" { // an ephemeral volume
		s.Parameters[volumepolicy.KeepDeleted] = "0"
	}
	return []command.Change{
		create(persistent.New(place.Disk, o, class, s)),
		event(c.hub, o, corev1.EventTypeNormal, "ProvisioningSucceeded", fmt.Sprintf("Successfully provisioned volume %s on node %s", place.Disk, place.Node), c.now),
	}
}
