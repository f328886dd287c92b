package pod

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Kubernetes' reasons for container states and pod conditions.
const (
	ReasonCreating      = "ContainerCreating"
	ReasonInitializing  = "PodInitializing" // ContainerCreating of a pod with init containers
	ReasonCompleted     = "Completed"
	ReasonError         = "Error"
	ReasonOOMKilled     = "OOMKilled"
	ReasonStartError    = "StartError"
	ReasonUnknown       = "Unknown"                // the exit was not observed, because the node rebooted
	ReasonStatusUnknown = "ContainerStatusUnknown" // the container was removed

	reasonPodCompleted   = "PodCompleted"
	reasonPodFailed      = "PodFailed"
	reasonNotReady       = "ContainersNotReady"
	reasonNotInitialized = "ContainersNotInitialized"
	reasonGates          = "ReadinessGatesNotReady"
	reasonRestartingAll  = "RestartAllContainersStarted"
)

// The exit codes that are reported when the real one is unknown.
const (
	ExitLost      = 137 // the container is gone
	ExitUnknown   = 255 // the node rebooted
	ExitUnstarted = 128 // its command could not be run
)

// Time truncates t to the API's precision of one second.
func Time(t time.Time) metav1.Time {
	if t.IsZero() {
		return metav1.Time{}
	}
	return metav1.NewTime(t.Truncate(time.Second))
}

// Terminated returns the state of an exited container with its termination message.
func Terminated(c container.Container, message string) *corev1.ContainerStateTerminated {
	t := &corev1.ContainerStateTerminated{
		ExitCode:    int32(c.ExitCode),
		Reason:      ReasonError,
		Message:     message,
		StartedAt:   Time(c.StartedAt),
		FinishedAt:  Time(c.FinishedAt),
		ContainerID: FullID(c.ID),
	}
	switch {
	case !c.ExitKnown:
		t.ExitCode, t.Reason = ExitUnknown, ReasonUnknown
	case c.OOMKilled:
		t.Reason = ReasonOOMKilled
	case c.ExitCode == 0:
		t.Reason = ReasonCompleted
	}
	return t
}

// Lost returns the state of a container that has disappeared from the runtime.
func Lost(id string, started time.Time) *corev1.ContainerStateTerminated {
	return &corev1.ContainerStateTerminated{
		ExitCode:    ExitLost,
		Reason:      ReasonStatusUnknown,
		Message:     "The container could not be located when the pod was terminated",
		StartedAt:   Time(started),
		ContainerID: FullID(id),
	}
}

// Unstarted returns the state of a container whose command could not be run.
func Unstarted(id string, at time.Time, err error) *corev1.ContainerStateTerminated {
	return &corev1.ContainerStateTerminated{
		ExitCode:    ExitUnstarted,
		Reason:      ReasonStartError,
		Message:     err.Error(),
		StartedAt:   Time(time.Unix(0, 0)),
		FinishedAt:  Time(at),
		ContainerID: FullID(id),
	}
}

// FullID prefixes a container ID with the runtime's name.
func FullID(id string) string {
	if id == "" {
		return ""
	}
	return "containerd://" + id
}

// Completed returns the state of an init container that is gone from the runtime, but must have succeeded because
// a later container has started.
func Completed() *corev1.ContainerStateTerminated {
	return &corev1.ContainerStateTerminated{
		Reason:  ReasonCompleted,
		Message: "Unable to get init container status from container runtime and pod has been initialized, treat it as exited normally",
	}
}

// Restarts reports whether a container that exited with code is restarted. Successful init containers and
// ephemeral containers never are, whatever the pod's policy.
func Restarts(p *corev1.Pod, c *corev1.Container, code int32) bool {
	role := PartOf(p, c.Name).Role
	initSucceeded := role == Init && code == 0
	if initSucceeded || role == Ephemeral {
		return false
	}
	return podutil.ContainerShouldRestart(*c, p.Spec, code)
}

// RestartsAll reports whether code matches a RestartAllContainers rule of c.
func RestartsAll(c *corev1.Container, code int32) bool {
	rule, ok := podutil.FindMatchingContainerRestartRule(*c, code)
	return ok && rule.Action == corev1.ContainerRestartRuleActionRestartAllContainers
}

