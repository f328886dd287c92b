package rollouts

import (
	"encoding/json"
	"maps"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	deployments  = "deployments.apps"
	statefulSets = "statefulsets.apps"
	daemonSets   = "daemonsets.apps"
	replicaSets  = "replicasets.apps"
)

var workloadResources = []string{deployments, statefulSets, daemonSets}

// workload is a snapshot of a Deployment, StatefulSet or DaemonSet and its pods.
type workload struct {
	api.Object
	template       *corev1.PodTemplateSpec
	templateDigest string // of template

	generationObserved bool // its controller has seen this generation
	paused             bool
	heldByStrategy     bool // a partition or the OnDelete strategy holds the rollout back on purpose
	desired, available int

	pods            []*corev1.Pod // without terminating and finished pods
	updatedPods     []*corev1.Pod // the pods that have the current template
	terminatingPods []*corev1.Pod

	revisionLabel string // the pod label that names a revision
	revision      string // the current template's value of revisionLabel; empty before its controller has created one
	// templates return the template of each revision, by label value.
	templates map[string]func() *corev1.PodTemplateSpec
}

func newWorkload(hub *journal.State, o api.Object) *workload {
	w := &workload{Object: o, template: rollouts.TemplateOf(o), revisionLabel: appsv1.ControllerRevisionHashLabelKey, templates: map[string]func() *corev1.PodTemplateSpec{}}
	w.templateDigest = digest(w.template)
	switch o := o.(type) {
	case *appsv1.Deployment:
		w.generationObserved = o.Status.ObservedGeneration >= o.Generation
		w.paused = o.Spec.Paused
		w.desired, w.available = int(*o.Spec.Replicas), int(o.Status.AvailableReplicas)
		w.addReplicaSets(hub)
	case *appsv1.StatefulSet:
		strategy := o.Spec.UpdateStrategy
		w.generationObserved = o.Status.ObservedGeneration >= o.Generation
		rolling := strategy.RollingUpdate
		partitioned := rolling != nil && rolling.Partition != nil && *rolling.Partition > 0
		w.heldByStrategy = strategy.Type == appsv1.OnDeleteStatefulSetStrategyType || partitioned
		w.desired, w.available = int(*o.Spec.Replicas), int(o.Status.AvailableReplicas)
		w.revision = o.Status.UpdateRevision
		for _, r := range owned[*appsv1.ControllerRevision](hub, o) {
			w.addRevision(r.Name, r)
		}
		w.addPods(hub, o)
	case *appsv1.DaemonSet:
		w.generationObserved = o.Status.ObservedGeneration >= o.Generation
		w.heldByStrategy = o.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType
		w.desired, w.available = int(o.Status.DesiredNumberScheduled), int(o.Status.NumberAvailable)
		var newest int64
		for _, r := range owned[*appsv1.ControllerRevision](hub, o) {
			w.addRevision(r.Labels[w.revisionLabel], r)
			if r.Revision > newest {
				newest, w.revision = r.Revision, r.Labels[w.revisionLabel]
			}
		}
		w.addPods(hub, o)
	}
	for _, pod := range w.pods {
		if w.revision != "" && pod.Labels[w.revisionLabel] == w.revision {
			w.updatedPods = append(w.updatedPods, pod)
		}
	}
	return w
}

func (w *workload) addReplicaSets(hub *journal.State) {
	w.revisionLabel = appsv1.DefaultDeploymentUniqueLabelKey
	for _, set := range owned[*appsv1.ReplicaSet](hub, w.Object) {
		before := len(w.pods)
		w.addPods(hub, set)
		if len(w.pods) == before {
			continue
		}
		template := set.Spec.Template // shallow: only Labels changes
		template.Labels = maps.Clone(template.Labels)
		revision := template.Labels[w.revisionLabel]
		delete(template.Labels, w.revisionLabel)
		w.templates[revision] = func() *corev1.PodTemplateSpec { return &template }
		if digest(&template) == w.templateDigest {
			w.revision = revision
		}
	}
}

