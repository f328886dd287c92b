package dashboard

import (
	"cmp"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// level is how much something needs somebody; the page has a mark for each.
type level string

// The levels, from the least.
const (
	done level = "done" // it has ended as it should
	good level = "good"
	busy level = "busy" // on its way
	poor level = "poor"
	bad  level = "bad"
)

// state is how something fares.
type state struct {
	Level level
	Word  string
	Why   string // more of it, as whoever found out has said it
	Since time.Time
}

// needy tells whether somebody should look.
func (s state) needy() bool { return s.Level == poor || s.Level == bad }

// patience is how long something may be on its way before somebody should look.
const patience = time.Minute

// late is a state on its way, and after a while more than that.
func late(word, why string, since, now time.Time) state {
	s := state{busy, word, why, since}
	if now.Sub(since) > patience {
		s.Level = poor
	}
	return s
}

// judge says how an object fares; false if nothing is to be said of its kind.
func judge(o api.Object, now time.Time) (state, bool) {
	if s, refused := refusal(o); refused {
		return s, true
	}
	switch o := o.(type) {
	case *corev1.Pod:
		return ofPod(o, now), true
	case *corev1.Node:
		return ofNode(o), true
	case *appsv1.Deployment:
		s := replicas(o.Spec.Replicas, o.Status.AvailableReplicas, o, now)
		for _, c := range o.Status.Conditions {
			if c.Status != corev1.ConditionTrue && c.Type == appsv1.DeploymentProgressing && s.Level != good {
				return state{bad, "Stuck", c.Message, c.LastTransitionTime.Time}, true
			}
			if c.Status != corev1.ConditionTrue && c.Type == appsv1.DeploymentAvailable && s.Level != good {
				s = late(s.Word, s.Why, c.LastTransitionTime.Time, now)
			}
		}
		return s, true
	case *appsv1.ReplicaSet:
		return replicas(o.Spec.Replicas, o.Status.AvailableReplicas, o, now), true
	case *corev1.ReplicationController:
		return replicas(o.Spec.Replicas, o.Status.AvailableReplicas, o, now), true
	case *appsv1.StatefulSet:
		return replicas(o.Spec.Replicas, o.Status.AvailableReplicas, o, now), true
	case *appsv1.DaemonSet:
		return replicas(&o.Status.DesiredNumberScheduled, o.Status.NumberAvailable, o, now), true
	case *batchv1.Job:
		return ofJob(o), true
	case *corev1.Namespace:
		if t := o.DeletionTimestamp; t != nil {
			return late("Terminating", "its contents are being deleted", t.Time, now), true
		}
		return state{Level: good, Word: "Active"}, true
	case *corev1.Event:
		if o.Type == corev1.EventTypeWarning {
			return state{Level: poor, Word: o.Type}, true
		}
		return state{Level: good, Word: o.Type}, true
	}
	return state{}, false
}

func ofJob(o *batchv1.Job) state {
	for _, c := range o.Status.Conditions {
		if c.Status != corev1.ConditionTrue {
			continue
		}
		switch c.Type {
		case batchv1.JobComplete:
			return state{Level: done, Word: "Complete", Since: c.LastTransitionTime.Time}
		case batchv1.JobFailed:
			return state{bad, "Failed", c.Message, c.LastTransitionTime.Time}
		case batchv1.JobSuspended:
			return state{Level: good, Word: "Suspended", Since: c.LastTransitionTime.Time}
		}
	}
	return state{Level: busy, Word: "Running", Since: o.CreationTimestamp.Time}
}

// refusal is why pods of an object cannot be made or removed, as its controller says.
func refusal(o api.Object) (s state, refused bool) {
	look := func(kind string, is corev1.ConditionStatus, reason, message string, since metav1.Time) {
		if kind == string(appsv1.ReplicaSetReplicaFailure) && is == corev1.ConditionTrue { // the same word for all kinds
			s, refused = state{bad, reason, message, since.Time}, true
		}
	}
	switch o := o.(type) {
	case *appsv1.Deployment:
		for _, c := range o.Status.Conditions {
			look(string(c.Type), c.Status, c.Reason, c.Message, c.LastTransitionTime)
		}
	case *appsv1.ReplicaSet:
		for _, c := range o.Status.Conditions {
			look(string(c.Type), c.Status, c.Reason, c.Message, c.LastTransitionTime)
		}
	case *corev1.ReplicationController:
		for _, c := range o.Status.Conditions {
			look(string(c.Type), c.Status, c.Reason, c.Message, c.LastTransitionTime)
		}
	}
	return s, refused
}

// unsaid tells whether a controller's trouble is more than that of its pods: they
// were refused, or are not there for another reason.
func unsaid(o api.Object) bool {
	if _, refused := refusal(o); refused {
		return true
	}
	switch o := o.(type) {
	case *appsv1.Deployment:
		return o.Status.Replicas < ptr.Deref(o.Spec.Replicas, 1)
	case *appsv1.ReplicaSet:
		return o.Status.Replicas < ptr.Deref(o.Spec.Replicas, 1)
	case *corev1.ReplicationController:
		return o.Status.Replicas < ptr.Deref(o.Spec.Replicas, 1)
	}
	return false
}

func replicas(wanted *int32, available int32, o api.Object, now time.Time) state {
	want := ptr.Deref(wanted, 1)
	word := fmt.Sprintf("%d of %d", available, want)
	switch t := o.GetDeletionTimestamp(); {
	case t != nil:
		return late("Terminating", "", t.Time, now)
	case available >= want:
		return state{Level: good, Word: word}
	case now.Sub(o.GetCreationTimestamp().Time) < patience:
		return state{busy, word, "pods are starting", o.GetCreationTimestamp().Time}
	}
	return state{Level: poor, Word: word, Why: count(int(want-available), "pod") + " not available"}
}

func ofPod(p *corev1.Pod, now time.Time) state {
	begun := p.CreationTimestamp.Time
	if t := p.DeletionTimestamp; t != nil { // which is when its grace is over
		s := late("Terminating", "", t.Time, now)
		if s.needy() {
			s.Why = "it should have terminated " + age(t.Time) + " ago"
		}
		return s
	}
	ready := condition(p, corev1.PodReady)
	switch p.Status.Phase {
	case corev1.PodSucceeded:
		return state{Level: done, Word: "Completed", Since: ready.LastTransitionTime.Time}
	case corev1.PodFailed:
		why := p.Status.Message
		for _, c := range p.Status.ContainerStatuses {
			if t := c.State.Terminated; t != nil && t.ExitCode != 0 && why == "" {
				why = ended(c.Name, t)
			}
		}
		return state{bad, cmp.Or(p.Status.Reason, "Failed"), why, ready.LastTransitionTime.Time}
	}
	if c := condition(p, corev1.PodScheduled); c.Status == corev1.ConditionFalse {
		return state{bad, "Unschedulable", c.Message, c.LastTransitionTime.Time}
	}
	for _, all := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for _, c := range all {
			w := c.State.Waiting
			if w == nil || w.Reason == "" || w.Reason == "ContainerCreating" || w.Reason == "PodInitializing" {
				continue
			}
			why := w.Message
			if t := c.LastTerminationState.Terminated; t != nil {
				why = ended(c.Name, t)
			}
			return state{bad, w.Reason, why, cmp.Or(ready.LastTransitionTime.Time, begun)}
		}
	}
	switch {
	case p.Spec.NodeName == "":
		return late("Pending", "it is not scheduled yet", begun, now)
	case ready.Status == corev1.ConditionTrue:
		return state{Level: good, Word: "Running", Since: ready.LastTransitionTime.Time}
	case p.Status.Phase == corev1.PodRunning:
		return late("Not ready", ready.Message, ready.LastTransitionTime.Time, now)
	}
	return late("Starting", ready.Message, begun, now)
}

