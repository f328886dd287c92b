package volume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/component-helpers/storage/ephemeral"
	kvolume "k8s.io/kubernetes/pkg/volume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/volume/external"
	"github.com/troupe-sh/troupe/runtime/volume/health"
)

// Storage provides the volumes that are backed by Troupe's disks or by external storage.
type Storage struct {
	API      clientcorev1.CoreV1Interface // authenticated as this node; reads current state, not a replica
	Disks    *disk.Store                  // the data of Troupe's built-in volumes, one "disk" each
	External *external.Volumes            // CSI, NFS, iSCSI and other volumes, which the mounter process mounts
	Log      *slog.Logger
	// RunDir has a file UID/CLAIM, containing the PersistentVolume's name, for each disk that the API has granted
	// since boot. Earlier grants are invalid, because the volume may have failed over while the node was down.
	RunDir string
	// Counts reports whether the cluster still considers a pod to be on this node.
	Counts func(types.UID) bool
	// Pod returns a pod of this node from the node's replica, or nil. If it is unset, no pod waits for a terminating one.
	Pod func(types.UID) *corev1.Pod

	writers sync.Map // by pod UID: []Writer
	checker health.Checker
}

// claimWait is how long one attempt waits for the API, and for terminating pods to release the volume.
const claimWait = 10 * time.Second

// needsStorage reports whether [Storage] provides v.
func needsStorage(v corev1.Volume) bool {
	return v.PersistentVolumeClaim != nil || v.Ephemeral != nil || v.CSI != nil || v.NFS != nil || v.ISCSI != nil
}

// setup mounts p's Storage volumes, and adds them to all by name. One failure does not stop the others.
func (s *Storage) setup(ctx context.Context, p *corev1.Pod, all pod.VolumePaths) (errs []error) {
	var others []corev1.Volume // not built in, so left to s.External
	for _, v := range p.Spec.Volumes {
		if !needsStorage(v) {
			continue
		}
		path, err := s.mountBuiltIn(ctx, p, v)
		switch {
		case err != nil:
			errs = append(errs, setupFailed(v, err))
		case path == "":
			others = append(others, v)
		default:
			all[v.Name] = pod.VolumePath{Path: path, ReadOnly: claimedReadOnly(v)}
		}
	}
	if len(others) == 0 {
		return errs
	}
	mounts, err := s.External.Mount(ctx, podForMounter(p, others))
	if err != nil {
		errs = append(errs, err)
	}
	for _, v := range others {
		if m, ok := mounts[v.Name]; ok {
			all[v.Name] = pod.VolumePath{Path: m.Path, ReadOnly: m.ReadOnly || claimedReadOnly(v)}
		} else if err == nil {
			errs = append(errs, setupFailed(v, errors.New("it is not mounted yet")))
		}
	}
	return errs
}

func claimedReadOnly(v corev1.Volume) bool {
	return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
}

// mountsAndDevices returns the uses of v. It omits those of ephemeral containers in the wrong mode, which
// [Volumes.Mounts] rejects: such a container cannot be removed, and would block the whole pod after a reboot.
func mountsAndDevices(p *corev1.Pod, v corev1.Volume) (mounts []corev1.VolumeMount, devices []corev1.VolumeDevice) {
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		mounts = append(mounts, c.VolumeMounts...)
		devices = append(devices, c.VolumeDevices...)
	}
	for _, c := range p.Spec.EphemeralContainers {
		if isBlock(p, v.Name) {
			devices = append(devices, c.VolumeDevices...)
		} else {
			mounts = append(mounts, c.VolumeMounts...)
		}
	}
	return slices.DeleteFunc(mounts, func(m corev1.VolumeMount) bool { return m.Name != v.Name }),
		slices.DeleteFunc(devices, func(d corev1.VolumeDevice) bool { return d.Name != v.Name })
}

// podForMounter returns a minimal copy of p that has only the given volumes.
func podForMounter(p *corev1.Pod, volumes []corev1.Volume) *corev1.Pod {
	var c corev1.Container
	for _, v := range volumes {
		mounts, devices := mountsAndDevices(p, v)
		c.VolumeMounts = append(c.VolumeMounts, mounts...)
		c.VolumeDevices = append(c.VolumeDevices, devices...)
	}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		Spec: corev1.PodSpec{
			NodeName: p.Spec.NodeName, ServiceAccountName: p.Spec.ServiceAccountName, SecurityContext: p.Spec.SecurityContext,
			Priority: p.Spec.Priority, Volumes: volumes, Containers: []corev1.Container{c},
		},
	}
}

