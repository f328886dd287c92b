package volumeaccess

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/keptvolumes"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// bindTimeout bounds the wait for a PVC to be bound.
const bindTimeout = time.Minute

// DeletedVolumes implements [volumedata.DeletedVolumesServer].
type DeletedVolumes struct {
	volumedata.UnimplementedDeletedVolumesServer
	Server *Server
}

// ListKeptData implements [volumedata.DeletedVolumesServer].
func (d DeletedVolumes) ListKeptData(ctx context.Context, m *volumedata.KeptDataQuery) (*volumedata.KeptDataList, error) {
	if d.Server.config.Worker {
		return nil, status.Error(codes.PermissionDenied, rights.OfMachine)
	}
	viewer := d.Server.config.Viewer(ctx)
	if err := viewer.Require(api.Key{Resource: api.Claims, Namespace: m.Namespace}); err != nil {
		return nil, err
	}
	end, err := viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer end()
	list := &volumedata.KeptDataList{}
	for _, v := range d.Server.keptVolumes(viewer, m.Namespace) {
		item := &volumedata.KeptData{
			Volume: v.PV.Name, Claim: &volumedata.ClaimName{Namespace: v.PV.Spec.ClaimRef.Namespace, Name: v.Claim()},
			Reason: string(v.Reason), Since: timestamppb.New(v.Time), EarlierNamespace: v.EarlierNamespace, LastDeletion: v.LastDeletion,
		}
		if v.Status.Labels[composelabels.ManagedBy] == composelabels.Manager {
			item.Project = v.Status.Labels[composelabels.Project]
		}
		list.Items = append(list.Items, item)
	}
	return list, nil
}

func (s *Server) keptVolumes(viewer *rights.Viewer, namespace string) []keptvolumes.Volume {
	return keptvolumes.Find(s.config.Hub.Snapshot(), keptvolumes.Query{Namespace: namespace, Admin: viewer.Unrestricted(), Now: time.Now()})
}

// UndeleteClaim implements [volumedata.DeletedVolumesServer].
func (d DeletedVolumes) UndeleteClaim(ctx context.Context, m *volumedata.Undeletion) (*volumedata.ClaimUndeleted, error) {
	viewer, end, err := d.Server.authorize(ctx, m.Claim, "get", "create", "update")
	if err != nil {
		return nil, err
	}
	defer end()
	claim := m.Claim.Namespace + "/" + m.Claim.Name
	result, err := d.Server.undelete(ctx, viewer, m)
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot undelete PVC %s: %v", claim, err)
	}
	d.Server.config.Log.Info("undeleted a PVC", "claim", claim, "volume", m.Volume, "user", userOf(ctx))
	return result, nil
}

func (s *Server) undelete(ctx context.Context, viewer *rights.Viewer, m *volumedata.Undeletion) (*volumedata.ClaimUndeleted, error) {
	claim, err := s.config.API.PersistentVolumeClaims(m.Claim.Namespace).Get(ctx, m.Claim.Name, metav1.GetOptions{})
	exists := err == nil
	if !exists && !apierrors.IsNotFound(err) {
		return nil, err
	}
	if m.Volume == "" {
		if !exists || claim.DeletionTimestamp == nil {
			return nil, errors.New("it has no pending deletion: repeat the command")
		}
		node, err := s.runUndelete(ctx, m.Claim, persistent.Request{})
		return &volumedata.ClaimUndeleted{Node: node}, err
	}
	all := s.keptVolumes(viewer, m.Claim.Namespace)
	i := slices.IndexFunc(all, func(v keptvolumes.Volume) bool { return v.PV.Name == m.Volume })
	if i < 0 {
		return nil, fmt.Errorf(`its namespace has no kept volume %s: "troupe volume ls -o wide" lists the kept data`, m.Volume)
	}
	kept := all[i]
	switch {
	case !exists:
		return &volumedata.ClaimUndeleted{Node: kept.Status.Node}, s.recreateClaim(ctx, m.Claim, kept)
	case m.CreateOnly:
		return nil, errors.New("it already exists: choose another name")
	case !viewer.Unrestricted() && !coversVolume(claim, kept.PV):
		return nil, fmt.Errorf("the kept volume has %s of the StorageClass %s, which the present PVC does not request: expand that PVC, or recover the data as a second one with --as",
			kept.PV.Spec.Capacity.Storage(), kept.PV.Spec.StorageClassName)
	case claim.Spec.VolumeName == kept.PV.Name: // the user has created a PVC that names the volume
		return &volumedata.ClaimUndeleted{Node: kept.Status.Node}, s.reserveVolume(ctx, claim, kept)
	}
	node, err := s.runUndelete(ctx, m.Claim, persistent.Request{Volume: kept.PV.Name, Node: kept.Status.Node, Disk: kept.Status.Disk})
	return &volumedata.ClaimUndeleted{Node: node, Replaced: claim.Spec.VolumeName != ""}, err
}

