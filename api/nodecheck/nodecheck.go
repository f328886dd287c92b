// Package nodecheck defines the checks that the leader runs on Ready nodes, and how a Node records a failure.
package nodecheck

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Check identifies a check. It is the key of the Node annotation that holds the cause of a failure, and of the
// NoSchedule taint. The last usable node gets only the annotation.
type Check string

// The checks.
const (
	TestContainer Check = "troupe.sh/test-container-failed"
	PodNetwork    Check = "troupe.sh/pod-network-unreachable"
)

// All lists the checks.
var All = []Check{TestContainer, PodNetwork}

// Cause returns why n fails the check, or "" if it does not.
func (c Check) Cause(n *corev1.Node) string { return n.Annotations[string(c)] }

// IsTaint reports whether t is the check's taint.
func (c Check) IsTaint(t corev1.Taint) bool {
	return t.Key == string(c) && t.Effect == corev1.TaintEffectNoSchedule
}

// HasTainted reports whether n has the check's taint.
func (c Check) HasTainted(n *corev1.Node) bool { return slices.ContainsFunc(n.Spec.Taints, c.IsTaint) }

// Fails reports whether n fails any check.
func Fails(n *corev1.Node) bool {
	return slices.ContainsFunc(All, func(c Check) bool { return c.Cause(n) != "" })
}

// Outcome is how one run of a check ended.
type Outcome string

// The outcomes.
const (
	Inconclusive Outcome = "" // such as after a timeout
	Passed       Outcome = "Passed"
	Failed       Outcome = "Failed"
)

// Result is the result of one run of a check.
type Result struct {
	Outcome Outcome `json:"outcome,omitempty"`
	Cause   string  `json:"cause,omitempty"` // unless it passed
}

// Request is the leader's request to one agent.
type Request struct {
	TestContainer bool     `json:"testContainer,omitempty"` // start the test container
	Probe         []string `json:"probe,omitempty"`         // probe these nodes over the pod network
}

// Response is an agent's response to a [Request]. In the zero value, everything is inconclusive.
type Response struct {
	TestContainer Result             `json:"testContainer,omitzero"`
	Probes        map[string]Outcome `json:"probes,omitempty"` // by the probed node
}

// Agents is the port through which the leader runs checks, also on its own node.
type Agents interface {
	// Check sends each node its request concurrently, and returns the responses that arrive in time.
	Check(ctx context.Context, requests map[string]Request) map[string]Response
}
