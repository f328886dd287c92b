//go:build integration && long

package twin

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// TestSeeds reads these facts on each side, Troupe and Kubernetes, and requires them to be equal.

// snapshot holds named facts about a pod. The name of a fact about a container starts with the container's name.
type snapshot map[string]string

// snapshotReader adds facts to a snapshot. After an error, it is called again.
type snapshotReader func(*side, snapshot) error

func (sc *scenario) getPod(s *side) (*corev1.Pod, error) {
	if s.isTroupe() {
		return s.pods().Get(s.ctx, seedPod, metav1.GetOptions{})
	}
	return sc.kubernetesPods.Pods(s.namespace).Get(seedPod)
}

// readStatus reads the pod's status without times, addresses and IDs.
func (sc *scenario) readStatus(s *side, facts snapshot) error {
	pod, err := sc.getPod(s)
	if apierrors.IsNotFound(err) {
		facts["phase"] = "gone"
		return nil
	}
	if err != nil {
		return err
	}
	facts["phase"], facts["reason"], facts["QoS class"] = string(pod.Status.Phase), pod.Status.Reason, string(pod.Status.QOSClass)
	facts["has an IP"] = fmt.Sprint(pod.Status.PodIP != "")
	facts["unobserved generations"] = fmt.Sprint(pod.Generation - pod.Status.ObservedGeneration)
	for _, c := range pod.Status.Conditions {
		facts["condition "+string(c.Type)] = strings.TrimSpace(fmt.Sprint(c.Status, " ", c.Reason, " ", c.Message))
	}
	for _, c := range allContainerStatuses(pod) {
		for name, state := range map[string]corev1.ContainerState{" state": c.State, " last state": c.LastTerminationState} {
			facts[c.Name+name] = summarizeState(state)
			if state.Terminated != nil {
				facts[c.Name+name] += " " + strings.TrimSpace(state.Terminated.Message)
			}
		}
		facts[c.Name+" restarts"], facts[c.Name+" image"] = fmt.Sprint(c.RestartCount), c.Image
		facts[c.Name+" ready"], facts[c.Name+" started"] = fmt.Sprint(c.Ready), fmt.Sprint(ptr.Deref(c.Started, false))
		if c.State.Running != nil && c.Resources != nil {
			for name, limit := range c.Resources.Limits {
				facts[c.Name+" "+string(name)] = fmt.Sprintf("allocated %s, request %s, limit %s", new(c.AllocatedResources[name]), new(c.Resources.Requests[name]), &limit)
			}
		}
	}
	return nil
}

// readLogs reads the logs of the running containers.
func (sc *scenario) readLogs(s *side, facts snapshot) error {
	for _, c := range sc.running() {
		for name, previous := range map[string]bool{" log": false, " previous log": true} {
			if previous && c.starts == 1 {
				continue
			}
			log, err := s.pods().GetLogs(seedPod, &corev1.PodLogOptions{Container: c.name, Previous: previous}).DoRaw(s.ctx)
			if noPreviousRun := previous && apierrors.IsBadRequest(err); err != nil && !noPreviousRun {
				return fmt.Errorf("%s%s: %w: %s", c.name, name, err, log)
			}
			facts[c.name+name] = strings.TrimSpace(string(log))
		}
	}
	return nil
}

// readViews reads the five variables, files and limits that the running containers see. "view" is a function of
// testdata/container.sh that prints them as lines of "NAME: VALUE".
func (sc *scenario) readViews(s *side, facts snapshot) error {
	for _, c := range sc.running() {
		view, failures := s.runInMainProcess(c.name, "view")
		facts[c.name+" view errors"] = failures
		for line := range strings.Lines(view) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			facts[c.name+" "+name] = value
		}
	}
	return nil
}