// coversVolume reports whether quotas already count what a PVC would use with the data of pv.
func coversVolume(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	sameClass := storagehelpers.GetPersistentVolumeClaimClass(claim) == pv.Spec.StorageClassName
	return sameClass && claim.Spec.Resources.Requests.Storage().Cmp(*pv.Spec.Capacity.Storage()) >= 0
}

// recreateClaim creates a PVC for a kept volume, and waits until it is bound.
func (s *Server) recreateClaim(ctx context.Context, name *volumedata.ClaimName, kept keptvolumes.Volume) error {
	claims := s.config.API.PersistentVolumeClaims(name.Namespace)
	claim := persistent.ClaimFor(kept.PV, kept.Status, name.Namespace, name.Name)
	if _, err := claims.Create(ctx, claim, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err != nil {
		return err
	}
	// A reserved volume does not expire, and any PVC of that name could take it, so the client must not interrupt this.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), bindTimeout)
	defer cancel()
	if err := s.reserveVolume(ctx, claim, kept); err != nil {
		return err
	}
	if _, err := claims.Create(ctx, claim, metav1.CreateOptions{}); err != nil {
		return errors.Join(err, s.cancelReservation(ctx, kept))
	}
	if composelabels.IsManaged(claim) {
		if _, err := claims.Patch(ctx, claim.Name, types.MergePatchType, composeOwnership(claim), metav1.PatchOptions{}); err != nil {
			return err
		}
	}
	err := poll(ctx, func(ctx context.Context) (bool, error) {
		created, err := claims.Get(ctx, claim.Name, metav1.GetOptions{})
		return err == nil && created.Status.Phase == corev1.ClaimBound, err
	})
	if err != nil {
		return fmt.Errorf(`it was created, but is not bound yet: "troupe why pvc %s" shows the reason`, claim.Name)
	}
	return nil
}

// reserveVolume lets claim bind a kept volume. If claim has not been created yet, any PVC of its name can.
func (s *Server) reserveVolume(ctx context.Context, claim *corev1.PersistentVolumeClaim, kept keptvolumes.Volume) error {
	return s.updateVolume(ctx, kept.PV.Name, func(pv *corev1.PersistentVolume, status *persistent.Status) error {
		sameClaim := pv.Spec.ClaimRef != nil && *pv.Spec.ClaimRef == *kept.PV.Spec.ClaimRef
		if !sameClaim || !keptvolumes.HasKeptData(pv, *status) {
			return fmt.Errorf("volume %s is no longer kept", pv.Name)
		}
		pv.Spec.ClaimRef = &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID}
		status.Undeleted = persistent.Undeletion{Deleted: kept.Time, NamespaceUID: status.NamespaceUID}
		return nil
	})
}

