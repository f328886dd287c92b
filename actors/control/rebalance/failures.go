package rebalance

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A start that fails before a container exists leaves no count in the pod's status, so it is counted from the
// node's Events with these reasons.
const (
	failedEvent        = "Failed" // also the prefix of the other
	sandboxFailedEvent = "FailedCreatePodSandBox"
)

// eventsPerAttempt has the reasons of a waiting container that another node can cure, and the number of Failed
// Events that each attempt writes. As in Kubernetes, a pull writes two.
var eventsPerAttempt = map[string]int32{"CreateContainerError": 1, container.ReasonStartTimedOut: 1, "ErrImagePull": 2, "ImagePullBackOff": 2}

// failure is why a pod does not work at the moment. The zero value means that it is not failing.
type failure struct {
	count     int32  // of failed starts or runs in a row
	container string // empty for the pod's sandbox
	reason    string // of the last one; never a message, which can quote the app's output
	retrying  bool   // the next run has begun
}

// String continues a sentence whose subject is the pod.
func (f failure) String() string {
	text := fmt.Sprintf("failed %d times, last with %s", f.count, f.reason)
	if f.container != "" {
		text += " in container " + f.container
	}
	return text
}

// failureHistory holds what a pod's status does not show about its failures. Pods whose containers have never
// stopped or failed have no entries.
type failureHistory struct {
	events map[api.Key]map[string]*corev1.Event // about failed starts, by pod and by the Event's name
	// earlierExits counts the exits before a container's current series of failures, by pod and container.
	earlierExits map[api.Key]map[string]int32
	lastStops    map[api.Key]map[string]time.Time // when the node last stopped a container, by pod and field path
}

func newFailureHistory() failureHistory {
	return failureHistory{
		events:       map[api.Key]map[string]*corev1.Event{},
		earlierExits: map[api.Key]map[string]int32{},
		lastStops:    map[api.Key]map[string]time.Time{},
	}
}

// failedStartIn returns the stored Event and its pod's key, or nil unless the Event reports a failed start.
func failedStartIn(stored *journal.Record) (*corev1.Event, api.Key) {
	if stored == nil || !stored.Mentions(failedEvent) {
		return nil, api.Key{}
	}
	e := journal.DecodeOrSkip[*corev1.Event](stored)
	if e == nil || !slices.Contains([]string{failedEvent, sandboxFailedEvent}, e.Reason) {
		return nil, api.Key{}
	}
	return e, journal.Key[*corev1.Pod](e.Namespace, e.InvolvedObject.Name)
}

func (h failureHistory) addEvent(pod api.Key, e *corev1.Event) {
	if h.events[pod] == nil {
		h.events[pod] = map[string]*corev1.Event{}
	}
	h.events[pod][e.Name] = e
}

func (h failureHistory) removeEvent(pod api.Key, e *corev1.Event) {
	delete(h.events[pod], e.Name)
	if len(h.events[pod]) == 0 {
		delete(h.events, pod)
	}
}

// resetCounts begins a new count for each container whose last run was clean or stable, or lasted until a reboot.
func (h failureHistory) resetCounts(pod *corev1.Pod) {
	for _, c := range trial.Statuses(pod) {
		exits := trial.ExitsOf(pod, c)
		switch {
		case exits.Rebooted, h.exitedCleanly(pod, c):
			h.setEarlierExits(pod, c, exits.Count)
		case exits.LastRun > trial.StableRun:
			h.setEarlierExits(pod, c, max(exits.Count-1, 0)) // its exit is the first failure
		}
	}
}

// countFromLastExit discounts the exits that pod's status no longer describes, because they may have been clean.
func (h failureHistory) countFromLastExit(pod *corev1.Pod) {
	for _, c := range trial.Statuses(pod) {
		if unseen := trial.ExitsOf(pod, c).Count - 1; unseen > 0 {
			h.setEarlierExits(pod, c, unseen)
		}
	}
}

func (h failureHistory) setEarlierExits(pod *corev1.Pod, c corev1.ContainerStatus, n int32) {
	key := api.KeyOf(pod)
	if h.earlierExits[key] == nil {
		h.earlierExits[key] = map[string]int32{}
	}
	h.earlierExits[key][c.Name] = n
}

// failureOf returns the one of pod's current failures that has occurred most often.
func (h failureHistory) failureOf(pod *corev1.Pod) (worst failure) {
	consider := func(f failure) {
		if f.count > worst.count {
			worst = f
		}
	}
	if !hasSandbox(pod) {
		consider(failure{count: h.countEvents(pod, sandboxFailedEvent, ""), reason: sandboxFailedEvent})
	}
	for _, c := range trial.Statuses(pod) {
		consider(h.containerFailure(pod, c))
	}
	return worst
}

func (h failureHistory) containerFailure(pod *corev1.Pod, c corev1.ContainerStatus) failure {
	if w := c.State.Waiting; w != nil && eventsPerAttempt[w.Reason] > 0 {
		events := h.countEvents(pod, failedEvent, fieldPathsOf(c)...)
		return failure{count: events / eventsPerAttempt[w.Reason], container: c.Name, reason: w.Reason}
	}
	exits := trial.ExitsOf(pod, c)
	if !exits.Crashing || h.exitedCleanly(pod, c) {
		return failure{}
	}
	return failure{
		count:     exits.Count - h.earlierExits[api.KeyOf(pod)][c.Name],
		container: c.Name,
		reason:    fmt.Sprintf("exit code %d (%s)", exits.Last.ExitCode, exits.Last.Reason),
		retrying:  exits.Restarted,
	}
}

// fieldPathsOf returns the values by which an Event can refer to a container.
func fieldPathsOf(c corev1.ContainerStatus) []string {
	return []string{"spec.containers{" + c.Name + "}", "spec.initContainers{" + c.Name + "}"}
}

// countEvents returns how often an Event has occurred for the given parts of pod.
func (h failureHistory) countEvents(pod *corev1.Pod, reason string, fieldPaths ...string) (n int32) {
	for _, e := range h.events[api.KeyOf(pod)] {
		if about := e.InvolvedObject; about.UID == pod.UID && e.Reason == reason && slices.Contains(fieldPaths, about.FieldPath) {
			n += e.Count
		}
	}
	return n
}

func hasSandbox(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue
	})
}
