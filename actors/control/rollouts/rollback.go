package rollouts

import (
	"context"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/api/trial"
)

// A workload with the annotation troupe.sh/rollback-on-failure gets its last good pod template back when a rollout
// fails. The state is kept in the workload's record, a Secret, in which digests identify templates. A template that
// has rolled out completely is the Candidate, and becomes Good after its probation. When a later template fails, the
// rollback takes several reconciles, so that a new leader can resume it:
//
//  1. guardRollout stores the decision in Last.
//  2. restore writes Good to the workload, together with an annotation that describes the rollback.
//  3. finishRollback sees that annotation, sets Last.Applied and emits the Event.
//  4. deleteFailedPods removes the pods that the workload's controller would not replace.

const (
	// probation is how long the pods of a complete rollout must run without a restart. A pod
	// without a readiness probe is ready as soon as it starts, even if it crashes a moment later.
	probation = time.Minute
	// markWindow limits the attempts to mark a Deployment as failed, which its controller may undo.
	markWindow = 2 * time.Second
	// maxFailed is how many rolled-back templates a record remembers.
	maxFailed = 32
	// maxOutput leaves room for the cause within the 1,024 bytes of an event.
	maxOutput = 600
)

// output is what the failed container of a template last printed.
type output struct{ template, text string }

// guardRollout tracks the last good template, and restores it when the current one fails.
func (s *state) guardRollout(pass *reconcilePass) {
	rec := pass.record
	pass.finishRollback()
	if len(pass.writes) > 0 {
		return
	}
	if rec.Template != pass.templateDigest {
		if rec.Template != "" {
			rec.Since = pass.now.Truncate(time.Second)
		}
		// The template was replaced during its probation. None of its containers had restarted, so it counts as
		// good.
		if rec.Candidate != nil {
			rec.promote(rec.Candidate, rec.CandidateImages)
		}
		rec.Template = pass.templateDigest
		rec.Skipped = false
		s.progress = progress{}
		s.failedOutput = nil
		s.blame = blame{}
	}
	// Until the workload's controller has seen this spec, the status describes the previous rollout.
	if !pass.generationObserved {
		return
	}
	if rec.Good == nil { // the annotation was added together with a new template
		// Fall back to the template of an earlier revision that still has a ready pod.
		rec.Good, rec.GoodImages = pass.servingTemplate()
	}
	if rec.Good != nil && digest(rec.Good) == pass.templateDigest {
		// A good template is never rolled back, but its tags may have come to refer to newer images.
		pass.refreshGoodImages()
		return
	}
	// Skipped means that an Event has already reported why this template is not rolled back.
	if pass.promoteAfterProbation() || rec.Skipped {
		return
	}
	failure := s.detectFailure(pass)
	switch {
	case failure == nil:
	case rec.Good == nil:
		rec.Skipped = true
		pass.event(corev1.EventTypeWarning, "RollbackSkipped", "Not rolling back, because no earlier pod template is known to work: "+failure.cause)
	case slices.Contains(rec.Failed, pass.templateDigest):
		rec.Skipped = true
		pass.event(corev1.EventTypeWarning, "RollbackSkipped", "Not rolling back, because this pod template was already rolled back once: "+failure.cause)
	case s.readOutput(pass, failure): // false until the logs have been fetched
		excess := max(len(rec.Failed)+1-maxFailed, 0)
		rec.Failed = append(rec.Failed[excess:], pass.templateDigest)
		rec.dropCandidate()
		rec.Last = &rollback{Time: pass.now.Truncate(time.Second), Template: pass.templateDigest, Revision: pass.revision, Cause: failure.cause, Output: s.failedOutput.text}
		// A tag in the good template may refer to another image by now. Such a tag is pinned to the digest that
		// ran.
		rec.Last.Images = pass.pinMovedTags()
	}
}

func (r *record) promote(template *corev1.PodTemplateSpec, images imageIDs) {
	r.Good, r.GoodImages = template, images
	r.dropCandidate()
}

func (r *record) dropCandidate() {
	r.Candidate = nil
	r.CandidateImages = nil
	r.CandidateSince = time.Time{}
}

