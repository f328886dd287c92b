package sleep

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/hold"
)

// This file moves one workload through the phases of scale to zero: awake, draining and sleeping. A marker is
// the Service annotation that tells the nodes the phase. Unless it is awake, they hold (delay) new connections.

const (
	// The actor does not watch pods, so it polls in the states in which only a pod or an unrelated
	// Service may change.
	pollStopping = time.Second
	pollBlocked  = 30 * time.Second
	// warnAfter gives the user time to create a workload's Service.
	warnAfter = 10 * time.Second
)

// reconcile returns the next step of one workload.
func (s *state) reconcile(hub *journal.State, key api.Key, now time.Time) []command.Change {
	delete(s.requeueAt, key)
	w := readWorkload(hub, key)
	tracked := s.workloads[key]
	if w == nil || !w.enabled() {
		return s.disable(key, w, tracked, now)
	}
	if tracked == nil {
		tracked = &tracking{}
		s.workloads[key] = tracked
	}
	if s.reports == nil {
		s.reports = readReports(hub)
	}
	tracked.releaseAt = time.Time{}
	s.setOwnedServices(key, tracked, w.services)
	if !w.allPodsReady() || sleep.Asleep(w) {
		tracked.readySince = time.Time{}
	} else if tracked.readySince.IsZero() {
		tracked.readySince = now
	}
	// Record in the cluster that the feature is in use. If that is not possible, s.obstacle reports the error.
	if enable, _ := features.Enable(hub, features.ScaleToZero); len(enable) > 0 {
		return enable
	}
	if obstacle, keepMarkers := s.obstacle(w); !obstacle.Empty() {
		return s.block(w, tracked, obstacle.String(), keepMarkers, now)
	}
	tracked.reportedObstacle = ""
	switch active := s.activeService(w); {
	case active != nil:
		return s.keepAwake(w, tracked, "Service "+active.Name+" has a connection")
	case !w.rolledOut:
		return s.keepAwake(w, tracked, "its spec or status changed")
	case sleep.Asleep(w):
		return s.stopPods(w, tracked, now)
	case tracked.readySince.IsZero():
		return s.keepAwake(w, tracked, "")
	case now.Sub(tracked.readySince) < sleep.After(w):
		s.requeueAt[key] = tracked.readySince.Add(sleep.After(w))
		return s.keepAwake(w, tracked, "")
	}
	return s.drain(w, tracked, now)
}

// disable wakes and forgets a workload that was deleted or no longer scales to zero. w and tracked may
// be nil. While its pods start, its Services keep their markers for up to [hold.Timeout], because
// nodes refuse connections to an unmarked Service without endpoints.
func (s *state) disable(key api.Key, w *workload, tracked *tracking, now time.Time) []command.Change {
	const cause = "scale to zero no longer applies"
	if tracked != nil && w != nil && w.wantsPods() {
		if tracked.releaseAt.IsZero() {
			tracked.releaseAt = now.Add(hold.Timeout)
			tracked.readySince = time.Time{}
		}
		if waiting := w.awaitingEndpoints(); len(waiting) > 0 && now.Before(tracked.releaseAt) {
			s.setOwnedServices(key, tracked, waiting)
			s.requeueAt[key] = now.Add(pollStopping) // without its annotation, the workload's changes are not followed
			return s.keepAwake(w, tracked, cause)
		}
	}
	if tracked != nil {
		s.setOwnedServices(key, tracked, nil)
		delete(s.workloads, key)
	}
	if w == nil {
		return nil
	}
	return s.wake(w, cause)
}

// obstacle describes why a workload must not sleep, or is empty. With keepMarkers set, its Services
// keep their markers, because a node tests its kernel only while a Service has one.
func (s *state) obstacle(w *workload) (obstacle phrase.Text, keepMarkers bool) {
	if _, err := features.Enable(w.hub, features.ScaleToZero); err != nil {
		return phrase.Plain(err), false
	}
	if problem := s.reports.withoutRules(); problem != "" {
		return phrase.Plain(problem), false
	}
	for _, svc := range w.services {
		if owner, ok := s.owners[api.KeyOf(svc)]; ok && owner != api.KeyOf(w.Object) {
			return phrase.Format("Service %s also selects %s %s: give the workload a Service of its own", phrase.Name(api.KeyOf(svc)), why.Kind(owner.Resource), phrase.Name(owner)), false
		}
	}
	multiNode := len(s.reports.nodes) > 1
	obstacle = w.obstacle(multiNode)
	if !obstacle.Empty() {
		return obstacle, false
	}
	return phrase.Plain(s.reports.problem()), true
}

func (s *state) activeService(w *workload) *corev1.Service {
	for _, svc := range w.services {
		if s.reports.active[sleep.IDOf(svc)] > 0 {
			return svc
		}
	}
	return nil
}