// cancelReservation undoes reserveVolume, unless a PVC has bound the volume.
func (s *Server) cancelReservation(ctx context.Context, kept keptvolumes.Volume) error {
	return s.updateVolume(ctx, kept.PV.Name, func(pv *corev1.PersistentVolume, _ *persistent.Status) error {
		if pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == "" {
			pv.Spec.ClaimRef = kept.PV.Spec.ClaimRef
		}
		return nil
	})
}

func (s *Server) updateVolume(ctx context.Context, name string, change func(*corev1.PersistentVolume, *persistent.Status) error) error {
	return retry.RetryOnConflict(writeRetries, func() error {
		pv, err := s.config.API.PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		status, err := persistent.StatusOf(pv)
		if err != nil {
			return err
		}
		if err := change(pv, &status); err != nil {
			return err
		}
		_, err = s.config.API.PersistentVolumes().Update(ctx, persistent.With(pv, status), metav1.UpdateOptions{})
		return err
	})
}

// composeOwnership returns the patch that makes "troupe compose up" the only manager of its annotations on a PVC. It
// could not remove them otherwise.
func composeOwnership(claim *corev1.PersistentVolumeClaim) []byte {
	type object = map[string]any
	annotations := object{}
	for name := range claim.Annotations {
		if strings.HasPrefix(name, composelabels.AnnotationPrefix) {
			annotations["f:"+name] = object{}
		}
	}
	entry := object{
		"manager": composelabels.Manager, "operation": metav1.ManagedFieldsOperationApply, "apiVersion": "v1",
		"fieldsType": "FieldsV1", "fieldsV1": object{"f:metadata": object{"f:annotations": annotations}},
	}
	patch, _ := json.Marshal(object{"metadata": object{"managedFields": []object{entry}}}) // cannot fail for maps and strings
	return patch
}

// runUndelete has the actor of an existing PVC's volume carry out r, and returns the node that then has the data.
func (s *Server) runUndelete(ctx context.Context, name *volumedata.ClaimName, r persistent.Request) (node string, err error) {
	r.ID, r.Verb = rand.Text(), persistent.Undelete
	j := &job{volumes: s.config.API.PersistentVolumes(), id: r.ID}
	s.awaitProvisioning(ctx, name)
	raced := func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
	if err := retry.OnError(writeRetries, raced, func() (err error) {
		j.volume, err = s.submitUndelete(ctx, name, r)
		return err
	}); err != nil {
		return "", err
	}
	err = poll(ctx, func(ctx context.Context) (bool, error) {
		_, status, err := j.read(ctx)
		node = status.Node
		return false, err
	})
	if errors.Is(err, errCompleted) {
		return node, nil
	}
	return "", err
}

// awaitProvisioning waits for a volume that is being provisioned for a pod.
func (s *Server) awaitProvisioning(ctx context.Context, name *volumedata.ClaimName) {
	_ = wait.PollUntilContextTimeout(ctx, pollInterval, bindTimeout, true, func(ctx context.Context) (bool, error) { // submitUndelete reports any error
		v, err := s.lookUp(ctx, name)
		return err != nil || v.pv != nil || v.claim.Annotations[storagehelpers.AnnSelectedNode] == "", nil
	})
}

// submitUndelete stores r in the PVC's PersistentVolume, which it creates if necessary, and returns that volume's name.
func (s *Server) submitUndelete(ctx context.Context, name *volumedata.ClaimName, r persistent.Request) (string, error) {
	v, err := s.lookUp(ctx, name)
	if err != nil {
		return "", err
	}
	if v.pv == nil {
		pv, err := s.newVolume(v.claim, r.Node)
		if err != nil {
			return "", err
		}
		persistent.Ask(pv, r)
		_, err = s.config.API.PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
		return pv.Name, err
	}
	if busy := persistent.RequestOf(v.pv); busy != nil {
		return "", fmt.Errorf("its %s is in progress: wait for it", busy.Verb)
	}
	persistent.Ask(v.pv, r)
	_, err = s.config.API.PersistentVolumes().Update(ctx, v.pv, metav1.UpdateOptions{})
	return v.pv.Name, err
}
