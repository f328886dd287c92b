package ctrd

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/moby/sys/signal"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Labels of a container record, from which a restarted agent recovers the container.
const (
	labelSandbox     = "troupe.sh/sandbox"
	labelNamespace   = "troupe.sh/pod-namespace"
	labelPod         = "troupe.sh/pod-name"
	labelUID         = "troupe.sh/pod-uid"
	labelName        = "troupe.sh/container"
	labelAttempt     = "troupe.sh/attempt"
	labelHash        = "troupe.sh/hash"
	labelGrant       = "troupe.sh/grant" // the container's resources, as the pod spec states them
	labelImage       = "troupe.sh/image"
	labelImageID     = "troupe.sh/image-id"
	labelImageRef    = "troupe.sh/image-ref"
	labelLog         = "troupe.sh/log-path"
	labelLogRate     = "troupe.sh/log-rate"
	labelMessage     = "troupe.sh/message"
	labelStop        = "troupe.sh/stop-signal"
	labelGrace       = "troupe.sh/grace-period"
	labelGroup       = "troupe.sh/shim-group"
	labelCgroup      = "troupe.sh/cgroup"
	labelLease       = "troupe.sh/lease" // of an at-most-once pod: it runs only while the node holds its lease
	labelStdin       = "troupe.sh/stdin"
	labelTTY         = "troupe.sh/tty"
	labelSandboxInit = "troupe.sh/internal"       // the sandbox's PID 1, not a container of the pod
	labelMounted     = "troupe.sh/mounted-image-" // followed by an index

	labelHostRoot   = "troupe.sh/host-root" // the host UID of its root user, in a user namespace
	labelMountLabel = "troupe.sh/selinux-mount-label"

	// labelManagedSnapshot marks the snapshots that Troupe created and removes itself.
	labelManagedSnapshot = "troupe.sh/root"
	// labelGCRoot keeps containerd from collecting a snapshot that no container record refers to.
	labelGCRoot = "containerd.io/gc.root"

	// groupAnnotation makes shims serve several containers.
	groupAnnotation = "io.containerd.runc.v2.group"
)

// validID matches the identifiers that containerd accepts.
var validID = regexp.MustCompile(`^[A-Za-z0-9]+(?:[._-][A-Za-z0-9]+)*$`)

// labels returns the labels of the container's record.
func (p *plan) labels() map[string]string {
	l := map[string]string{
		labelSandbox: p.Sandbox, labelNamespace: p.Pod.Namespace, labelPod: p.Pod.Name, labelUID: p.Pod.UID,
		labelName: p.Name, labelAttempt: strconv.FormatUint(uint64(p.Attempt), 10), labelHash: p.Hash,
		labelGrant: p.Grant, labelImage: p.Image, labelImageID: p.storedImage.ID, labelImageRef: p.storedImage.Ref(p.Image), labelLog: p.LogPath, labelStop: p.stopSignal(),
		labelGrace: p.Grace.String(), labelGroup: p.shimGroup, labelCgroup: p.cgroup(), labelLogRate: strconv.FormatUint(logRate(p.Resources), 10),
	}
	l[labelImageConfig] = p.storedImage.ID
	if p.previous != nil { // the image may have lost its names
		l[labelImageRef] = p.previous.Labels[labelImageRef]
	}
	for key, set := range map[string]bool{labelStdin: p.Stdin, labelTTY: p.TTY, labelLease: p.Lease, labelMessage: p.messageFile != ""} {
		if set {
			l[key] = "true"
		}
	}
	if p.KeepVolumes {
		l[labelLasting] = lastingLabel(p.PodCreated)
	}
	if p.rootHostUID != 0 {
		l[labelHostRoot] = strconv.FormatUint(uint64(p.rootHostUID), 10)
	}
	for i, id := range p.mounted {
		l[labelMounted+strconv.Itoa(i)] = id
	}
	return l
}

// stopSignal returns the value of labelStop.
func (p *plan) stopSignal() string {
	if p.StopSignal != 0 {
		return strconv.Itoa(int(p.StopSignal))
	}
	return p.storedImage.stopSignal
}

func attemptOf(c containers.Container) uint32 {
	attempt, _ := strconv.ParseUint(c.Labels[labelAttempt], 10, 32) // 0 for foreign containers
	return uint32(attempt)
}

// fromRecord decodes a container record, which another client may have created.
func fromRecord(c containers.Container) container.Container {
	v := container.Container{
		ID: c.ID, Sandbox: c.Labels[labelSandbox], Name: c.Labels[labelName], Attempt: attemptOf(c), Hash: c.Labels[labelHash],
		Grant: c.Labels[labelGrant],
		Pod:   container.Pod{Namespace: c.Labels[labelNamespace], Name: c.Labels[labelPod], UID: c.Labels[labelUID]},
		Image: c.Labels[labelImage], ImageID: c.Labels[labelImageID], ImageRef: cmp.Or(c.Labels[labelImageRef], c.Labels[labelImageID]),
		State: container.Created, CreatedAt: c.CreatedAt, LogPath: c.Labels[labelLog], StopSignal: syscall.SIGTERM,
		Healthcheck: storedHealthcheck(c),
	}
	if sig, err := signal.ParseSignal(c.Labels[labelStop]); err == nil {
		v.StopSignal = sig
	}
	if v.Pod.UID != "" && c.Labels[labelLease] == "" { // earlier versions wrote no grace period
		v.Grace, _ = time.ParseDuration(cmp.Or(c.Labels[labelGrace], "30s"))
	}
	for key, image := range c.Labels {
		if strings.HasPrefix(key, labelMounted) {
			v.Mounted = append(v.Mounted, image)
		}
	}
	slices.Sort(v.Mounted)
	return v
}
