package persistentvolumes

import (
	"context"
	"fmt"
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
	"github.com/troupe-sh/troupe/api/composelabels"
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

// claim is the in-memory state of a PVC's actor.
type claim struct {
	hub      *journal.Hub // this node's replica of the cluster state
	key      api.Key
	disks    Disks     // calls the nodes' disk service
	tasks              // tracks the disk calls, which run in the background
	failedAt time.Time // when provisioning last failed on a node
	failure  string    // that error, or why the PVC is unsupported
}

func (c *claim) read() (*corev1.PersistentVolumeClaim, *storagev1.StorageClass) {
	pvc := journal.MustGet[*corev1.PersistentVolumeClaim](c.hub, c.key.Namespace, c.key.Name)
	if pvc == nil {
		return nil, nil
	}
	return pvc, journal.MustGet[*storagev1.StorageClass](c.hub, "", storagehelpers.GetPersistentVolumeClaimClass(pvc))
}

// Decide implements [reconcile.Decider].
func (c *claim) Decide(now time.Time) reconcile.Decision {
	c.beginReconcile(now)
	if pvc, class := c.read(); pvc != nil {
		if changes := c.step(pvc, class); changes != nil {
			return reconcile.Decision{Changes: changes}
		}
	}
	return c.scheduleTasks()
}

// step returns the next provisioning change. The PVC has the finalizer from before its disk is created until a
// PersistentVolume refers to the disk.
func (c *claim) step(pvc *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) []command.Change {
	place := persistent.Place{Node: pvc.Annotations[storagehelpers.AnnSelectedNode], Disk: "pvc-" + string(pvc.UID)}
	provisioned := journal.MustGet[*corev1.PersistentVolume](c.hub, "", place.Disk) != nil || pvc.Spec.VolumeName == place.Disk
	pending := pvc.Spec.VolumeName == "" && pvc.DeletionTimestamp == nil
	builtInClass := class != nil && class.Provisioner == persistent.Provisioner
	needed := !provisioned && pending && builtInClass
	hasFinalizer := slices.Contains(pvc.Finalizers, persistent.Finalizer)
	updated := pvc.DeepCopy()
	switch unsupported := volumepolicy.Unfit(pvc); {
	case hasFinalizer && (provisioned || place.Node == ""):
		// The PersistentVolume has taken over the disk, or there is no node to clean up.
		delete(updated.Annotations, persistent.RefusedAnnotation)
		return []command.Change{removeFinalizer(pvc, updated)}
	case hasFinalizer && !needed:
		// Provisioning was abandoned, as for a deleted PVC. Remove the disk, unless its node is gone.
		done, _ := ensureTask(&c.tasks, removing, place.Disk, func(ctx context.Context) (*emptypb.Empty, error) {
			return callNode(ctx, c.disks, place.Node, messages.DisksClient.RemoveDisk, &messages.Disk{Id: place.Disk})
		})
		if done != nil || journal.MustGet[*corev1.Node](c.hub, "", place.Node) == nil {
			return []command.Change{removeFinalizer(pvc, updated)}
		}
	case !needed, unsupported != "" && unsupported == c.failure:
		// There is nothing to provision, or the unsupported spec was already reported.
	case unsupported != "":
		c.failure = unsupported
		return []command.Change{event(c.hub, pvc, corev1.EventTypeWarning, failureReasons[provisioning], unsupported, c.now)}
	case pvc.Spec.DataSourceRef != nil:
		// A volume populator fills a temporary PVC on the selected node, and then binds that PVC's volume to this one.
	case hasFinalizer && composelabels.IsManaged(pvc) && !c.hasNoOrphans():
	// A Compose app must not start on an empty volume beside its data.
	case hasFinalizer:
		return c.provision(pvc, class, place)
	case place.Node != "" && !metav1.HasAnnotation(pvc.ObjectMeta, storagehelpers.AnnStorageProvisioner):
		// Let Kubernetes' volume binder annotate the PVC first, or it emits a warning.
	case place.Node != "":
		// The scheduler has selected a node. Add the finalizer before creating the disk.
		updated.Finalizers = append(updated.Finalizers, persistent.Finalizer)
		return []command.Change{command.Replace(pvc, updated)}
	case metav1.HasAnnotation(pvc.ObjectMeta, persistent.RefusedAnnotation) && c.reachedOrRequeue(c.failedAt.Add(refusalTTL)):
		// No node is selected. Let the scheduler retry those on which provisioning failed.
		delete(updated.Annotations, persistent.RefusedAnnotation)
		return []command.Change{command.Replace(pvc, updated)}
	}
	return nil
}

// provision creates the disk on its node, and then the PersistentVolume.
func (c *claim) provision(pvc *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, place persistent.Place) []command.Change {
	parameters := persistent.ParametersFor(pvc, class)
	options, _ := volumepolicy.OptionsOf(parameters, nil) // validated by the API
	request := &messages.Disk{Id: place.Disk, Claim: pvc.Namespace + "/" + pvc.Name, Size: pvc.Spec.Resources.Requests.Storage().Value(), Thin: options.Thin}
	request.Unlimited = unlimitedIn(c.hub, pvc.Namespace, volumepolicy.Sizing{
		Size: *pvc.Spec.Resources.Requests.Storage(), Thin: options.Thin, Class: class.Name, Annotations: pvc.Annotations,
	})
	created, creation := ensureTask(&c.tasks, provisioning, place.Node+place.Disk, func(ctx context.Context) (*messages.Disk, error) {
		return callNode(ctx, c.disks, place.Node, messages.DisksClient.MakeDisk, request)
	})
	if creation.failedPermanently() && !c.bypassesScheduler() { // let the scheduler select another node
		c.failedAt, c.failure = c.now, creation.err.Error()
		updated := pvc.DeepCopy()
		delete(updated.Annotations, storagehelpers.AnnSelectedNode)
		// Append the node to the comma-separated list of those that failed.
		updated.Annotations[persistent.RefusedAnnotation] = strings.TrimPrefix(pvc.Annotations[persistent.RefusedAnnotation]+","+place.Node, ",")
		return []command.Change{removeFinalizer(pvc, updated), event(c.hub, pvc, corev1.EventTypeWarning, failureReasons[provisioning], c.failure, c.now)}
	}
	if created == nil {
		return nil // the call is still running, or will be retried
	}
	place.Path = created.Path
	s := persistent.Status{Place: place, Parameters: parameters, Labels: pvc.Labels, Annotations: volumepolicy.OptionsIn(pvc.Annotations)}
	for node := range strings.SplitSeq(pvc.Annotations[persistent.RefusedAnnotation], ",") {
		if node != "" && node != place.Node { // the node may have created a disk although its response was lost
			s.Waste = append(s.Waste, persistent.Place{Node: node, Disk: place.Disk}) // queues the disk for removal
		}
	}
	if owner := metav1.GetControllerOf(pvc); owner != nil && owner.Kind == "Pod" { // an ephemeral volume
		s.Parameters[volumepolicy.KeepDeleted] = "0"
	}
	return []command.Change{
		create(persistent.New(place.Disk, pvc, class, s)),
		event(c.hub, pvc, corev1.EventTypeNormal, "ProvisioningSucceeded", fmt.Sprintf("Successfully provisioned volume %s on node %s", place.Disk, place.Node), c.now),
	}
}

// bypassesScheduler reports whether a pod of the PVC already has its node, as that of a volume populator does. Nothing
// would select another node then.
func (c *claim) bypassesScheduler() bool {
	return slices.ContainsFunc(reconcile.NonTerminalPods(c.hub.Snapshot(), api.Claiming(c.key)), func(p *corev1.Pod) bool { return p.Spec.NodeName != "" })
}