// addRevision registers a ControllerRevision, whose data is a patch that replaces spec.template.
func (w *workload) addRevision(label string, r *appsv1.ControllerRevision) {
	w.templates[label] = func() *corev1.PodTemplateSpec {
		var patch struct {
			Spec struct{ Template *corev1.PodTemplateSpec }
		}
		if json.Unmarshal(r.Data.Raw, &patch) != nil {
			return nil
		}
		return patch.Spec.Template
	}
}

func (w *workload) addPods(hub *journal.State, owner api.Object) {
	for _, pod := range owned[*corev1.Pod](hub, owner) {
		switch {
		case api.Ended(pod.Status.Phase):
		case pod.DeletionTimestamp != nil:
			w.terminatingPods = append(w.terminatingPods, pod)
		default:
			w.pods = append(w.pods, pod)
		}
	}
}

// owned returns the objects of the kind T that owner controls, in its own namespace.
func owned[T api.Object](hub *journal.State, owner api.Object) (objects []T) {
	for _, o := range journal.MustIndex[T](hub, api.OwnedBy(owner.GetUID())) {
		if o.GetNamespace() == owner.GetNamespace() && metav1.IsControlledBy(o, owner) {
			objects = append(objects, o)
		}
	}
	return objects
}

// complete reports whether all desired pods have the current template and are available.
func (w *workload) complete() bool {
	allUpdated := len(w.pods) > 0 && len(w.updatedPods) == len(w.pods)
	return allUpdated && w.available >= w.desired && countReady(w.pods) >= max(w.desired, 1)
}

// lastReady returns when the last pod of a complete workload became ready.
func (w *workload) lastReady() (last time.Time) {
	for _, pod := range w.pods {
		if ready, _ := reconcile.ReadySince(pod); ready.After(last) {
			last = ready
		}
	}
	return last
}

// servingTemplate returns the template and the images of a ready pod from an earlier revision, or nil.
func (w *workload) servingTemplate() (*corev1.PodTemplateSpec, imageIDs) {
	for _, pod := range w.pods {
		revision := pod.Labels[w.revisionLabel]
		if template := w.templates[revision]; template != nil && revision != w.revision && isReady(pod) {
			return template(), imagesRunBy(pod)
		}
	}
	return nil, nil
}

// withTemplate returns a copy of the workload with another pod template. It raises the counters
// that the API server raises for such an update.
func (w *workload) withTemplate(template *corev1.PodTemplateSpec) api.Object {
	o := w.DeepCopyObject().(api.Object)
	template.DeepCopyInto(rollouts.TemplateOf(o))
	o.SetGeneration(o.GetGeneration() + 1)
	if set, ok := o.(*appsv1.DaemonSet); ok { // its controller counts pods of the same template generation as updated
		n, _ := strconv.ParseInt(set.Annotations[appsv1.DeprecatedTemplateGeneration], 10, 64)
		metav1.SetMetaDataAnnotation(&set.ObjectMeta, appsv1.DeprecatedTemplateGeneration, strconv.FormatInt(n+1, 10))
	}
	return o
}

// workloadOfPod returns the key of the workload that controls a stored pod, or the zero key.
func workloadOfPod(hub *journal.Hub, stored *journal.Record) api.Key {
	namespace := stored.Key.Namespace
	owner := metav1.GetControllerOfNoCopy(reconcile.Object(stored))
	if owner == nil {
		return api.Key{}
	}
	if key, ok := replicas.OwnerKey(replicaSets, namespace, owner); ok {
		set := reconcile.Lookup(hub)(key)
		if set == nil || metav1.GetControllerOfNoCopy(set) == nil {
			return api.Key{}
		}
		owner = metav1.GetControllerOfNoCopy(set)
	}
	for _, resource := range workloadResources {
		if key, ok := replicas.OwnerKey(resource, namespace, owner); ok {
			return key
		}
	}
	return api.Key{}
}

func isReady(pod *corev1.Pod) bool {
	_, ready := reconcile.ReadySince(pod)
	return ready
}

func countReady(pods []*corev1.Pod) (n int) {
	for _, pod := range pods {
		if isReady(pod) {
			n++
		}
	}
	return n
}
