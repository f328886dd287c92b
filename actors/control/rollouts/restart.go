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

// This file restarts a workload's pods when one of its sources, the ConfigMaps and Secrets that the pods
// use, changes. Like "kubectl rollout restart", it sets an annotation in the pod template.

const (
	// batchDelay lets the changes of one "apply" or Helm upgrade cause a single rollout.
	batchDelay = 2 * time.Second
	// absent is the digest of a source that has never existed.
	absent = "absent"
)

// configChange is a change of the sources that has not caused a restart yet.
type configChange struct {
	since    time.Time         // when the first change was noticed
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
func (s *state) watchConfig(pass *reconcilePass) {
	sources, changed := s.compareSources(pass)
	if len(changed) == 0 {
		pass.record.Sources = sources
		s.pendingChange = nil
		return
	}
	if s.pendingChange == nil {
		s.pendingChange = &configChange{since: pass.now}
	}
	c := s.pendingChange
	if !maps.Equal(c.sources, sources) {
		c.sources = sources
		c.seen = pass.now
		c.template = pass.templateDigest
	}
	marker := strings.Join(changed, ", ")
	switch {
	case pass.template.Annotations[rollouts.ConfigChangeAnnotation] == marker: // the restart has been triggered
		pass.record.Sources = sources
		pass.event(corev1.EventTypeNormal, "ConfigChanged", "Restarting pods after a change of "+marker)
	case pass.requeueIfBefore(c.since.Add(batchDelay)): // wait for further changes
	case pass.replacedSince(c):
		pass.record.Sources = sources
	default:
		template := pass.template.DeepCopy()
		metav1.SetMetaDataAnnotation(&template.ObjectMeta, rollouts.ConfigChangeAnnotation, marker)
		pass.writes = append(pass.writes, command.Replace(pass.Object, pass.withTemplate(template)))
	}
}

// replacedSince reports whether a template change that followed c replaces all pods anyway.
func (w *workload) replacedSince(c *configChange) bool {
	return w.templateDigest != c.template && w.generationObserved && !slices.ContainsFunc(w.updatedPods, func(pod *corev1.Pod) bool {
		return pod.CreationTimestamp.Time.Before(c.seen.Truncate(time.Second))
	})
}

// compareSources returns the current digests, and "kind/name@resourceVersion" for each source
// that differs from the record. A deleted source keeps its digest: new pods could not start without it.
func (s *state) compareSources(pass *reconcilePass) (sources map[string]string, changed []string) {
	sources = map[string]string{}
	cached := s.digests
	s.digests = map[api.Key]sourceDigest{}
	for _, key := range watchedSources(pass.Object) {
		name := strings.TrimSuffix(key.Resource, "s") + "/" + key.Name
		recorded, known := pass.record.Sources[name]
		stored, exists := pass.hub.Get(key)
		switch {
		case !exists && known:
			sources[name] = recorded
		case !exists:
			sources[name] = absent
		default:
			d := cached[key]
			if d.version != stored.Seq {
				d = sourceDigest{stored.Seq, digestContent(stored)}
			}
			s.digests[key] = d
			sources[name] = d.digest
			differs := known && recorded != d.digest
			if differs && (recorded != absent || pass.startedBefore(reconcile.Object(stored))) {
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
