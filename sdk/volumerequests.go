package sdk

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/api/persistent"
)

// ErrVolumeNotManaged means that a PersistentVolumeClaim is not bound yet, or that its volume
// does not belong to Troupe's built-in storage.
var ErrVolumeNotManaged = errors.New("no Troupe-managed volume")

// VolumeError is an operation on a volume that the cluster accepted but could not complete.
// The volume is unchanged.
type VolumeError struct {
	Operation        string // "backup", "restore", "move", "failover" or "adopt"
	Namespace, Claim string
	Message          string // the cause, for people
}

// Error implements the error interface.
func (e *VolumeError) Error() string {
	return fmt.Sprintf("the %s of PVC %s/%s failed, and the PVC is unchanged: %s", e.Operation, e.Namespace, e.Claim, e.Message)
}

// VolumeResult describes a completed operation on the volume of a PersistentVolumeClaim.
//
// The operations run in the cluster, one at a time for each volume: a second one fails with
// [ErrConflict]. They survive agent restarts. If the caller's context ends first, the error
// also matches [ErrOutcomeUnknown], and the operation continues unless
// [Client.CancelVolumeOperation] stops it. [WithID] has no effect on them.
type VolumeResult struct {
	Claim    string        // the name of the PVC
	Node     string        // the node that now has the data
	Backup   string        // the ID of the backup that was written or restored
	AsOf     time.Time     // when the backup or the standby copy was taken; zero if unknown
	Bytes    int64         // the size of the files
	Sent     int64         // the bytes that were transferred or stored
	Duration time.Duration // of the transfer
	Paused   time.Duration // how long no pod could write to the volume
	Warning  string        // set if all backups of the volume are on the node that has its data
	Renamed  string        // after the restore of a host path: where its previous files are
}

const (
	volumePollInterval = 100 * time.Millisecond
	volumeOutageLimit  = time.Minute // covers an agent restart or a leader election
)

// managedVolume is a PersistentVolume of Troupe's provisioner, with its decoded status.
type managedVolume struct {
	*corev1.PersistentVolume
	status persistent.Status
}

// pvClient and pvcClient are not methods, because every user of a Client would then compile their generic results.
func pvClient(c *Client) Objects[*corev1.PersistentVolume] { return For[*corev1.PersistentVolume](c) }

func pvcClient(c *Client, namespace string) Objects[*corev1.PersistentVolumeClaim] {
	return For[*corev1.PersistentVolumeClaim](c).Namespace(namespace)
}

// withoutID drops the caller's idempotency key, which can identify only a single write.
func withoutID(ctx context.Context) context.Context { return WithID(ctx, "") }

// volumeOf returns the managed volume that is bound to a PVC.
func (c *Client) volumeOf(ctx context.Context, namespace, name string) (v managedVolume, err error) {
	if err := checkName("PVC", namespace, name); err != nil {
		return v, err
	}
	if persistent.IsHostPathName(name) {
		return c.hostPathRecord(ctx, namespace, name)
	}
	claim, err := pvcClient(c, namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return v, err
	}
	if claim.Status.Phase != corev1.ClaimBound {
		return v, fmt.Errorf("PVC %s has %w yet: \"troupe why pvc %[1]s\" shows the reason", name, ErrVolumeNotManaged)
	}
	if v.PersistentVolume, err = pvClient(c).Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{}); err != nil {
		return v, err
	}
	if !persistent.Ours(v.PersistentVolume) || v.Spec.ClaimRef == nil {
		return v, fmt.Errorf("PVC %s has %w: this operation requires a StorageClass with the provisioner %s", name, ErrVolumeNotManaged, persistent.Provisioner)
	}
	v.status, err = persistent.StatusOf(v.PersistentVolume)
	return v, err
}