// ContainerStatus returns a container's initial waiting status, with the restart count and last state of old.
func ContainerStatus(p *corev1.Pod, c *corev1.Container, old *corev1.ContainerStatus) corev1.ContainerStatus {
	reason := ReasonCreating
	if len(p.Spec.InitContainers) > 0 {
		reason = ReasonInitializing
	}
	s := corev1.ContainerStatus{
		Name:  c.Name,
		Image: c.Image,
		State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}},
	}
	if PartOf(p, c.Name).Role != Ephemeral { // started is not set for ephemeral containers
		s.Started = new(false)
	}
	for _, v := range c.VolumeMounts {
		mount := corev1.VolumeMountStatus{Name: v.Name, MountPath: v.MountPath, ReadOnly: v.ReadOnly}
		if v.ReadOnly {
			mount.RecursiveReadOnly = new(corev1.RecursiveReadOnlyDisabled)
		}
		s.VolumeMounts = append(s.VolumeMounts, mount)
	}
	if old != nil {
		s.RestartCount = old.RestartCount
		s.LastTerminationState = old.LastTerminationState
	}
	return s
}

// Facts are the inputs of [Status].
type Facts struct {
	Pod        *corev1.Pod
	Old        *corev1.PodStatus // the last reported status, or else the stored one
	Machine    Machine
	Sandbox    *container.Sandbox
	Containers map[string]corev1.ContainerStatus
	Begun      bool                  // initialization has finished in this sandbox
	Held       bool                  // containers may still be running, so the phase must not become terminal
	Ending     bool                  // the pod is terminating, so no container is started
	Ended      bool                  // all containers have stopped for good
	Failure    Failure               // fails the pod, whatever the state of its containers
	Heals      bool                  // a container that failed a probe will restart, whatever its exit code
	Resizes    []corev1.PodCondition // the conditions of a pending or running resize
	Now        time.Time

	RestartingAll bool // the containers are stopping because of a RestartAllContainers rule
}

// Failure is why a pod as a whole has failed.
type Failure struct{ Reason, Message string }

// DeadlineExceeded is the failure of a pod that exceeded its activeDeadlineSeconds.
var DeadlineExceeded = Failure{"DeadlineExceeded", "Pod was active on the node longer than the specified deadline"}

// Status computes a pod's status by kubelet's rules.
func Status(f Facts) *corev1.PodStatus {
	p, old := f.Pod, f.Old
	if api.Ended(old.Phase) && old.StartTime == nil { // the pod terminated without ever starting
		s := old.DeepCopy()
		s.ObservedGeneration = max(p.Generation, old.ObservedGeneration)
		return s
	}
	s := &corev1.PodStatus{
		ObservedGeneration:         max(p.Generation, old.ObservedGeneration),
		StartTime:                  old.StartTime,
		QOSClass:                   qosOf(p),
		PodIP:                      old.PodIP,
		PodIPs:                     old.PodIPs,
		NominatedNodeName:          p.Status.NominatedNodeName,
		ResourceClaimStatuses:      p.Status.ResourceClaimStatuses,
		InitContainerStatuses:      initStatuses(f),
		EphemeralContainerStatuses: statusesOf(f, Ephemeral),
		ContainerStatuses:          containerStatuses(f),
	}
	if r := p.Spec.Resources; r != nil {
		s.Resources, s.AllocatedResources = r, r.Requests
		if old.Resources != nil && slices.ContainsFunc(f.Resizes, func(c corev1.PodCondition) bool { return c.Type == corev1.PodResizeInProgress }) {
			s.Resources = old.Resources // until the resize is complete
		}
	}
	if s.StartTime == nil {
		s.StartTime = new(Time(f.Now))
	}
	setAddresses(s, f)
	s.Phase = phase(f, s)
	if f.Heals && !f.Ending && api.Ended(s.Phase) {
		s.Phase = corev1.PodRunning
	}
	stoppedWithoutSuccess := f.Ended && s.Phase != corev1.PodSucceeded
	if stoppedWithoutSuccess || f.Failure.Reason != "" {
		s.Phase = corev1.PodFailed
	}
	if f.Held && api.Ended(s.Phase) {
		s.Phase = cmp.Or(old.Phase, corev1.PodPending)
	}
	for _, before := range []corev1.PodPhase{old.Phase, p.Status.Phase} {
		if api.Ended(before) {
			s.Phase = before // a terminal phase is final
		}
	}
	switch {
	case s.Phase == old.Phase:
		s.Reason, s.Message = old.Reason, old.Message
	case s.Phase == corev1.PodFailed:
		s.Reason, s.Message = f.Failure.Reason, f.Failure.Message
	}
	s.Conditions = conditions(f, s)
	return s
}