// mountBuiltIn mounts v if it is a built-in volume, whose data is a "disk" in the node's [disk.Store]. Otherwise it
// returns an empty path. It skips the API if the pod already uses the disk and has been granted it since boot.
func (s *Storage) mountBuiltIn(ctx context.Context, p *corev1.Pod, v corev1.Volume) (path string, err error) {
	user := disk.User{Pod: p.UID, Namespace: p.Namespace, Claim: api.ClaimOf(p, &v), Fenced: api.AtMostOnce(p)}
	id, hasDisk := s.Disks.Of(user)
	if !hasDisk && (user.Claim == "" || s.External.Has(p.UID, v.Name)) {
		return "", nil
	}
	grantFile := filepath.Join(s.RunDir, string(p.UID), user.Claim)
	g := grant{disk: id}
	if _, err := os.Stat(grantFile); err != nil || !hasDisk {
		if g, err = s.findGrant(ctx, p, v); g.disk == "" || err != nil {
			return "", err
		}
		if hasDisk && g.disk != id {
			return "", errors.New("the volume's data was replaced after this pod mounted it")
		}
		if err := errors.Join(os.MkdirAll(filepath.Dir(grantFile), 0o700), os.WriteFile(grantFile, []byte(g.volume), 0o600)); err != nil {
			return "", err
		}
	}
	path = s.Disks.Path(g.disk)
	// Use mounts the disk, and calls the function only if the pod does not use the disk yet. fsGroup is therefore
	// applied once per pod.
	err = s.Disks.Use(g.disk, user, func() error {
		// Another pod may have taken the disk since findGrant.
		if err := s.checkUsers(p, v, g, s.Disks.Users(g.disk)); err != nil {
			return err
		}
		c := p.Spec.SecurityContext
		if c == nil || claimedReadOnly(v) {
			return nil
		}
		return kvolume.NewVolumeOwnership(writable{}, path, c.FSGroup, c.FSGroupChangePolicy, nil).ChangePermissions()
	})
	if errors.Is(err, disk.ErrNotFound) {
		err = fmt.Errorf("%w, and Troupe does not replace it with an empty volume: \"troupe why pvc %s\" shows whether to adopt orphaned data, fail over or restore a backup", err, user.Claim)
	}
	return path, err
}

// volumeName returns the name of the PersistentVolume that [Storage.mountBuiltIn] has mounted for v.
func (s *Storage) volumeName(ctx context.Context, p *corev1.Pod, v corev1.Volume) (string, error) {
	grantFile := filepath.Join(s.RunDir, string(p.UID), api.ClaimOf(p, &v))
	if name, err := os.ReadFile(grantFile); err != nil || len(name) > 0 {
		return string(name), err
	}
	ctx, cancel := context.WithTimeout(ctx, claimWait) // earlier releases left the file empty
	defer cancel()
	bound, err := s.boundVolume(ctx, p, v)
	if err != nil {
		return "", err
	}
	return bound.Name, os.WriteFile(grantFile, []byte(bound.Name), 0o600)
}

// writable implements the part of [kvolume.Mounter] that is needed to apply fsGroup.
type writable struct{ kvolume.Mounter }

// GetAttributes implements [kvolume.Mounter].
func (writable) GetAttributes() kvolume.Attributes { return kvolume.Attributes{Managed: true} }

// grant is a disk that a pod can use once no conflicting pod does.
type grant struct {
	disk      string
	volume    string // the name of its PersistentVolume
	exclusive bool   // its access mode is ReadWriteOncePod
}

// release unmounts a pod's volumes and deletes its grants.
func (s *Storage) release(ctx context.Context, uid types.UID) error {
	s.writers.Delete(uid)
	return errors.Join(s.Disks.Release(uid), os.RemoveAll(filepath.Join(s.RunDir, string(uid))), s.External.Unmount(ctx, uid))
}

// findGrant looks up the disk of v's PVC in the API, and waits for conflicting pods. The grant has no disk if the
// volume is not built in.
func (s *Storage) findGrant(ctx context.Context, p *corev1.Pod, v corev1.Volume) (g grant, err error) {
	ctx, cancel := context.WithTimeout(ctx, claimWait)
	defer cancel()
	bound, err := s.boundVolume(ctx, p, v)
	if err != nil {
		return g, err
	}
	if !persistent.Ours(bound) {
		return g, s.awaitExternalUsers(ctx, p, v, bound)
	}
	status, err := persistent.StatusOf(bound)
	_, devices := mountsAndDevices(p, v)
	switch {
	case err != nil:
		return g, err
	case len(devices) > 0:
		return g, errNotBlock
	case status.Node != p.Spec.NodeName:
		return g, fmt.Errorf("its data is on node %s: re-create the pod without nodeName", status.Node)
	case status.Held():
		return g, errors.New("it is being moved, restored or imported")
	case status.FailsOver() && !api.AtMostOnce(p):
		return g, fmt.Errorf("it uses automatic failover: add the annotation %s: \"true\" to the pod, or let Troupe schedule the pod", api.AtMostOnceAnnotation)
	}
	g = grant{disk: status.Disk, volume: bound.Name, exclusive: slices.Contains(bound.Spec.AccessModes, corev1.ReadWriteOncePod)}
	return g, s.awaitUsers(ctx, p, v, g, func() []types.UID { return s.Disks.Users(g.disk) })
}

func (s *Storage) boundVolume(ctx context.Context, p *corev1.Pod, v corev1.Volume) (*corev1.PersistentVolume, error) {
	claim, err := s.API.PersistentVolumeClaims(p.Namespace).Get(ctx, api.ClaimOf(p, &v), metav1.GetOptions{})
	if err == nil && v.Ephemeral != nil {
		err = ephemeral.VolumeIsForPod(p, claim)
	}
	if err != nil {
		return nil, err
	}
	if claim.Spec.VolumeName == "" {
		return nil, fmt.Errorf("PVC %s is not bound yet: run \"troupe why pvc %[1]s\" for the reason", claim.Name)
	}
	bound, err := s.API.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err == nil && (bound.Spec.ClaimRef == nil || bound.Spec.ClaimRef.UID != claim.UID) {
		err = fmt.Errorf("PVC %s refers to volume %s, which is not bound to it", claim.Name, bound.Name)
	}
	return bound, err
}
