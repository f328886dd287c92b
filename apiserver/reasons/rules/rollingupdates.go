package rules

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// "troupe rolling-update" runs in the client, so no controller finishes an update that was interrupted. This file
// finds one by the annotations with which the command resumes.

const (
	updateSourceAnnotation     = "kubectl.kubernetes.io/update-source-id" // on the new controller: the old one's NAME:UID
	originalReplicasAnnotation = "kubectl.kubernetes.io/original-replicas"
	nextControllerAnnotation   = "kubectl.kubernetes.io/next-controller-id"
	pendingRenameAnnotation    = "troupe.sh/rolling-update-becomes"

	// rollingUpdateTimeout is well beyond the command's default pause and timeout for one step.
	rollingUpdateTimeout = 15 * time.Minute
)

// unfinishedRollingUpdate reports an update on its old controller, which exists until the update ends.
func unfinishedRollingUpdate(v view.View, old *corev1.ReplicationController) []rule.Finding {
	return rule.Causes(rule.But(catalog.RollingUpdateUnfinished, "its rolling update has not finished"), rollingUpdateOf(v, old))
}

// rollingUpdateSource notes the update that has created a controller. As a cause, it would be a second problem.
func rollingUpdateSource(v view.View, next *corev1.ReplicationController) []rule.Finding {
	name, _, _ := strings.Cut(next.Annotations[updateSourceAnnotation], ":")
	if old := view.Named[*corev1.ReplicationController](v.Optional(), next.Namespace, name); old != nil && isUpdateOf(old, next) {
		return rule.Notes(rollingUpdateOf(v, old))
	}
	return nil
}

func isUpdateOf(old, next *corev1.ReplicationController) bool {
	return next.Annotations[updateSourceAnnotation] == old.Name+":"+string(old.UID)
}

// rollingUpdateOf returns nil unless an update is replacing old.
func rollingUpdateOf(v view.View, old *corev1.ReplicationController) *messages.Reason {
	const resume = `if "troupe rolling-update" was interrupted, run the same command again`
	if old.Annotations[pendingRenameAnnotation] != "" { // the new controller may be deleted already
		return gradeRollingUpdate(v, old, lastWrite(old), "lacks only the final rename: "+resume)
	}
	if old.Annotations[originalReplicasAnnotation] == "" && old.Annotations[nextControllerAnnotation] == "" {
		return nil
	}
	for _, next := range view.AllOf[*corev1.ReplicationController](v, old.Namespace) {
		if isUpdateOf(old, next) {
			rollback := fmt.Sprintf("troupe rolling-update %s %s --rollback -n %s", old.Name, next.Name, old.Namespace)
			text := fmt.Sprintf("to %s has not finished: %s, or undo it with %q", next.Name, resume, rollback)
			return gradeRollingUpdate(v, old, latest(lastWrite(old), lastWrite(next)), text)
		}
	}
	return nil
}

func gradeRollingUpdate(v view.View, old *corev1.ReplicationController, lastStep time.Time, text string) *messages.Reason {
	r := why.Waiting(catalog.RollingUpdateUnfinished, "%s", text)
	if v.Now.Sub(lastStep) > rollingUpdateTimeout {
		why.SetState(r, rule.Stuck, r.Code)
	}
	return why.Of("the rolling update of "+old.Name, since(lastStep, r))
}
