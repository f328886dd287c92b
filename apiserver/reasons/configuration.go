package reasons

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// This file finds the ConfigMaps and Secrets that were deleted or changed after a container started, for "troupe
// why". The pod's status shows neither.

// usedConfig yields each started container of a long-running pod with each of its references to a ConfigMap or
// Secret that the user can read.
func (q *inquiry) usedConfig(p *corev1.Pod) iter.Seq2[*corev1.ContainerStatus, configRef] {
	return func(yield func(*corev1.ContainerStatus, configRef) bool) {
		if p.Spec.RestartPolicy != corev1.RestartPolicyAlways || api.Ended(p.Status.Phase) {
			return
		}
		for _, statuses := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
			for i := range statuses {
				c := &statuses[i]
				if c.State.Running == nil && lastExit(c) == nil {
					continue
				}
				for _, ref := range configRefs(p, containerSpec(p, c.Name)) {
					if q.viewer.CanRead(ref.source) && !yield(c, ref) {
						return
					}
				}
			}
		}
	}
}

// missingConfig returns a cause for each ConfigMap or Secret that lacks what the pod requires of it.
func (q *inquiry) missingConfig(p *corev1.Pod) (causes []*messages.Reason) {
	var reported []api.Key
	for c, ref := range q.usedConfig(p) {
		source := q.object(ref.source)
		if ref.optional || ref.isIn(source) || slices.Contains(reported, ref.source) || !q.templateKeeps(p, c.Name, ref) {
			continue
		}
		name := why.Kind(ref.source.Resource) + " " + ref.source.Name
		var r *messages.Reason
		switch {
		case source == nil:
			r = why.Stuck("ConfigMissing", "needs %s, which no longer exists, so the pod's next start will fail: create it again", name)
		case ref.use == inSubPath:
			r = why.Stuck("SubPathMissing", "mounts the subPath %s, but %s has no such key, so it starts with an empty directory there: correct the subPath or add the key", ref.key, name)
		default:
			r = why.Stuck("ConfigMissing", "needs the key %s, which %s no longer has, so the pod's next start will fail: add it again", ref.key, name)
		}
		causes = append(causes, why.Of("container "+c.Name, why.Warn(r)))
		reported = append(reported, ref.source)
	}
	return causes
}

// templateKeeps is false if a rollout is replacing p with pods that do not have ref.
func (q *inquiry) templateKeeps(p *corev1.Pod, container string, ref configRef) bool {
	next, owner := *p, q.topOwner(api.KeyOf(p))
	if !q.viewer.CanRead(owner) {
		return true
	}
	switch o := q.object(owner).(type) {
	case *appsv1.Deployment:
		next.Spec = o.Spec.Template.Spec
	case *appsv1.StatefulSet:
		next.Spec = o.Spec.Template.Spec
	case *appsv1.DaemonSet:
		next.Spec = o.Spec.Template.Spec
	}
	return slices.Contains(configRefs(&next, containerSpec(&next, container)), ref)
}

// mayBeStale is a cheap test for whether the source of ref was written after c had read it.
func (q *inquiry) mayBeStale(p *corev1.Pod, c *corev1.ContainerStatus, ref configRef) bool {
	if q.withoutOutput || ref.use == inVolume || c.State.Running == nil { // withoutOutput marks the background check for problems, which ignores findings of severity INFO
		return false
	}
	source, ok := q.snapshot.Get(ref.source)
	pod, _ := q.snapshot.Get(api.KeyOf(p))
	// Seq is the resource version, which orders the writes of all objects.
	return ok && (source.Seq > pod.Seq || lastWrite(q.object(ref.source)).After(c.State.Running.StartedAt.Time))
}

func (q *inquiry) mayHaveStaleConfig(p *corev1.Pod) bool {
	for c, ref := range q.usedConfig(p) {
		if q.mayBeStale(p, c, ref) {
			return true
		}
	}
	return false
}

