// Package rules holds the checks of "troupe why". The comment of package apiserver/reasons describes when they run
// and what they can return.
package rules

import (
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
)

// Core returns the rules that apply without any feature. Of equally severe causes, an earlier rule's comes first.
func Core() []rule.Rule {
	return []rule.Rule{
		// Any object.
		rule.For(rule.Answer, stoppedState),
		rule.Always(rule.Cheap(rule.Find, unsettledStatus)),
		rule.Cheap(rule.Find, failedConditions),
		rule.Always(rule.Cheap(rule.Explain, warningEvents)),
		rule.Cheap(rule.Root, ignoredAnnotations),
		rule.For(rule.Context, replacementTrials),
		rule.For(rule.Context, lastChanges),
		rule.For(rule.Context, missingObservations),

		// Pods.
		rule.Cheap(rule.Find, failedPod),
		rule.Cheap(rule.Find, failedContainers),
		rule.Cheap(rule.Find, flappingReadiness),
		rule.Cheap(rule.Find, failedKill),
		rule.Cheap(rule.Find, missingConfig),
		rule.Cheap(rule.Find, staleConfig),
		rule.For(rule.Find, pausesBetweenRuns),
		rule.For(rule.Find, forbiddenController),
		rule.For(rule.Find, lingeringContainers),
		rule.For(rule.Find, rolloutConflict),
		rule.For(rule.Find, overdueStart),
		rule.Always(rule.For(rule.Explain, overdueDeletion)),
		rule.Always(rule.For(rule.Explain, lostPodNode)),
		rule.For(rule.Explain, containerEvidence),
		rule.For(rule.Explain, sharedClaim),
		rule.For(rule.Explain, filesBesideEmptyVolume),
		rule.For(rule.Explain, failingDependencies),

		// Workloads.
		rule.For(rule.Find, progressDeadline),
		rule.For(rule.Find, missingPods),
		rule.Cheap(rule.Find, noMatchingNode),
		rule.For(rule.Find, failingReplicas),
		rule.For(rule.Find, failingJobPods),
		rule.Cheap(rule.Find, cronJobRuns),
		rule.Cheap(rule.Find, accumulatingJobs),
		rule.For(rule.Root, disconnectedWorker),
		rule.Cheap(rule.Root, unfinishedRollingUpdate),
		rule.For(rule.Context, rollingUpdateSource),

		// Services and volumes.
		rule.For(rule.Find, externalName),
		rule.For(rule.Find, servicePorts),
		rule.For(rule.Find, sparePortName),
		rule.For(rule.Find, workloadsWithoutPods),
		rule.Cheap(rule.Find, unsettledClaim),
		rule.Cheap(rule.Find, unsettledHostPath),
		rule.Cheap(rule.Find, expectedEmptyVolume),
		rule.For(rule.Find, unwritableClaims),
		rule.For(rule.Find, lostVolumeNode),
		rule.For(rule.Find, attachedToLostNode),
		rule.For(rule.Explain, deletedClaim),
		rule.Always(rule.For(rule.Explain, pendingClaimDeletion)),
		rule.For(rule.Context, deletedData),
		rule.For(rule.Context, claimsOnFullDisks),

		// Nodes and the cluster.
		rule.Always(rule.Cheap(rule.Find, clockSkew)),
		rule.Always(rule.Cheap(rule.Find, serverCatchingUp)),
		rule.Cheap(rule.Find, ifReady(unreachablePeers)),
		rule.Cheap(rule.Find, ifReady(nodeConditions)),
		rule.Cheap(rule.Find, ifReady(uninitializedCloudNode)),
		rule.For(rule.Find, ifReady(taints)), // lists omit what a healthy node can have permanently
		rule.Cheap(rule.Find, ifReady(podLimits)),
		rule.For(rule.Find, ifReady(allocatedResources)),
		rule.For(rule.Find, nodeHistory),
		rule.For(rule.Explain, referToDiskConsumers),
		rule.For(rule.Context, diskConsumers),
		rule.Cheap(rule.Find, unservedWebhooks),
		rule.ForCluster(rule.Find, controlPlane),
		rule.ForCluster(rule.Find, stateBackup),
		rule.ForCluster(rule.Find, backupMaintenance),
		rule.ForCluster(rule.Find, lostServers),
		rule.ForCluster(rule.Explain, degradedCluster),

		rule.For(rule.Hint, severalWorkloads),
		rule.For(rule.Hint, missingPodNames),
		rule.For(rule.Hint, ineffectivePolicy),
		rule.For(rule.Hint, scheduleWithoutMinute),
		rule.For(rule.Hint, connectionHints),
		rule.For(rule.Hint, filesBelowVolume),
		rule.For(rule.Hint, containerHints),
	}
}
