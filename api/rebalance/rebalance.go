// Package rebalance defines the ConfigMap through which "troupe rebalance" sends requests to the
// rebalancer and reads its reports.
package rebalance

import (
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// Namespace is the namespace of the ConfigMap.
	Namespace = metav1.NamespaceSystem
	// Name is the name of the ConfigMap.
	Name = "troupe-rebalance"

	// AutomaticKey, set to "true", turns on the automatic policy.
	AutomaticKey = "automatic"
	// RequestKey holds a [Request]. The rebalancer removes it when the run has finished.
	RequestKey = "request"
	// ReportKey holds the [Report] of the current or last run.
	ReportKey = "report"

	// Annotation on a pod is "false" to keep it on its node, or "true" to let it move although it
	// loses the data of emptyDir volumes.
	Annotation = "troupe.sh/rebalance"
	// ReplacesAnnotation on a pod names the pod that it replaces. Its ReplicaSet or
	// ReplicationController does not count it until that pod is deleted.
	ReplacesAnnotation = "troupe.sh/replaces"

	// MaxMoves limits the moves of one run.
	MaxMoves = 500
)

// Request starts a run.
type Request struct {
	ID     string `json:"id"`
	DryRun bool   `json:"dryRun,omitempty"`
}

// Report is the progress of a run.
type Report struct {
	ID   string `json:"id,omitempty"` // of the request; empty for an automatic run
	Done bool   `json:"done,omitempty"`
	// Moves have succeeded or failed. In a dry run they are planned.
	Moves []Move `json:"moves,omitempty"`
	Nodes []Node `json:"nodes,omitempty"`
	// Pinned counts the pods that cannot move, by reason.
	Pinned map[string]int `json:"pinned,omitempty"`
}

// Move replaces one pod with a pod on another node.
type Move struct {
	Namespace   string `json:"namespace"`
	Pod         string `json:"pod"`
	From        string `json:"from"`
	To          string `json:"to"`
	Replacement string `json:"replacement,omitempty"`
	Error       string `json:"error,omitempty"` // why the pod stayed
}

// Node is a node's load before and after a run.
type Node struct {
	Name   string `json:"name"`
	Before Load   `json:"before"`
	After  Load   `json:"after"`
}

// Load is what the pods of a node request.
type Load struct {
	Pods int `json:"pods"`
	// Share is the highest fraction of the node's CPU, memory or pod capacity.
	Share float64 `json:"share"`
}

// RequestOf returns the pending request in m, or nil.
func RequestOf(m *corev1.ConfigMap) *Request {
	if r := read[Request](m, RequestKey); r != nil && r.ID != "" {
		return r
	}
	return nil
}

// ReportOf returns the report in m, or nil.
func ReportOf(m *corev1.ConfigMap) *Report { return read[Report](m, ReportKey) }

func read[T any](m *corev1.ConfigMap, key string) *T {
	if m == nil {
		return nil
	}
	var value T
	if err := json.Unmarshal([]byte(m.Data[key]), &value); err != nil {
		return nil
	}
	return &value
}

// Set stores value in m as JSON.
func Set(m *corev1.ConfigMap, key string, value any) {
	text, err := json.Marshal(value)
	if err != nil {
		panic(fmt.Errorf("encode the %s of a rebalance: %w", key, err))
	}
	if m.Data == nil {
		m.Data = map[string]string{}
	}
	m.Data[key] = string(text)
}

// Policy selects what a [Planner] moves.
type Policy struct {
	// Pinned returns why a pod must stay on its node, or "" if it can move.
	Pinned func(*corev1.Pod) string
	// Receives reports whether pods can move to a node.
	Receives func(*corev1.Node) bool
	// Tolerance is the fraction by which a node's load must be below another's to receive its pods.
	Tolerance float64
	MaxMoves  int
}

// Planner returns the moves that even out the cluster's current load, in order, and the resulting loads.
type Planner func(Policy) Report
