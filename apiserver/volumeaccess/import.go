package volumeaccess

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

type importStream = grpc.BidiStreamingServer[volumedata.ImportPart, volumedata.ImportStep]

// ImportVolume implements [volumedata.VolumeDataServer]. It submits a request to the volume's actor, fills the
// disk (a new instance of the volume's data) that the actor creates, and has the actor switch to that disk.
func (s *Server) ImportVolume(stream importStream) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	target := first.GetVolume()
	viewer, end, err := s.authorize(ctx, target.GetClaim(), "get", "update")
	if err != nil {
		return err
	}
	defer end()
	u := &upload{client: stream, parts: receiveParts(stream, cancel), privileged: viewer.Unrestricted()}
	result, err := s.runImport(ctx, target, u)
	if err != nil {
		return status.Errorf(codes.FailedPrecondition, "cannot import into PVC %s/%s: %v", target.Claim.Namespace, target.Claim.Name, err)
	}
	return stream.Send(&volumedata.ImportStep{Result: result})
}

func (s *Server) runImport(ctx context.Context, target *volumedata.VolumeTarget, u *upload) (*volumedata.ImportResult, error) {
	if err := features.Check(s.config.Hub, features.VolumeImport); err != nil {
		return nil, err
	}
	if !target.DryRun {
		s.awaitExpansion(ctx, target.Claim)
	}
	j := &job{volumes: s.config.API.PersistentVolumes(), id: rand.Text()}
	var v volume
	raced := func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
	if err := retry.OnError(writeRetries, raced, func() (err error) {
		if v, err = s.lookUp(ctx, target.Claim); err != nil {
			return err
		}
		j.volume, err = s.submit(ctx, v, target, persistent.Request{ID: j.id, Verb: persistent.Import, Node: target.Node, Upload: persistent.Upload{User: userOf(ctx)}})
		return err
	}); err != nil {
		return nil, err
	}
	if target.DryRun {
		return &volumedata.ImportResult{}, nil
	}
	var result *volumedata.ImportResult
	err := j.run(ctx, func(ctx context.Context, next persistent.Place) error {
		return s.onNode(next.Node, func(disks volumedata.DiskDataClient) (err error) {
			result, err = u.relay(ctx, disks, next)
			return err
		})
	})
	if err == nil {
		result.Replaced = v.status.Disk != ""
	}
	return result, err
}

// expansionTimeout bounds the wait for an expansion that may never happen, as on a full node.
const expansionTimeout = 30 * time.Second

// awaitExpansion waits until a volume with data has the size that its PVC requests, because an
// import's disk gets the volume's size.
func (s *Server) awaitExpansion(ctx context.Context, claim *volumedata.ClaimName) {
	_ = wait.PollUntilContextTimeout(ctx, pollInterval, expansionTimeout, true, func(ctx context.Context) (bool, error) { // the import reports any error
		v, err := s.lookUp(ctx, claim)
		if err != nil || v.pv == nil || v.status.Disk == "" {
			return true, nil // nothing to wait for
		}
		requested := *v.claim.Spec.Resources.Requests.Storage()
		return v.pv.Spec.Capacity.Storage().Cmp(requested) >= 0, nil
	})
}

// submit stores r in the PVC's PersistentVolume, which it creates if necessary, and returns that volume's name.
func (s *Server) submit(ctx context.Context, v volume, target *volumedata.VolumeTarget, r persistent.Request) (name string, err error) {
	if v.claim.DeletionTimestamp != nil {
		return "", errors.New("it is being deleted")
	}
	var dryRun []string
	if target.DryRun {
		dryRun = []string{metav1.DryRunAll}
	}
	if v.pv == nil {
		pv, err := s.newVolume(v.claim, target.Node)
		if err != nil {
			return "", err
		}
		persistent.Ask(pv, r) // sets the request's annotation
		_, err = s.config.API.PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{DryRun: dryRun})
		return pv.Name, err
	}
	if err := s.checkReplaceable(ctx, v, target.Replace); err != nil {
		return "", err
	}
	// The PVC may have been expanded because an import did not fit. The actor expands only volumes with a disk.
	if requested := *v.claim.Spec.Resources.Requests.Storage(); v.status.Disk == "" && requested.Cmp(*v.pv.Spec.Capacity.Storage()) > 0 {
		v.pv.Spec.Capacity[corev1.ResourceStorage] = requested
	}
	persistent.Ask(v.pv, r)
	_, err = s.config.API.PersistentVolumes().Update(ctx, v.pv, metav1.UpdateOptions{DryRun: dryRun})
	return v.pv.Name, err
}

// newVolume returns a volume without a disk for a pending PVC. No pod can start on it until an import has succeeded.
func (s *Server) newVolume(claim *corev1.PersistentVolumeClaim, node string) (_ *corev1.PersistentVolume, err error) {
	className := storagehelpers.GetPersistentVolumeClaimClass(claim)
	class := journal.MustGet[*storagev1.StorageClass](s.config.Hub, "", className)
	switch unfit := volumepolicy.Unfit(claim); {
	case class == nil:
		return nil, fmt.Errorf("its StorageClass %q does not exist: create the class first", className)
	case class.Provisioner != persistent.Provisioner:
		return nil, errNotManaged
	case unfit != "":
		return nil, errors.New(unfit)
	case claim.Annotations[storagehelpers.AnnSelectedNode] != "":
		return nil, errors.New("it is being provisioned for a pod: stop the pod, wait until the PVC is bound, and import again")
	}
	if node, err = selectNode(s.config.Hub, claim, class, node); err != nil {
		return nil, err
	}
	initial := persistent.Status{Place: persistent.Place{Node: node}, Parameters: persistent.ParametersFor(claim, class), Labels: claim.Labels, Annotations: volumepolicy.OptionsIn(claim.Annotations)}
	return persistent.New(provisionedName(claim), claim, class, initial), nil
}

// checkReplaceable refuses early, before any space is reserved. The actor checks the pods again
// once it holds the volume, and it keeps the earlier data in any case.
func (s *Server) checkReplaceable(ctx context.Context, v volume, replace bool) error {
	switch busy := persistent.RequestOf(v.pv); {
	case busy != nil && busy.Verb == persistent.Import:
		return fmt.Errorf("another import is in progress: wait for it; if its server has failed, it is abandoned after %s", persistent.UploadTimeout)
	case busy != nil:
		return fmt.Errorf("a %s is in progress: wait for it", busy.Verb)
	case v.status.Disk == "":
		return nil
	}
	for _, p := range reconcile.NonTerminalPods(s.config.Hub.Snapshot(), api.Claiming(api.KeyOf(v.claim))) {
		if p.Spec.NodeName != "" && p.DeletionTimestamp == nil {
			return persistent.InUseError(p.Name)
		}
	}
	if replace {
		return nil
	}
	return s.onNode(v.status.Node, func(disks volumedata.DiskDataClient) error {
		switch content, err := disks.InspectDisk(ctx, &volumedata.DiskName{Id: v.status.Disk}); {
		case status.Code(err) == codes.Unavailable:
			return fmt.Errorf("%w; if it is lost, add --replace and choose another node with --to", nodeError(v.status.Node, err))
		case err != nil:
			return fmt.Errorf("cannot check that it is empty (%w): add --replace to import anyway", nodeError(v.status.Node, err))
		case !content.Empty:
			return errors.New("it is not empty: add --replace to replace its data, which is then kept like that of a deleted PVC")
		}
		return nil
	})
}
