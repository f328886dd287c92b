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
)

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
func (s *state) guardRollout(next *step) {
	r := next.record
	if next.finishRollback(); len(next.writes) > 0 {
		return
	}
	if r.Template != next.digest {
		if r.Template != "" {
			r.Since = next.now.Truncate(time.Second)
		}
		if r.Candidate != nil {
			r.promote(r.Candidate, r.CandidateImages)
		}
		r.Template, r.Skipped = next.digest, false
		s.progress, s.output = progress{}, nil
	}
	if !next.observed {
		return
	}
	if r.Good == nil { // the annotation was added together with a new template
		r.Good, r.GoodImages = next.servingTemplate()
	}
	if r.Good != nil && digest(r.Good) == next.digest {
		next.refreshGoodImages()
		return
	}
	if next.proveTemplate() || r.Skipped {
		return
	}
	failure := s.detectFailure(next)
	switch {
	case failure == nil:
	case r.Good == nil:
		r.Skipped = true
		next.event(corev1.EventTypeWarning, "RollbackSkipped", "Not rolling back, because no earlier pod template is known to work: "+failure.cause)
	case slices.Contains(r.Failed, next.digest):
		r.Skipped = true
		next.event(corev1.EventTypeWarning, "RollbackSkipped", "Not rolling back, because this pod template was already rolled back once: "+failure.cause)
	case s.readOutput(next, failure):
		r.Failed = append(r.Failed[max(len(r.Failed)+1-maxFailed, 0):], next.digest)
		r.dropCandidate()
		r.Last = &rollback{Time: next.now.Truncate(time.Second), Template: next.digest, Revision: next.revision, Cause: failure.cause, Output: s.output.text}
		r.Last.Images = next.pinMovedTags()
	}
}

func (r *record) promote(template *corev1.PodTemplateSpec, images imageIDs) {
	r.Good, r.GoodImages = template, images
	r.dropCandidate()
}

func (r *record) dropCandidate() {
	r.Candidate, r.CandidateImages, r.CandidateSince = nil, nil, time.Time{}
}

// proveTemplate makes the current template the good one after its probation, and reports whether it did.
func (s *step) proveTemplate() bool {
	r := s.record
	restarted := slices.ContainsFunc(s.updated, func(pod *corev1.Pod) bool {
		return slices.ContainsFunc(containerStatuses(pod), func(c corev1.ContainerStatus) bool { return c.RestartCount > 0 })
	})
	switch {
	case restarted:
		r.dropCandidate()
	case r.Candidate == nil && s.complete():
		r.Candidate, r.CandidateImages, r.CandidateSince = s.template, imagesRunBy(s.pods...), s.now.Truncate(time.Second)
	}
	since, images := r.CandidateSince, r.CandidateImages
	if r.Candidate == nil { // after a restart, the probation counts from when the last pod became ready
		if !s.complete() {
			return false
		}
		since, images = s.lastReady(), imagesRunBy(s.pods...)
	}
	if s.wakeAt(since.Add(probation)) {
		return false
	}
	r.promote(s.template, images)
	return true
}

// readOutput fetches the failed container's last lines into s.output, and reports whether that is done.
func (s *state) readOutput(next *step, f *failure) bool {
	template := next.digest
	if s.output != nil && s.output.template == template {
		return true
	}
	if s.logs == nil || f.container == "" {
		s.output = &output{template: template}
		return true
	}
	logs := s.logs
	next.task = &reconcile.Task{
		Name: "read the output of template " + template,
		Do:   func(ctx context.Context) (any, error) { return logs(ctx, f.pod, f.container, f.previous) },
		Done: func(result any, _ error) { // an unreachable node must not prevent the rollback
			text, _ := result.(string)
			text = strings.ReplaceAll(strings.TrimSpace(text), "\n", " | ") // tables cut an event at its first line break
			s.output = &output{template, strings.ToValidUTF8(text[max(len(text)-maxOutput, 0):], "")}
		},
	}
	return false
}

// finishRollback carries out the recorded rollback, and forgets it once the workload has moved on.
func (s *step) finishRollback() {
	r, last := s.record, s.record.Last
	if last == nil {
		return
	}
	published := rollouts.RollbackOf(s.Object)
	applied := published != nil && published.Time.Time.Equal(last.Time) && published.Cause == last.Cause
	switch {
	case !last.Applied && applied:
		last.Applied = true
		s.event(corev1.EventTypeWarning, "RolledBack", "Restored the last good pod template because "+last.Cause+last.Images+phrase.LastOutput(last.Output).String())
	case !last.Applied && s.digest == last.Template && r.Good != nil:
		s.writes = append(s.writes, s.restore())
	case !applied || s.digest != digest(r.Good):
		r.Last = nil
	default:
		s.deleteFailedPods()
	}
}

// restore returns the next write of a rollback. A Deployment is first marked as failed, which is
// what makes a running "kubectl rollout status" exit with an error.
func (s *step) restore() command.Change {
	last := s.record.Last
	if d, ok := s.Object.(*appsv1.Deployment); ok && timedOut(d) == nil && s.now.Sub(last.Time) < markWindow {
		failed, now := d.DeepCopy(), metav1.NewTime(s.now.Truncate(time.Second))
		others := slices.DeleteFunc(failed.Status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == appsv1.DeploymentProgressing })
		failed.Status.Conditions = append(others, appsv1.DeploymentCondition{
			Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Reason: timedOutReason,
			Message: "Rolling back because " + last.Cause, LastUpdateTime: now, LastTransitionTime: now,
		})
		return command.Replace(d, failed)
	}
	restored := s.withTemplate(s.record.Good)
	restored.GetAnnotations()[rollouts.RolledBackAnnotation] = rollouts.Rollback{Time: metav1.NewTime(last.Time), Generation: restored.GetGeneration(), Cause: last.Cause}.Annotation()
	return command.Replace(s.Object, restored)
}

// deleteFailedPods deletes the failed template's pods that are not ready. The StatefulSet
// controller would wait for them to become ready, and the OnDelete strategy never replaces them.
func (s *step) deleteFailedPods() {
	last := s.record.Last
	if api.KeyOf(s.Object).Resource == deployments || !s.observed || s.revision == last.Revision {
		return
	}
	for _, pod := range s.pods {
		if pod.Labels[s.revisionLabel] == last.Revision && !isReady(pod) && !pod.CreationTimestamp.After(last.Time) {
			s.writes = append(s.writes, command.BeginDelete(pod, s.now))
		}
	}
}