// runVolumeRequest stores a request on a PersistentVolume and waits for its outcome.
func (c *Client) runVolumeRequest(ctx context.Context, volume *corev1.PersistentVolume, r persistent.Request) (*VolumeResult, error) {
	h := persistent.HostPathOf(volume)
	if h != nil {
		if err := c.checkLeaderHandlesHostPaths(ctx); err != nil {
			return nil, err
		}
	}
	r.ID = rand.Text()
	claim, fullName := volume.Spec.ClaimRef, persistent.ClaimOf(volume)
	if _, err := pvClient(c).Modify(withoutID(ctx), volume.Name, func(pv *corev1.PersistentVolume) error {
		if busy := persistent.RequestOf(pv); busy != nil && busy.ID != r.ID {
			return classifiedf(ErrConflict, "PVC %s has a %s in progress: wait for it, or stop it with \"troupe volume cancel\"", fullName, busy.Verb)
		}
		persistent.Ask(pv, r) // sets the annotation that the volume's controller acts on
		return nil
	}); err != nil {
		return nil, err
	}
	s, err := c.awaitVolumeRequest(ctx, volume.Name, r.ID)
	switch {
	case err != nil:
		return nil, classifiedf(ErrOutcomeUnknown, "the %s of PVC %s might still be running (check \"troupe volume ls\"): %w", r.Verb, fullName, err)
	case s.Outcome == nil || s.Outcome.ID != r.ID:
		return nil, classifiedf(ErrOutcomeUnknown, "another request followed the %s of PVC %s: see the PVC's events for the result", r.Verb, fullName)
	case s.Outcome.Error != "" && h != nil:
		return nil, fmt.Errorf("the %s of %s failed: %s", r.Verb, h, s.Outcome.Error)
	case s.Outcome.Error != "":
		return nil, &VolumeError{Operation: string(r.Verb), Namespace: claim.Namespace, Claim: claim.Name, Message: s.Outcome.Error}
	}
	f := s.Outcome.Figures
	result := &VolumeResult{Claim: claim.Name, Node: s.Node, Backup: f.Backup, Bytes: f.Bytes, Sent: f.Sent, Duration: f.Took, Paused: f.Paused, Renamed: f.Renamed}
	if f.Moment.Unix() != 0 { // the Unix epoch marks a standby copy that was rolled back
		result.AsOf = f.Moment
	}
	result.Warning = s.BackupWarning(func(name string) *corev1.Secret {
		secret, _ := c.BackupRepository(ctx, name) // an unreadable repository gives no warning
		return secret
	})
	return result, nil
}

// awaitVolumeRequest returns a volume's status once the request is neither pending nor running.
// It polls, so that the user needs no permission to watch PersistentVolumes.
func (c *Client) awaitVolumeRequest(ctx context.Context, volume, id string) (s persistent.Status, err error) {
	lastRead := time.Now()
	const immediate = false
	err = wait.PollUntilContextCancel(ctx, volumePollInterval, immediate, func(ctx context.Context) (bool, error) {
		pv, err := pvClient(c).Get(ctx, volume, metav1.GetOptions{})
		if err != nil {
			permanent := errors.Is(err, ErrNotFound) || errors.Is(err, ErrClosed)
			if permanent || time.Since(lastRead) > volumeOutageLimit {
				return false, err
			}
			return false, nil
		}
		lastRead = time.Now()
		s, err = persistent.StatusOf(pv)
		request := persistent.RequestOf(pv)
		pending := request != nil && request.ID == id
		running := s.Job != nil && s.Job.ID == id
		return !pending && !running, err
	})
	return s, err
}

// CancelVolumeOperation cancels the running operation of a PersistentVolumeClaim and returns its
// name, such as "backup". It returns [ErrConflict] if there is none.
func (c *Client) CancelVolumeOperation(ctx context.Context, namespace, claim string) (operation string, err error) {
	volume, err := c.volumeOf(ctx, namespace, claim)
	if err != nil {
		return "", err
	}
	_, err = pvClient(c).Modify(withoutID(ctx), volume.Name, func(pv *corev1.PersistentVolume) error {
		request := persistent.RequestOf(pv)
		if request == nil {
			return classifiedf(ErrConflict, "PVC %s has no operation in progress", claim)
		}
		operation = string(request.Verb)
		delete(pv.Annotations, persistent.RequestAnnotation)
		return nil
	})
	return operation, err
}
