package rollouts

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	// batchDelay lets the changes of one "apply" or Helm upgrade cause a single rollout.
	batchDelay = 2 * time.Second
	// absent is the digest of a source that has never existed.
	absent = "absent"
)

// configChange is a change of the sources that has not caused a restart yet.
type configChange struct {
	since    time.Time
	sources  map[string]string // the new digests
	seen     time.Time         // when sources last changed
	template string            // the digest of the pod template at that time
}

// sourceDigest caches the digest of one version of a ConfigMap or Secret.
type sourceDigest struct {
	version uint64
	digest  string
}

// watchedSources returns the ConfigMaps and Secrets whose changes restart o, which may be nil.
// Image pull secrets are left out, because they do not affect a running container.
func watchedSources(o api.Object) []api.Key {
	if o == nil || !rollouts.Enabled(o, rollouts.RestartAnnotation) {
		return nil
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: o.GetNamespace()}, Spec: rollouts.TemplateOf(o).Spec}
	pod.Spec.ImagePullSecrets = nil
	return podrefs.SourcesOf(pod)
}

// watchConfig changes the pod template after the content of a source has changed.
func (s *state) watchConfig(next *step) {
	sources, changed := s.compareSources(next)
	if len(changed) == 0 {
		next.record.Sources, s.change = sources, nil
		return
	}
	if s.change == nil {
		s.change = &configChange{since: next.now}
	}
	c := s.change
	if !maps.Equal(c.sources, sources) {
		c.sources, c.seen, c.template = sources, next.now, next.digest
	}
	marker := strings.Join(changed, ", ")
	switch {
	case next.template.Annotations[rollouts.ConfigChangeAnnotation] == marker:
		next.record.Sources = sources
		next.event(corev1.EventTypeNormal, "ConfigChanged", "Restarting pods after a change of "+marker)
	case next.wakeAt(c.since.Add(batchDelay)):
	case next.replacedSince(c):
		next.record.Sources = sources
	default:
		template := next.template.DeepCopy()
		metav1.SetMetaDataAnnotation(&template.ObjectMeta, rollouts.ConfigChangeAnnotation, marker)
		next.writes = append(next.writes, command.Replace(next.Object, next.withTemplate(template)))
	}
}

// replacedSince reports whether a template change that followed c replaces all pods anyway.
func (w *workload) replacedSince(c *configChange) bool {
	return w.digest != c.template && w.observed && !slices.ContainsFunc(w.updated, func(pod *corev1.Pod) bool {
		return pod.CreationTimestamp.Time.Before(c.seen.Truncate(time.Second))
	})
}

// compareSources returns the current digests, and "kind/name@resourceVersion" for each source
// that differs from the record. A deleted source keeps its digest: new pods could not start without it.
func (s *state) compareSources(next *step) (sources map[string]string, changed []string) {
	sources = map[string]string{}
	cached := s.digests
	s.digests = map[api.Key]sourceDigest{}
	for _, key := range watchedSources(next.Object) {
		name := strings.TrimSuffix(key.Resource, "s") + "/" + key.Name
		was, known := next.record.Sources[name]
		stored, exists := next.hub.Get(key)
		switch {
		case !exists && known:
			sources[name] = was
		case !exists:
			sources[name] = absent
		default:
			d := cached[key]
			if d.version != stored.Seq {
				d = sourceDigest{stored.Seq, digestContent(stored)}
			}
			s.digests[key], sources[name] = d, d.digest
			if known && was != d.digest && (was != absent || next.startedBefore(reconcile.Object(stored))) {
				changed = append(changed, fmt.Sprintf("%s@%d", name, stored.Seq))
			}
		}
	}
	return sources, changed
}

// startedBefore reports whether a container started without source, which is therefore optional.
// Pods that were waiting for a required source need no restart when it appears.
func (w *workload) startedBefore(source api.Object) bool {
	return slices.ContainsFunc(w.pods, func(pod *corev1.Pod) bool {
		return slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
			return c.State.Running != nil && !c.State.Running.StartedAt.After(source.GetCreationTimestamp().Time)
		})
	})
}

func digestContent(stored *journal.Record) string {
	var content struct {
		Text   map[string]string `json:"text,omitempty"`
		Binary map[string][]byte `json:"binary,omitempty"`
	}
	switch o := reconcile.Object(stored).(type) {
	case *corev1.ConfigMap:
		content.Text, content.Binary = o.Data, o.BinaryData
	case *corev1.Secret:
		content.Binary = o.Data
	}
	return digest(content)
}