func setAddresses(s *corev1.PodStatus, f Facts) {
	for i, a := range f.Machine.addrs() {
		if i == 0 {
			s.HostIP = a.String()
		}
		s.HostIPs = append(s.HostIPs, corev1.HostIP{IP: a.String()})
	}
	var sandbox []netip.Addr
	if f.Sandbox != nil {
		sandbox = []netip.Addr{f.Sandbox.Addr, f.Sandbox.Addr6}
	}
	if ips := IPs(f.Pod, f.Machine, sandbox...); len(ips) > 0 {
		s.PodIP, s.PodIPs = ips[0].IP, ips
	}
}

// containerStatuses returns the statuses of the app containers. Once an initialized pod has stopped, containers
// without a terminated state are reported as lost, which is a failure.
func containerStatuses(f Facts) []corev1.ContainerStatus {
	all := statusesOf(f, Main)
	if !f.Ended || !initialized(f) {
		return all
	}
	for i, c := range all {
		if c.State.Terminated == nil {
			all[i] = markLost(c)
		}
	}
	return all
}

// statusesOf returns the statuses of the containers with a role, sorted by name.
func statusesOf(f Facts, role Role) []corev1.ContainerStatus {
	var all []corev1.ContainerStatus
	for _, name := range slices.Sorted(maps.Keys(f.Containers)) {
		if PartOf(f.Pod, name).Role == role {
			all = append(all, f.Containers[name])
		}
	}
	return all
}

// initStatuses returns the statuses of the init containers in spec order. Once the pod has stopped, those without
// a terminated state are reported as lost, from the first up to the last that ever started.
func initStatuses(f Facts) []corev1.ContainerStatus {
	var all []corev1.ContainerStatus
	for i := range f.Pod.Spec.InitContainers {
		if c, ok := f.Containers[f.Pod.Spec.InitContainers[i].Name]; ok {
			all = append(all, c)
		}
	}
	if !f.Ended {
		return all
	}
	lastStarted := 0 // the first container counts even if it never started
	for i := range all {
		if everStarted(all[i]) {
			lastStarted = i
		}
	}
	for i := range all {
		if i <= lastStarted && all[i].State.Terminated == nil {
			all[i] = markLost(all[i])
		}
	}
	return all
}

func markLost(c corev1.ContainerStatus) corev1.ContainerStatus {
	c.State = corev1.ContainerState{Terminated: Lost("", time.Time{})}
	c.Ready = false
	return c
}

// everStarted reports whether a container has ever left the waiting state.
func everStarted(c corev1.ContainerStatus) bool {
	return c.State.Waiting == nil || c.LastTerminationState.Terminated != nil
}

// initialized reports whether the pod has ever completed its initialization.
func initialized(f Facts) bool {
	inits := f.Pod.Spec.InitContainers
	for i := range f.Pod.Spec.Containers {
		if c, ok := f.Containers[f.Pod.Spec.Containers[i].Name]; ok && everStarted(c) {
			return true
		}
	}
	return len(inits) == 0 || initDone(f.Pod, f.Containers[inits[len(inits)-1].Name])
}

// initDone reports whether an init container has succeeded, or a sidecar has started, so that the next can start.
func initDone(p *corev1.Pod, c corev1.ContainerStatus) bool {
	if PartOf(p, c.Name).Role == Sidecar {
		return c.Started != nil && *c.Started
	}
	return c.State.Terminated != nil && c.State.Terminated.ExitCode == 0
}

