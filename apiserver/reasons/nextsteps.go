package reasons

import (
	"regexp"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// failedNetwork matches the error of a sandbox for which a CNI plugin has failed.
var failedNetwork = regexp.MustCompile(`: network \S+: `)

// reservedByCluster matches the error of a sandbox that requests a host port or an address that the cluster uses.
var reservedByCluster = regexp.MustCompile(`: (host port \d|hostPort \d|the (MAC )?address \S+ on the network )`)

// nextStep returns general advice for cause, the root cause of r. It is empty for the codes whose texts give their own.
func nextStep(r, cause *messages.Reason) string {
	switch {
	case cause.Code == "JobFailed" && strings.Contains(cause.Text, "longer than specified deadline"):
		return "Raise the Job's activeDeadlineSeconds, or find why its pods did not finish in that time."
	case cause.Code == "CloudNodeUninitialized", cause.Code == "Unschedulable" && strings.Contains(cause.Text, "cloud controller manager"):
		return "An administrator must install the cloud's controller manager, or read its log."
	case cause.Code == "ImagePullFailed" && strings.Contains(cause.Text, ": credential provider "):
		return "An administrator must check the credential provider plugin on the pod's node, and that node's permissions in the cloud."
	case cause.Code == "PodFailed" && strings.Contains(cause.Text, "("+api.ReasonEvicted):
		return "Raise the limit or request for the resource that caused the eviction, or make the app use less of it."
	case cause.Code == "SandboxFailed" && strings.Contains(cause.Text, ": annotation "):
		return "Correct the annotation in the pod or its template and re-create the pod, unless the error asks for an administrator."
	case cause.Code == "SandboxFailed" && reservedByCluster.MatchString(cause.Text):
		return "Request another host port or address in the pod or its template, and re-create the pod."
	case cause.Code == "SandboxFailed" && failedNetwork.MatchString(cause.Text):
		return "Check what the pod's annotations request from the network that the error names. If that is correct, an administrator must check the network's CNI configuration and plugins."
	case cause.Code == "NodeNotReady" && strings.Contains(cause.Text, clusternet.PluginNotReady), cause.Code == "NetworkNotReady":
		return `An administrator must install the network add-on, or repair the node's CNI configuration or plugins; "troupe doctor" on the node checks their files.`
	}
	switch cause.Code {
	case "CrashLoopBackOff", "ContainerRestarted", "ContainerFailed", "PodFailed", "JobFailed":
		return `Correct the container's command, configuration, probes or limits. If it has run, "` + logsCommand(r, cause) + `" shows its log.`
	case "PodsNotReady", "NoReadyEndpoints":
		return `Find the pods that are not ready with "troupe get pods", and run "troupe why" on one of them.`
	case "ServiceNotFound":
		return "Create the Service, or correct the name that refers to it."
	case "ProbeFailed":
		return "Compare the probe's port, path and timeout with what the app serves, and read the container's log."
	case "InitContainerRunning":
		return `Find what the init container is waiting for with "` + logsCommand(r, cause) + `".`
	case "PostStartHook":
		return "Make the postStart hook exit, and move long-running work to the container's command."
	case "NotReadyTooLong", "TerminatingTooLong", "Terminating", "PodsMissing", "ProgressDeadlineExceeded":
		return `Read the object's events with "troupe describe".`
	case "ImagePullFailed", "ImageUnavailable":
		return "Check the image's name and tag, and the pod's imagePullSecrets."
	case "CreateContainerFailed", "FailedMount":
		return "Create the missing object or key, or correct the pod template."
	case "Unschedulable", "NoNodes", "PodRejected", "PodsRejected":
		return "Lower the pod's requests, relax its scheduling constraints, or add or free a node."
	case "FailedCreate", "ReplicaFailure":
		return "Change the pod template, or the quota or policy that rejects it."
	case "NoPods", "NoEndpoints":
		return "Compare the Service's selector with the labels of the pods."
	case "NotListening", "PortNotFound":
		return "Make the port, the targetPort and the app's listening address agree, and check that the selector matches only that app."
	case "IngressDenied", "EgressDenied", "NoAllowedClient":
		return "Add a NetworkPolicy rule that allows the connection."
	case "NodeUnreachable", "NodeNotReady", "NodeFault", "AgentUnreachable", "RuntimeUnavailable", "SandboxFailed", "NetworkPolicyFailed":
		return `Check that the node's host is running and connected, and run "troupe doctor" on it. "troupe why -A" shows what is down meanwhile.`
	case "NodePressure":
		return "Free memory, disk space or process IDs on the node, or move pods to other nodes."
	case "RolledBack":
		return "Correct the rejected revision and apply it again."
	case "ActorFailed", "ActorUnresponsive":
		return `An administrator can inspect the component with "troupe actors -A" and the agent's log.`
	}
	return ""
}

// logsCommand returns the command that shows the log behind cause, the root cause of r.
// It has no arguments if the chain of causes has no pod.
func logsCommand(r, cause *messages.Reason) string {
	var pod *messages.Reason
	for ; ; r = r.Causes[0] { // the chain of first causes leads to the root cause
		if r.Resource == "pods" {
			pod = r
		}
		if r == cause || len(r.Causes) == 0 {
			break
		}
	}
	if pod == nil {
		return "troupe logs"
	}
	command := "troupe logs " + safetext.Argument(pod.Name) + " -n " + safetext.Argument(pod.Namespace)
	if _, container, ok := strings.Cut(cause.Name, "container "); ok {
		command += " -c " + safetext.Argument(container)
	}
	if cause.Code == "CrashLoopBackOff" || cause.Code == "ContainerRestarted" {
		command += " --previous"
	}
	return command
}