// block keeps a workload that must not sleep running, and reports each new obstacle in an event.
func (s *state) block(w *workload, tracked *tracking, obstacle string, keepMarkers bool, now time.Time) []command.Change {
	key := api.KeyOf(w.Object)
	s.requeueAt[key] = now.Add(pollBlocked)
	switch warnAt := tracked.readySince.Add(warnAfter); {
	case tracked.readySince.IsZero() || tracked.reportedObstacle == obstacle:
	case now.Before(warnAt):
		s.requeueAt[key] = warnAt
	default:
		tracked.reportedObstacle = obstacle
		s.events = append(s.events, event{w.Object, corev1.EventTypeWarning, "CannotSleep", "Cannot scale to zero: " + obstacle})
	}
	if keepMarkers {
		return s.keepAwake(w, tracked, obstacle)
	}
	return append(s.wake(w, obstacle), markServices(w, tracked, "")...)
}

// keepAwake lets the workload's controller and its Services work normally.
func (s *state) keepAwake(w *workload, tracked *tracking, cause string) []command.Change {
	return append(s.wake(w, cause), markServices(w, tracked, sleep.Awake)...)
}

// wake removes the annotation that freezes a workload and its ReplicaSets. cause is for the Event.
func (s *state) wake(w *workload, cause string) []command.Change {
	if sleep.Asleep(w) {
		s.pendingEvents[api.KeyOf(w.Object)] = event{w.Object, corev1.EventTypeNormal, "Waking", "Starting the pods: " + cause}
	}
	changes := sleep.Annotate(w.Object, sleep.SinceAnnotation, "")
	for _, set := range w.replicaSets {
		changes = append(changes, sleep.Annotate(set, sleep.SinceAnnotation, "")...)
	}
	return changes
}

// markServices sets the phase in the marker annotation of the Services that a workload owns. An empty phase
// removes their markers.
func markServices(w *workload, tracked *tracking, phase sleep.Phase) (changes []command.Change) {
	for _, svc := range w.services {
		if _, owned := tracked.services[api.KeyOf(svc)]; !owned {
			continue
		}
		if phase == sleep.Awake && sleep.MarkerOf(svc).Stopped() && w.listsStoppedPod(svc) {
			continue // nodes would release connections to that pod; the slice's update brings the actor back
		}
		// A workload that is being disabled may have no idle period any more, so the marker keeps its old one.
		idlePeriod := cmp.Or(sleep.After(w), sleep.MarkerOf(svc).After)
		marker := sleep.Marker{Phase: phase, After: idlePeriod}
		changes = append(changes, sleep.Annotate(svc, sleep.ServiceAnnotation, marker.String())...)
	}
	return changes
}

// drain has the nodes hold new connections, and marks the workload once all of them have confirmed.
func (s *state) drain(w *workload, tracked *tracking, now time.Time) []command.Change {
	key := api.KeyOf(w.Object)
	s.requeueAt[key] = now.Add(pollBlocked)
	// The workload is not asleep here, so wake only unfreezes ReplicaSets that still have the annotation.
	if changes := append(s.wake(w, ""), markServices(w, tracked, sleep.Draining)...); len(changes) > 0 || len(s.undrained(w)) > 0 {
		return changes
	}
	s.pendingEvents[key] = event{w.Object, corev1.EventTypeNormal, "Sleeping", fmt.Sprintf("Stopping the pods: no connection for %s", w.GetAnnotations()[sleep.AfterAnnotation])}
	return sleep.Annotate(w.Object, sleep.SinceAnnotation, now.UTC().Format(time.RFC3339))
}

// undrained returns the nodes that have not yet confirmed the draining of the workload's Services.
func (s *state) undrained(w *workload) []string {
	var version uint64
	for _, svc := range w.services {
		version = max(version, api.VersionOf(svc))
	}
	return s.reports.undrained(version)
}

// stopPods freezes a sleeping workload's ReplicaSets and marks its Services, and then deletes its pods.
func (s *state) stopPods(w *workload, tracked *tracking, now time.Time) []command.Change {
	changes := markServices(w, tracked, sleep.Sleeping)
	for _, set := range w.replicaSets {
		if *set.Spec.Replicas > 0 {
			changes = append(changes, sleep.Annotate(set, sleep.SinceAnnotation, w.GetAnnotations()[sleep.SinceAnnotation])...)
		}
	}
	if len(changes) > 0 || len(w.pods) == 0 {
		return changes
	}
	s.requeueAt[api.KeyOf(w.Object)] = now.Add(pollStopping)
	pods := w.pods
	if w.ordered { // delete only the highest ordinal; a longer name has a higher one
		pods = []*corev1.Pod{slices.MaxFunc(pods, func(a, b *corev1.Pod) int {
			return cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name))
		})}
	}
	for _, pod := range pods {
		if pod.DeletionTimestamp == nil && len(changes) < batchChanges {
			changes = append(changes, command.BeginDelete(pod, now))
		}
	}
	return changes
}