// phase derives the pod's phase from its containers' statuses.
func phase(f Facts, s *corev1.PodStatus) corev1.PodPhase {
	p := f.Pod
	// pendingInit and failedInit count init containers. notRestarting and succeeded are subsets of stopped.
	var unknown, running, waiting, stopped, notRestarting, succeeded, pendingInit, failedInit int
	for i := range p.Spec.InitContainers {
		c := &p.Spec.InitContainers[i]
		s, ok := podutil.GetContainerStatus(s.InitContainerStatuses, c.Name)
		lastExit := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated)
		switch sidecar := PartOf(p, c.Name).Role == Sidecar; {
		case sidecar && !ok:
			unknown++
		case sidecar && s.State.Running != nil:
			running++
			if !f.Begun && !initDone(p, s) {
				pendingInit++
			}
		case sidecar && lastExit == nil:
			waiting++
		case sidecar: // an exited sidecar does not affect the phase
		case s.State.Running != nil || lastExit == nil:
			pendingInit++
		case lastExit.ExitCode != 0 && !Restarts(p, c, lastExit.ExitCode):
			failedInit++
		}
	}
	for i := range p.Spec.Containers {
		c := &p.Spec.Containers[i]
		s, ok := podutil.GetContainerStatus(s.ContainerStatuses, c.Name)
		switch {
		case !ok:
			unknown++
		case s.State.Running != nil:
			running++
		case s.State.Terminated != nil:
			stopped++
			if !Restarts(p, c, s.State.Terminated.ExitCode) {
				notRestarting++
			}
			if s.State.Terminated.ExitCode == 0 {
				succeeded++
			}
		case s.State.Waiting != nil && s.LastTerminationState.Terminated != nil:
			stopped++
			if !Restarts(p, c, s.LastTerminationState.Terminated.ExitCode) {
				notRestarting++
			}
		case s.State.Waiting != nil:
			waiting++
		default:
			unknown++
		}
	}
	switch {
	case failedInit > 0:
		return corev1.PodFailed
	case pendingInit > 0 || waiting > 0:
		return corev1.PodPending
	case running > 0 && unknown == 0:
		return corev1.PodRunning
	case running > 0 || unknown > 0 || stopped == 0:
		return corev1.PodPending
	case !f.Ending && stopped != notRestarting:
		return corev1.PodRunning // in the process of restarting
	case stopped == succeeded:
		return corev1.PodSucceeded
	}
	return corev1.PodFailed
}

// conditions returns the conditions that other components set, followed by those that the node owns.
func conditions(f Facts, s *corev1.PodStatus) []corev1.PodCondition {
	var all []corev1.PodCondition
	for _, c := range f.Pod.Status.Conditions {
		switch c.Type {
		case corev1.PodReadyToStartContainers, corev1.PodInitialized, corev1.PodReady, corev1.ContainersReady, corev1.PodScheduled,
			corev1.PodResizePending, corev1.PodResizeInProgress, corev1.AllContainersRestarting:
		default:
			all = append(all, c)
		}
	}
	for _, c := range f.Resizes {
		c.Status, c.LastTransitionTime = corev1.ConditionTrue, Time(f.Now)
		if _, before := podutil.GetPodCondition(f.Old, c.Type); before != nil && before.Reason == c.Reason {
			c.LastTransitionTime = before.LastTransitionTime
		}
		all = append(all, c)
	}
	containers := containersReady(f.Pod, s)
	ready := containers
	ready.Type = corev1.PodReady
	if ready.Status == corev1.ConditionTrue {
		ready = applyReadinessGates(f.Pod, all, ready)
	}
	nodeOwned := []corev1.PodCondition{
		{Type: corev1.PodReadyToStartContainers, Status: conditionStatus(f.Sandbox != nil && f.Sandbox.Ready)},
		initializedCondition(f, s), ready, containers,
		{Type: corev1.PodScheduled, Status: corev1.ConditionTrue},
	}
	if podutil.AllContainersCouldRestart(&f.Pod.Spec) {
		nodeOwned = append(nodeOwned, restartingAllCondition(f, s.Phase))
	}
	for _, c := range nodeOwned {
		c.ObservedGeneration = f.Pod.Generation
		c.LastTransitionTime = Time(f.Now)
		for _, from := range []*corev1.PodStatus{f.Old, &f.Pod.Status} {
			if _, before := podutil.GetPodCondition(from, c.Type); before != nil {
				if before.Status == c.Status {
					c.LastTransitionTime = before.LastTransitionTime
				}
				break
			}
		}
		all = append(all, c)
	}
	return all
}

