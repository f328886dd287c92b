package dashboard

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
)

// level selects the shape and colour of the status icon.
type level string

const (
	levelDone   level = "done" // finished, or turned off on purpose
	levelAsleep level = "asleep"
	levelGood   level = "good"
	levelBusy   level = "busy" // in progress
	levelPoor   level = "poor"
	levelBad    level = "bad"
)

// levels is ordered by increasing severity.
var levels = []level{levelDone, levelAsleep, levelGood, levelBusy, levelPoor, levelBad}

func severityRank(l level) int { return slices.Index(levels, l) }

// state is a status as the dashboard shows it: an icon, a word such as Running, and an explanation.
type state struct {
	Level level
	Word  string
	Why   string
	Since time.Time
}

// needsAttention reports whether an operator should look at the object.
func (s state) needsAttention() bool { return s.Level == levelPoor || s.Level == levelBad }

const running = "Running"

// phaseOf names the stored status of o, or returns the zero state for a kind without one. It does
// not decide whether o is healthy, which is up to "troupe why": see [stateOf]. levelBusy only means
// that the word names something unfinished or failed.
func phaseOf(o api.Object) state {
	if o.GetDeletionTimestamp() != nil {
		return state{Level: levelBusy, Word: "Terminating"}
	}
	switch o := o.(type) {
	case *corev1.Pod:
		return podPhase(o)
	case *corev1.Node:
		return nodePhase(o)
	case *appsv1.Deployment, *appsv1.ReplicaSet, *appsv1.StatefulSet, *appsv1.DaemonSet, *corev1.ReplicationController:
		if sleep.Asleep(o) {
			return state{Level: levelAsleep, Word: "Sleeping"}
		}
		if workloadOf(o).desired == 0 {
			return state{Level: levelDone, Word: "Scaled to zero"}
		}
		return state{Level: levelGood, Word: "Ready"}
	case *batchv1.Job:
		return jobPhase(o)
	case *batchv1.CronJob:
		if ptr.Deref(o.Spec.Suspend, false) {
			return state{Level: levelDone, Word: "Suspended"}
		}
		if len(o.Status.Active) > 0 {
			return state{Level: levelBusy, Word: running}
		}
		return state{Level: levelGood, Word: "Scheduled"}
	case *corev1.Service:
		if isSleeping(o) {
			return state{Level: levelAsleep, Word: "Sleeping"}
		}
		return state{Level: levelGood, Word: "Ready"}
	case *networkingv1.Ingress:
		return state{Level: levelGood, Word: "Ready"}
	case *corev1.PersistentVolumeClaim:
		if o.Status.Phase == corev1.ClaimBound {
			return state{Level: levelGood, Word: "Bound"}
		}
		return state{Level: levelBusy, Word: cmp.Or(string(o.Status.Phase), "Pending")}
	case *corev1.Namespace:
		return state{Level: levelGood, Word: "Active"}
	}
	return state{}
}

func jobPhase(job *batchv1.Job) state {
	for _, c := range job.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == batchv1.JobComplete, c.Type == batchv1.JobSuspended:
			return state{Level: levelDone, Word: string(c.Type)}
		case c.Type == batchv1.JobFailed:
			return state{Level: levelBusy, Word: "Failed"}
		}
	}
	return state{Level: levelBusy, Word: running}
}

func podPhase(p *corev1.Pod) state {
	switch p.Status.Phase {
	case corev1.PodSucceeded:
		return state{Level: levelDone, Word: "Completed"}
	case corev1.PodFailed:
		return state{Level: levelBusy, Word: cmp.Or(p.Status.Reason, "Failed")}
	}
	ready := false
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return state{Level: levelBusy, Word: cmp.Or(c.Reason, "Pending")}
		}
		if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			ready = true
		}
	}
	for _, statuses := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range statuses {
			if w := statuses[i].State.Waiting; w != nil && w.Reason != "" {
				return state{Level: levelBusy, Word: w.Reason}
			}
		}
	}
	switch {
	case ready:
		return state{Level: levelGood, Word: running}
	case p.Status.Phase == corev1.PodRunning:
		return state{Level: levelBusy, Word: "Not ready"}
	}
	return state{Level: levelBusy, Word: "Pending"}
}

func nodePhase(n *corev1.Node) state {
	word, ready := "", false
	for _, c := range n.Status.Conditions {
		switch {
		case c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue:
			ready = true
		case c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown:
			return state{Level: levelBusy, Word: "Unreachable"}
		case c.Type == corev1.NodeReady:
			return state{Level: levelBusy, Word: "Not ready"}
		case c.Status == corev1.ConditionTrue: // such as MemoryPressure
			word = string(c.Type)
		}
	}
	switch {
	case !ready:
		word = "Joining"
	case word == "" && n.Spec.Unschedulable:
		word = "Cordoned"
	case word == "":
		return state{Level: levelGood, Word: "Ready"}
	}
	return state{Level: levelBusy, Word: word}
}
