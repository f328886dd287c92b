// Package trial defines when a pod counts as failing, and the record of a replacement trial. In a trial, the
// rebalancer starts a replacement of a failing pod on another node, and evicts the original only if the replacement
// stays ready. Rollbacks and "troupe why" read the record.
package trial

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/rebalance"
)

const (
	// Annotation holds a [Record] as JSON. The replacement has it during the trial, and afterwards the pod that remains.
	Annotation = "troupe.sh/trial"

	// Interval is the minimum time between the starts of a workload's trials.
	Interval = time.Hour
	// MinReady is the minimum time for which a pod must stay ready to show that it works.
	MinReady = time.Minute
)

// Outcome is the state of a trial.
type Outcome string

// The outcomes.
const (
	Running   Outcome = "Running"
	Succeeded Outcome = "Succeeded" // the replacement has taken over
	Failed    Outcome = "Failed"    // the replacement did not work either
	Abandoned Outcome = "Abandoned" // the trial has ended without a result
)

// Record describes a trial. Its Error says why the trial has failed or was abandoned or, while it is running, why the
// original's eviction was refused.
type Record struct {
	rebalance.Move
	Started time.Time `json:"started"`
	Outcome Outcome   `json:"outcome"`
	// Container is the original's failing container. It is empty if the pod failed before a container could start.
	Container string `json:"container,omitempty"`
	// Cause says how the original failed.
	Cause string `json:"cause"`
	// NodeLost means that the replacement was lost with its node. Such a trial does not count towards [Interval].
	NodeLost bool `json:"nodeLost,omitempty"`
}

// Of returns the record of the last trial in which pod took part, or nil. It ignores an annotation that was copied
// from another pod.
func Of(pod *corev1.Pod) *Record {
	text, ok := pod.Annotations[Annotation]
	if !ok {
		return nil
	}
	var r Record
	if json.Unmarshal([]byte(text), &r) != nil || r.Pod == "" {
		return nil
	}
	if r.Pod == pod.Name {
		return &r
	}
	if r.Pod != pod.Annotations[rebalance.ReplacesAnnotation] {
		return nil
	}
	r.Replacement = pod.Name // which was generated after the record was written
	return &r
}

// Encode returns the value of [Annotation].
func (r Record) Encode() string {
	text, err := json.Marshal(r)
	if err != nil {
		panic(fmt.Errorf("encode the record of a trial: %w", err))
	}
	return string(text)
}

// Describe says what has happened on each node. It continues a sentence whose subject is the trial.
func (r Record) Describe() string {
	subject := fmt.Sprintf("of a replacement on node %s", r.To)
	original := fmt.Sprintf("On node %s, pod %s %s", r.From, r.Pod, r.Cause)
	switch r.Outcome {
	case Running:
		if r.Error != "" {
			return fmt.Sprintf("%s keeps both pods, because the original cannot be evicted: %s. Its replacement is pod %s. %s",
				subject, strings.TrimSuffix(r.Error, "."), r.Replacement, original)
		}
		return fmt.Sprintf("%s has started pod %s. %s", subject, r.Replacement, original)
	case Succeeded:
		return fmt.Sprintf("%s has succeeded: pod %s is ready, and has taken over. %s", subject, r.Replacement, original)
	case Failed:
		return fmt.Sprintf("%s has failed, so the pod stays: %s. %s", subject, r.Error, original)
	}
	return fmt.Sprintf("%s was abandoned: %s. %s", subject, r.Error, original)
}
