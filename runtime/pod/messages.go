// Package pod contains the pod logic that the node's actors share: their messages, and
// pure functions that follow the kubelet's rules. These functions convert a pod into
// runtime specifications, and runtime state into the pod's status.
package pod

import (
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Found is a pod's sandbox and containers as they exist in the runtime.
type Found struct {
	Sandbox    *container.Sandbox // nil: none
	Containers []container.Container
}

// Ending is the saved progress of a pod's termination. After a restart, a container that is in
// Hooked but not in Signaled runs its preStop hook again.
type Ending struct {
	Left     time.Duration // the remaining grace period
	Hooked   []string      // the containers whose preStop hook has started
	Signaled []string      // the containers that were sent their stop signal
}

// Messages between a pod worker, the actor that manages one pod on a node, and its parent, the workers actor.
type (
	// Hello is a child's request to its parent at every start or restart. The reply is Keep for a pod worker, and Run
	// for a container worker.
	Hello struct {
		Instance uint64 // distinguishes a pod worker from its instances before a restart
	}

	// Keep gives a pod worker its pod and the pod's existing runtime state.
	Keep struct {
		Instance uint64 // from the Hello that this replies to

		Pod     *corev1.Pod
		Gone    bool // see Desired
		Found   Found
		Sources api.Sources // the pod's ConfigMaps and Secrets
		Pending *Pending    // see Desired
	}

	// Desired is the pod's current object, with its ConfigMaps and Secrets. Gone means that the object was deleted, so
	// the pod must stop immediately. Pending is set if the node has not granted a resize; Pod then has the allocated
	// resources.
	Desired struct {
		Pod     *corev1.Pod
		Gone    bool
		Sources api.Sources
		Pending *Pending
	}

	// Look is an observation of the pod's runtime state. It may be stale, so a worker whose own state differs queries
	// the runtime.
	Look struct{ Found Found }

	// Report is a pod worker's status update. The reply is Written, once this report or a later one is stored.
	Report struct {
		UID      types.UID
		Status   *corev1.PodStatus
		Number   uint64
		Networks string // see [NetworkStatus]
	}

	// Written confirms that the Report with that number is stored.
	Written struct{ Number uint64 }

	// Ended reports that the pod has been cleaned up on this node, and only its object remains.
	Ended struct{ UID types.UID }

	// Note is recorded as an Event of the pod.
	Note struct {
		Type      string // Normal, Warning
		Reason    string
		Message   string
		Container string // empty for the pod as a whole
		Pod       *corev1.Pod
		At        time.Time
	}
)

// Messages between a pod worker and its children, the container workers, which manage one container each.
type (
	// Run gives a container worker its container and that container's existing state.
	Run struct {
		Pod     *corev1.Pod
		Name    string
		Found   []container.Container   // the runtime's containers with this name
		Old     *corev1.ContainerStatus // the stored status
		Sources api.Sources             // the pod's ConfigMaps and Secrets
		Done    bool                    // an init container that has already completed in this sandbox

		Checkpoint ContainerCheckpoint // zero if there is none
	}

	// Revise reports a change of the pod, or of its ConfigMaps or Secrets.
	Revise struct {
		Pod     *corev1.Pod
		Sources api.Sources
	}

	// Enter lets the worker create its container: the sandbox exists and volumes are mounted. Number exceeds that of
	// any earlier Enter or Leave.
	Enter struct {
		Number  uint64
		Addr    netip.Addr // of the pod
		Addr6   netip.Addr // the pod's IPv6 address, if any; Enter is repeated when a running pod gets one
		Volumes VolumePaths
		CDI     []string // the devices of the container's ResourceClaims
	}

	// Leave announces that the sandbox must be re-created. The container must stop within Grace, and an init container
	// runs again in the new sandbox. The reply is a ContainerReport with Left set to Number.
	Leave struct {
		Number uint64
		Grace  time.Duration
		Again  bool // restart the container whatever its policy, even if it has already exited
	}

	// Stop terminates the container for good, within Grace. A further Stop can shorten the grace period.
	Stop struct {
		Grace    time.Duration
		Hooked   bool // the preStop hook was started before the agent or worker restarted
		Signaled bool // the stop signal was sent before such a restart
		SkipHook bool // its preStop hook is not started
		Shutdown bool // the pod has not finished, and stops because its node does

		HoldSignal bool // only the preStop hook runs; the stop signal and SIGKILL wait for a Stop without HoldSignal
	}

	// Seen is an observation of one container's runtime state. Like Look, it may be stale.
	Seen struct{ Found []container.Container }

	// ContainerReport is a container worker's update to its pod worker.
	ContainerReport struct {
		Status   corev1.ContainerStatus
		Over     bool   // the container has exited, and its policy allows no restart
		Lost     uint64 // the number of an Enter whose sandbox is missing
		Left     uint64 // the number of the Leave for which the container has stopped
		All      bool   // its exit requires all containers to restart; set until a Leave
		Stopped  bool   // it has stopped for good
		Hooked   bool   // the preStop hook for Stop has started
		Signaled bool   // the signal for Stop was sent, or is not needed

		ID      string    // the runtime's ID of the container in Status
		Since   time.Time // when it started
		Adopted bool      // it was already running when the worker started
		Ending  bool      // it is being stopped, for any reason
		Heals   bool      // it was killed for failing a probe, and restarts whatever its exit code

		ImageProbe *corev1.Probe // the readiness probe from its image, if it uses that

		Grant *Grant // its current resources; nil unless it is running
		Hitch string // why a resize cannot be applied
	}

	// Health is a probe's verdict on the container.
	Health struct {
		ID      string // the container that was probed
		Kind    ProbeKind
		Healthy bool
	}
)

// Messages from a pod worker to a probe actor.
type (
	// Examine starts probing a container, replacing any earlier target. Verdicts are reported as Health.
	Examine struct {
		Kind    ProbeKind
		Target  Target
		Since   time.Time // when the container started
		Adopted bool      // it was running before its worker started, so the first probe is not urgent

		// FromImage means that the probe is an image's HEALTHCHECK, whose period was not chosen to delay traffic.
		FromImage bool
	}

	// Rest stops probing.
	Rest struct{}
)

// Messages of the proxy actor, which does kube-proxy's job.
type (
	// Withdraw waits until none of this node's Service rules routes to a pod, except as a fallback for a Service with
	// no other endpoint. The reply is Withdrawn, immediately if the pod backs no Service.
	Withdraw struct{ UID types.UID }

	// Withdrawn is the reply to Withdraw.
	Withdrawn struct{ UID types.UID }
)

// Messages of the policies actor.
type (
	// Isolate waits until the NetworkPolicies that select a pod are enforced for its sandbox's addresses. The reply is
	// Isolated.
	Isolate struct {
		Pod   *corev1.Pod
		Addr  netip.Addr
		Addr6 netip.Addr // invalid unless the sandbox has an IPv6 address
	}

	// Isolated is the reply to Isolate. If Err is set, the policies are not enforced and the sender must retry.
	Isolated struct {
		Addr  netip.Addr
		Addr6 netip.Addr
		Err   error
	}

	// Release reports that a pod's sandbox was removed.
	Release struct{ UID types.UID }
)

// Messages of the images actor.
type (
	// FindImage requests a pod's image according to its pull policy, and replaces the sender's previous request. The
	// reply is ImageFound, preceded by ImagePulling if a pull is needed. ImageFound is sent again if an unavailable
	// image later arrives by other means.
	FindImage struct {
		Name   string
		Policy corev1.PullPolicy
		Pod    *corev1.Pod
	}

	// ProvideImage is FindImage for a pod that does not exist yet.
	ProvideImage struct {
		Name      string
		Policy    corev1.PullPolicy
		Namespace string
		Secrets   []*corev1.Secret // its imagePullSecrets
	}

	// PullImage pulls an image even if it is present. The replies are ImagePulling, periodic ImageSteps, and
	// ImageFound.
	PullImage struct {
		Name string
		Auth container.Auth
	}

	// ImagePulling reports that a pull has started or is queued.
	ImagePulling struct {
		Name    string
		Lacking []string // the imagePullSecrets that do not exist
	}

	// ImageStep reports the progress of a pull.
	ImageStep struct {
		Name string
		Step container.Step
	}

	// ImageFound is the final reply to FindImage and PullImage. Asked is set for the result of a pull, whose duration
	// is Took, and unset for a local lookup. Err is container.ErrNotFound if the image does not exist.
	ImageFound struct {
		Name  string
		Image container.Image
		Asked bool
		Took  time.Duration
		Err   error
	}

	// ImagesLoaded notifies the images actor that images were imported.
	ImagesLoaded struct{}
)

// Messages of the volumes actor.
type (
	// Mount sets up a pod's volumes. Repeating it updates their files from Sources. The reply is Mounted.
	Mount struct {
		Pod     *corev1.Pod
		Sources api.Sources
	}

	// Mounted is the reply to Mount. Err joins the errors of all volumes.
	Mounted struct {
		UID     types.UID
		Volumes VolumePaths // nil if Err concerns the whole pod
		Err     error
	}

	// Unmount tears down a pod's volumes. The reply is Unmounted.
	Unmount struct{ UID types.UID }

	// Unmounted is the reply to Unmount.
	Unmounted struct {
		UID types.UID
		Err error
	}

	// Volumes requests the pods that have volumes on this node. The reply is VolumesOf.
	Volumes struct{}

	// VolumesOf is the reply to Volumes.
	VolumesOf struct {
		UIDs []types.UID
		Err  error
	}
)
