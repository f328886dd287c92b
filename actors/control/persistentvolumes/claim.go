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

// forgive is how long machines that could not make a disk are not asked again.
const forgive = time.Minute

// NewClaim returns what has a claim's disk made, on the machine that the scheduler chose.
func NewClaim(hub *journal.Hub, key api.Key, disks Disks) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &claim{hub: hub, key: key, disks: disks} }
}

type claim struct {
	hub   *journal.Hub
	key   api.Key
	disks Disks
	errands
	refused time.Time // when the last machine did
	refusal string    // why, or why none is asked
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

// The finalizer is on the claim from before the disk is made until a volume has it.
func (c *claim) step(o *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) []command.Change {
	place := persistent.Place{Node: o.Annotations[storagehelpers.AnnSelectedNode], Disk: "pvc-" + string(o.UID)}
	made := get[*corev1.PersistentVolume](c.hub, api.Volumes, "", place.Disk) != nil || o.Spec.VolumeName == place.Disk
	needed := !made && o.Spec.VolumeName == "" && o.DeletionTimestamp == nil && class != nil && class.Provisioner == persistent.Provisioner
	begun, is := slices.Contains(o.Finalizers, persistent.Finalizer), o.DeepCopy()
	switch unfit := volumepolicy.Unfit(o); {
	case begun && (made || place.Node == ""):
		delete(is.Annotations, persistent.RefusedAnnotation)
		return []command.Change{release(o, is)}
	case begun && !needed:
		if done, _ := want(&c.errands, removing, place.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
			return call(ctx, c.disks, place.Node, messages.DisksClient.RemoveDisk, &messages.Disk{Id: place.Disk})
		}); done != nil || get[*corev1.Node](c.hub, "nodes", "", place.Node) == nil {
			return []command.Change{release(o, is)}
		}
	case !needed, unfit != "" && unfit == c.refusal:
	case unfit != "":
		c.refusal = unfit
		return []command.Change{event(c.hub, o, corev1.EventTypeWarning, reasons[making], unfit, c.now)}
	case begun:
		return c.provision(o, class, place)
	case place.Node != "" && !metav1.HasAnnotation(o.ObjectMeta, storagehelpers.AnnStorageProvisioner): // the binder writes first, or it warns
	case place.Node != "":
		is.Finalizers = append(is.Finalizers, persistent.Finalizer)
		return []command.Change{command.Replace(o, is)}
	case metav1.HasAnnotation(o.ObjectMeta, persistent.RefusedAnnotation) && c.reached(c.refused.Add(forgive)):
		delete(is.Annotations, persistent.RefusedAnnotation)
		return []command.Change{command.Replace(o, is)}
	}
	return nil
}

func (c *claim) provision(o *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, place persistent.Place) []command.Change {
	options, _ := volumepolicy.OptionsOf(class.Parameters, nil) // the API has checked them
	asked := &messages.Disk{Id: place.Disk, Claim: o.Namespace + "/" + o.Name, Size: o.Spec.Resources.Requests.Storage().Value(), Thin: options.Thin}
	made, e := want(&c.errands, making, place.Node+place.Disk, func(ctx context.Context) (*messages.Disk, error) {
		return call(ctx, c.disks, place.Node, messages.DisksClient.MakeDisk, asked)
	})
	if e.hopeless() { // the scheduler chooses again
		c.refused, c.refusal = c.now, e.err.Error()
		is := o.DeepCopy()
		delete(is.Annotations, storagehelpers.AnnSelectedNode)
		is.Annotations[persistent.RefusedAnnotation] = strings.TrimPrefix(o.Annotations[persistent.RefusedAnnotation]+","+place.Node, ",")
		return []command.Change{release(o, is), event(c.hub, o, corev1.EventTypeWarning, reasons[making], c.refusal, c.now)}
	}
	if made == nil {
		return nil
	}
	place.Path = made.Path
	s := persistent.Status{Place: place, Parameters: map[string]string{}, Labels: o.Labels, Annotations: volumepolicy.OptionsIn(o.Annotations)}
	for node := range strings.SplitSeq(o.Annotations[persistent.RefusedAnnotation], ",") {
		if node != "" && node != place.Node { // it may have made one, and its answer was lost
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