func restartingAllCondition(f Facts, phase corev1.PodPhase) corev1.PodCondition {
	c := corev1.PodCondition{Type: corev1.AllContainersRestarting, Status: corev1.ConditionFalse}
	switch {
	case phase == corev1.PodSucceeded:
		c.Reason = reasonPodCompleted
	case phase == corev1.PodFailed:
		c.Reason = reasonPodFailed
	case f.RestartingAll:
		c.Status, c.Reason = corev1.ConditionTrue, reasonRestartingAll
	}
	return c
}

func conditionStatus(b bool) corev1.ConditionStatus {
	if b {
		return corev1.ConditionTrue
	}
	return corev1.ConditionFalse
}

// initializedCondition returns the Initialized condition. It stays true when the init containers run again in a
// new sandbox.
func initializedCondition(f Facts, s *corev1.PodStatus) corev1.PodCondition {
	c := corev1.PodCondition{Type: corev1.PodInitialized, Status: corev1.ConditionTrue}
	var unknown, incomplete []string
	for _, spec := range f.Pod.Spec.InitContainers {
		status, ok := podutil.GetContainerStatus(s.InitContainerStatuses, spec.Name)
		switch {
		case !ok:
			unknown = append(unknown, spec.Name)
		case !initDone(f.Pod, status):
			incomplete = append(incomplete, spec.Name)
		}
	}
	if s.Phase == corev1.PodSucceeded && len(unknown) == 0 {
		c.Reason = reasonPodCompleted
		return c
	}
	_, before := podutil.GetPodCondition(f.Old, corev1.PodInitialized)
	wasInitialized := before != nil && before.Status == corev1.ConditionTrue
	if wasInitialized || slices.ContainsFunc(s.ContainerStatuses, runningOrTerminated) {
		return c
	}
	if message := conditionMessage(unknown, "incomplete", incomplete); message != "" {
		c.Status = corev1.ConditionFalse
		c.Reason = reasonNotInitialized
		c.Message = message
	}
	return c
}

func runningOrTerminated(c corev1.ContainerStatus) bool {
	return c.State.Running != nil || c.State.Terminated != nil
}

// conditionMessage lists the containers that a condition waits for.
func conditionMessage(unknown []string, what string, others []string) string {
	var parts []string
	if len(unknown) > 0 {
		parts = append(parts, fmt.Sprintf("containers with unknown status: %s", unknown))
	}
	if len(others) > 0 {
		parts = append(parts, fmt.Sprintf("containers with %s status: %s", what, others))
	}
	return strings.Join(parts, ", ")
}

func containersReady(p *corev1.Pod, s *corev1.PodStatus) corev1.PodCondition {
	c := corev1.PodCondition{Type: corev1.ContainersReady, Status: corev1.ConditionFalse}
	var unknown, unready []string
	statuses := slices.Concat(s.InitContainerStatuses, s.ContainerStatuses)
	for _, part := range Parts(p) {
		if part.Role == Init || part.Role == Ephemeral {
			continue
		}
		status, ok := podutil.GetContainerStatus(statuses, part.Name)
		switch {
		case !ok:
			unknown = append(unknown, part.Name)
		case !status.Ready:
			unready = append(unready, part.Name)
		}
	}
	message := conditionMessage(unknown, "unready", unready)
	switch {
	case s.Phase == corev1.PodSucceeded && len(unknown) == 0:
		c.Reason = reasonPodCompleted
	case s.Phase == corev1.PodFailed:
		c.Reason = reasonPodFailed
	case message != "":
		c.Reason, c.Message = reasonNotReady, message
	default:
		c.Status = corev1.ConditionTrue
	}
	return c
}

func applyReadinessGates(p *corev1.Pod, others []corev1.PodCondition, ready corev1.PodCondition) corev1.PodCondition {
	var parts []string
	for _, g := range p.Spec.ReadinessGates {
		_, c := podutil.GetPodConditionFromList(others, g.ConditionType)
		switch {
		case c == nil:
			parts = append(parts, fmt.Sprintf("corresponding condition of pod readiness gate %q does not exist.", g.ConditionType))
		case c.Status != corev1.ConditionTrue:
			parts = append(parts, fmt.Sprintf("the status of pod readiness gate %q is not \"True\", but %v", g.ConditionType, c.Status))
		}
	}
	if len(parts) > 0 {
		ready.Status = corev1.ConditionFalse
		ready.Reason = reasonGates
		ready.Message = strings.Join(parts, ", ")
	}
	return ready
}
