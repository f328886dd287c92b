package nodechecks

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// hasFailedStart reports whether the runtime could not create or start a container of p. That is usually the pod's
// own fault, so it only triggers the test.
func hasFailedStart(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.InitContainerStatuses, failedToStart) || slices.ContainsFunc(p.Status.ContainerStatuses, failedToStart)
}

func failedToStart(c corev1.ContainerStatus) bool {
	if waiting := c.State.Waiting; waiting != nil {
		runtimeFailed := slices.Contains([]string{"CreateContainerError", "RunContainerError", container.ReasonStartTimedOut}, waiting.Reason)
		return runtimeFailed || isStartError(c.LastTerminationState)
	}
	return isStartError(c.State)
}

func isStartError(s corev1.ContainerState) bool {
	return s.Terminated != nil && s.Terminated.Reason == pod.ReasonStartError
}

// nodesToTest returns the nodes that must start the test container. Pressure excuses failed starts, because a
// tenant can cause it.
func nodesToTest(nodes []*corev1.Node, failedStarts map[string]bool) (names []string) {
	for _, n := range nodes {
		suspected := failedStarts[n.Name] && !slices.ContainsFunc(n.Status.Conditions, isPressure)
		failing := nodecheck.TestContainer.Cause(n) != ""
		if nodecondition.InService(n) && (suspected || failing) {
			names = append(names, n.Name)
		}
	}
	return names
}

func isPressure(c corev1.NodeCondition) bool {
	switch c.Type {
	case corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure:
		return c.Status == corev1.ConditionTrue
	}
	return false
}

// testContainers runs outside the actor.
func testContainers(ctx context.Context, agents nodecheck.Agents, nodes []string) results {
	requests := map[string]nodecheck.Request{}
	for _, node := range nodes {
		requests[node] = nodecheck.Request{TestContainer: true}
	}
	responses := agents.Check(ctx, requests)
	all := results{}
	for _, node := range nodes {
		all[subject{node, nodecheck.TestContainer}] = responses[node].TestContainer
	}
	return all
}