func ended(name string, t *corev1.ContainerStateTerminated) string {
	s := fmt.Sprintf("container %s exited with code %d", name, t.ExitCode)
	if t.Reason != "" && t.Reason != "Error" && t.Reason != "Completed" {
		s += " (" + t.Reason + ")"
	}
	if t.Message != "" {
		s += ": " + t.Message
	}
	return s
}

func condition(p *corev1.Pod, of corev1.PodConditionType) corev1.PodCondition {
	for _, c := range p.Status.Conditions {
		if c.Type == of {
			return c
		}
	}
	return corev1.PodCondition{}
}

func ofNode(n *corev1.Node) state {
	s := state{Level: busy, Word: "Joining", Since: n.CreationTimestamp.Time}
	for _, c := range n.Status.Conditions {
		switch {
		case c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue:
			if s.Level != poor {
				s = state{Level: good, Word: "Ready", Since: c.LastTransitionTime.Time}
			}
		case c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown:
			return state{bad, "Unreachable", c.Message, c.LastTransitionTime.Time}
		case c.Type == corev1.NodeReady:
			return state{bad, "Not ready", c.Message, c.LastTransitionTime.Time}
		case c.Status == corev1.ConditionTrue:
			s = state{poor, string(c.Type), c.Message, c.LastTransitionTime.Time}
		}
	}
	if n.Spec.Unschedulable && s.Level == good {
		s.Word, s.Why = "Cordoned", "it accepts no new pods"
	}
	return s
}