// promoteAfterProbation makes the current template the good one after its probation, and reports whether it did. A
// template with a restarted container is no Candidate, but still becomes good if its pods stay ready that long.
func (s *reconcilePass) promoteAfterProbation() bool {
	rec := s.record
	restarted := slices.ContainsFunc(s.updatedPods, func(pod *corev1.Pod) bool { return trial.Restarts(pod) > 0 })
	switch {
	case restarted:
		rec.dropCandidate()
	case rec.Candidate == nil && s.complete():
		rec.Candidate = s.template
		rec.CandidateImages = imagesRunBy(s.pods...)
		rec.CandidateSince = s.now.Truncate(time.Second)
	}
	since, images := rec.CandidateSince, rec.CandidateImages
	if rec.Candidate == nil { // after a restart, the probation counts from when the last pod became ready
		if !s.complete() {
			return false
		}
		since, images = s.lastReady(), imagesRunBy(s.pods...)
	}
	if s.requeueIfBefore(since.Add(probation)) {
		return false
	}
	rec.promote(s.template, images)
	return true
}

// readOutput fetches the failed container's last lines into s.failedOutput, and reports whether that is done.
func (s *state) readOutput(pass *reconcilePass, f *failure) bool {
	template := pass.templateDigest
	if s.failedOutput != nil && s.failedOutput.template == template {
		return true
	}
	if s.logs == nil || f.container == "" {
		s.failedOutput = &output{template: template}
		return true
	}
	logs := s.logs
	pass.task = &reconcile.Task{
		Name: "read the output of template " + template,
		Do:   func(ctx context.Context) (any, error) { return logs(ctx, f.pod, f.container, f.previous) },
		Done: func(result any, _ error) { // an unreachable node must not prevent the rollback
			text, _ := result.(string)
			text = strings.ReplaceAll(strings.TrimSpace(text), "\n", " | ") // tables cut an event at its first line break
			tail := text[max(len(text)-maxOutput, 0):]
			s.failedOutput = &output{template: template, text: strings.ToValidUTF8(tail, "")}
		},
	}
	return false
}

// finishRollback carries out the recorded rollback, and forgets it once the workload has moved on.
func (s *reconcilePass) finishRollback() {
	rec, last := s.record, s.record.Last
	if last == nil {
		return
	}
	published := rollouts.RollbackOf(s.Object)
	annotated := published != nil && published.Time.Time.Equal(last.Time) && published.Cause == last.Cause
	switch {
	case !last.Applied && annotated: // the write of restore has succeeded
		last.Applied = true
		s.event(corev1.EventTypeWarning, "RolledBack", "Restored the last good pod template because "+last.Cause+last.Images+phrase.LastOutput(last.Output).String())
	case !last.Applied && s.templateDigest == last.Template && rec.Good != nil:
		s.writes = append(s.writes, s.restore())
	case !annotated || s.templateDigest != digest(rec.Good): // a user has removed the annotation or changed the template
		rec.Last = nil
	default:
		s.deleteFailedPods()
	}
}

// restore returns the next write of a rollback. A Deployment is first marked as failed, which is
// what makes a running "kubectl rollout status" exit with an error.
func (s *reconcilePass) restore() command.Change {
	last := s.record.Last
	if d, ok := s.Object.(*appsv1.Deployment); ok && timedOut(d) == nil && s.now.Sub(last.Time) < markWindow {
		failed := d.DeepCopy()
		now := metav1.NewTime(s.now.Truncate(time.Second))
		others := slices.DeleteFunc(failed.Status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == appsv1.DeploymentProgressing })
		failed.Status.Conditions = append(others, appsv1.DeploymentCondition{
			Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Reason: timedOutReason,
			Message: rollouts.RollbackMessage(last.Cause), LastUpdateTime: now, LastTransitionTime: now,
		})
		return command.Replace(d, failed)
	}
	restored := s.withTemplate(s.record.Good)
	restored.GetAnnotations()[rollouts.RolledBackAnnotation] = rollouts.Rollback{Time: metav1.NewTime(last.Time), Generation: restored.GetGeneration(), Cause: last.Cause}.Annotation()
	return command.Replace(s.Object, restored)
}

// deleteFailedPods deletes the failed template's pods that are not ready. The StatefulSet
// controller would wait for them to become ready, and the OnDelete strategy never replaces them.
func (s *reconcilePass) deleteFailedPods() {
	last := s.record.Last
	if api.KeyOf(s.Object).Resource == deployments || !s.generationObserved || s.revision == last.Revision {
		return
	}
	for _, pod := range s.pods {
		if pod.Labels[s.revisionLabel] == last.Revision && !isReady(pod) && !pod.CreationTimestamp.After(last.Time) {
			s.writes = append(s.writes, command.BeginDelete(pod, s.now))
		}
	}
}