// staleConfig returns a cause for each ConfigMap or Secret with a change that does not reach a running container.
func (d *diagnosis) staleConfig(ctx context.Context, p *corev1.Pod) (causes []*messages.Reason) {
	var reported []api.Key
	for c, ref := range d.usedConfig(p) {
		if slices.Contains(reported, ref.source) || !d.mayBeStale(p, c, ref) {
			continue
		}
		if !ref.optional && !ref.isIn(d.object(ref.source)) { // missingConfig reports this
			continue
		}
		started := c.State.Running.StartedAt.Add(time.Second) // StartedAt is rounded down to seconds
		if what, at := changedSince(d.sourceChanges(ctx, ref.source), ref, started); what != "" {
			r := why.Waiting("ConfigChanged", `started before %s %s %s, and %s are not updated: restart the pod, such as with "troupe rollout restart"`, why.Kind(ref.source.Resource), ref.source.Name, what, ref.use)
			causes = append(causes, why.Of("container "+c.Name, why.Since(r, at, time.Time{})))
			reported = append(reported, ref.source)
		}
	}
	return causes
}

// renewedCertificate returns an informational cause if a mounted certificate changed after the container started,
// and otherwise nil.
func (q *inquiry) renewedCertificate(ctx context.Context, p *corev1.Pod, container *corev1.Container) *messages.Reason {
	checked := map[api.Key]bool{}
	for c, ref := range q.usedConfig(p) {
		ref.key = corev1.TLSCertKey
		mounted := c.Name == container.Name && c.State.Running != nil && ref.use == inVolume
		checkedOrAtLimit := checked[ref.source] || len(checked) == maxChangedObjects
		if !mounted || checkedOrAtLimit || !ref.isIn(q.object(ref.source)) {
			continue
		}
		checked[ref.source] = true
		started := c.State.Running.StartedAt.Add(time.Second) // StartedAt is rounded down to seconds
		if what, at := changedSince(q.changes(ctx, ref.source, started, time.Time{}), ref, started); what != "" {
			return why.Since(why.Waiting("CertificateChanged", "started before %s %s %s, and still uses the old certificate unless the app reloads it: if it does not, restart the pod", why.Kind(ref.source.Resource), ref.source.Name, what), at, time.Time{})
		}
	}
	return nil
}

// sourceChanges is [inquiry.changes] for all time, cached because the pods of a workload share their sources.
func (d *diagnosis) sourceChanges(ctx context.Context, source api.Key) []*messages.PastChange {
	if d.history == nil {
		d.history = map[api.Key][]*messages.PastChange{}
	}
	if _, ok := d.history[source]; !ok {
		d.history[source] = d.changes(ctx, source, time.Time{}, time.Time{})
	}
	return d.history[source]
}

// changedSince describes the net effect on ref of the changes after started, or returns "".
func changedSince(newestFirst []*messages.PastChange, ref configRef, started time.Time) (what string, at time.Time) {
	original := map[string]string{} // by field path: the value at started
	var fields []string             // the paths whose value may differ from the original
	for _, c := range slices.Backward(newestFirst) {
		if c.Time.AsTime().Before(started) {
			continue
		}
		if c.Verb == messages.PastVerb_PAST_VERB_CREATED {
			return "was created", c.Time.AsTime()
		}
		for _, f := range c.Fields {
			if !ref.covers(f.Path) {
				continue
			}
			if _, ok := original[f.Path]; !ok {
				original[f.Path] = f.GetOld()
			}
			fields = slices.DeleteFunc(fields, func(path string) bool { return path == f.Path })
			// The history hides the values of Secrets and truncates long ones, so those cannot be compared.
			incomparable := f.Secret || strings.HasSuffix(f.GetNew(), "…")
			if incomparable || f.GetNew() != original[f.Path] {
				fields = append(fields, f.Path)
				at = c.Time.AsTime()
			}
		}
	}
	if len(fields) == 0 {
		return "", at
	}
	return "changed (" + fieldList(fields) + ")", at
}
