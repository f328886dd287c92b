package podrestart

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Subresource of a pod accepts a POST with [Options] as JSON, and responds with the new [Record].
const Subresource = "restart"

// Options selects what to restart.
type Options struct {
	// Container is the name of one container. If it is empty, all that can restart are selected.
	Container string `json:"container,omitempty"`
	// UID, if set, must be the pod's.
	UID types.UID `json:"uid,omitempty"`
}

// ErrUnknownContainer means that [Options] names neither a container nor an init container of the pod.
var ErrUnknownContainer = errors.New("unknown container")

// Add returns the record of p with one more request. A container whose restart is still pending restarts only once.
func Add(p *corev1.Pod, options Options) (Record, error) {
	if err := checkPod(p, options); err != nil {
		return Record{}, err
	}
	selected, err := selectContainers(p, options.Container)
	if err != nil {
		return Record{}, err
	}
	previous := RecordOf(p)
	record := Record{UID: p.UID, Serial: previous.Serial + 1, Containers: map[string]Request{}}
	maps.Copy(record.Containers, previous.Containers)
	for _, c := range selected {
		request := record.Containers[c.Name]
		request.Serial = record.Serial
		if c.ContainerID != "" && !request.isPending(&c) {
			request.RestartCount = c.RestartCount + 1
			request.Total++
		}
		record.Containers[c.Name] = request
	}
	return record, nil
}

// Annotation returns r as the value of [Annotation].
func (r Record) Annotation() string {
	text, _ := json.Marshal(r) // strings and numbers always encode
	return string(text)
}

// Selected returns the sorted names of the containers in the latest request.
func (r Record) Selected() []string {
	names := slices.Sorted(maps.Keys(r.Containers))
	return slices.DeleteFunc(names, func(name string) bool { return r.Containers[name].Serial != r.Serial })
}

// Progress describes what the latest request in r still waits for, or returns "" once its containers have started.
// It returns an error if they never will.
func (r Record) Progress(p *corev1.Pod) (obstacle string, err error) {
	if p.UID != r.UID {
		return "", errReplaced
	}
	for _, name := range r.Selected() {
		c := statusOf(p, name)
		target := r.Containers[name].RestartCount
		targetStarted := c.RestartCount == target && c.ContainerID != "" && !isStarting(c)
		switch {
		case targetStarted || c.RestartCount > target:
			continue
		case hasFinished(p, c):
			return "", fmt.Errorf("container %s finished before it could restart", name)
		case c.State.Waiting != nil:
			obstacle = strings.TrimSpace(fmt.Sprintf("container %s is waiting: %s %s", name, c.State.Waiting.Reason, c.State.Waiting.Message))
		default:
			obstacle = fmt.Sprintf("container %s has not stopped yet", name)
		}
		return obstacle, checkPod(p, Options{})
	}
	return "", nil
}

var errReplaced = errors.New("the pod was replaced by another with the same name")

// checkPod returns an error if no container of p can restart.
func checkPod(p *corev1.Pod, options Options) error {
	switch {
	case options.UID != "" && options.UID != p.UID:
		return errReplaced
	case p.DeletionTimestamp != nil:
		return errors.New("the pod is terminating")
	case p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed:
		return errors.New("the pod has finished: create a new pod or Job to run it again")
	}
	return nil
}

// selectContainers returns the status of the named container or, without a name, of all that can restart.
func selectContainers(p *corev1.Pod, name string) ([]corev1.ContainerStatus, error) {
	var names []string
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		names = append(names, c.Name)
	}
	if name != "" {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("%w %q: pod %s has %s", ErrUnknownContainer, name, p.Name, strings.Join(names, ", "))
		}
		names = []string{name}
	}
	var selected []corev1.ContainerStatus
	var skipped []string
	for _, name := range names {
		c := statusOf(p, name)
		failedToStart := c.State.Waiting != nil && !isStarting(c) // as after a failed pull
		switch {
		case hasFinished(p, c):
			skipped = append(skipped, fmt.Sprintf("container %s has finished, and does not run again", name))
		case c.ContainerID == "" && !failedToStart:
			skipped = append(skipped, fmt.Sprintf("container %s has not started yet", name))
		default:
			selected = append(selected, c)
		}
	}
	if len(selected) == 0 {
		return nil, errors.New(strings.Join(skipped, "; "))
	}
	return selected, nil
}

// statusOf returns an empty status for a container that the node has not reported.
func statusOf(p *corev1.Pod, name string) corev1.ContainerStatus {
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if c.Name == name {
			return c
		}
	}
	return corev1.ContainerStatus{Name: name}
}

// isStarting reports whether a container waits for its start or its postStart hook, and nothing has failed.
func isStarting(c corev1.ContainerStatus) bool {
	w := c.State.Waiting
	return w != nil && (w.Reason == "ContainerCreating" || w.Reason == "PodInitializing")
}

// hasFinished reports whether a container has exited, and its restart policy does not start it again. It ignores
// restart rules, because it only serves to explain a refusal: the node decides whether an exit is final.
func hasFinished(p *corev1.Pod, c corev1.ContainerStatus) bool {
	exit := c.State.Terminated
	if exit == nil {
		return false
	}
	policy := p.Spec.RestartPolicy
	for i, spec := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		isInit := i < len(p.Spec.InitContainers)
		switch {
		case spec.Name != c.Name:
		case spec.RestartPolicy != nil:
			policy = corev1.RestartPolicy(*spec.RestartPolicy)
		case isInit && policy == corev1.RestartPolicyAlways:
			policy = corev1.RestartPolicyOnFailure
		}
	}
	return policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure && exit.ExitCode == 0
}
