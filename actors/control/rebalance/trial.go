package rebalance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/shorten"
)

// A trial is a move of a failing pod that evicts the original only once its node is shown to be the cause: the
// replacement stays ready, and meanwhile the original starts again and fails again. Without the second condition,
// a pod would move whenever its database came back during its back-off.
//
// A ready replacement may be the app's only working pod, so it stays for as long as the original fails.
//
// Nodes' clocks can differ, so the leader times what it observes itself. A new leader observes the pods again.

const (
	// maxTurn is how long a trial can keep others waiting. It covers a slow start and twice the longest run that
	// counts as a crash.
	maxTurn           = 30 * time.Minute
	trialPollInterval = time.Second
	// trialEvictRetry is longer than evictRetry, because a trial can wait for a PodDisruptionBudget for days.
	trialEvictRetry = 10 * time.Second

	// maxRecordAttempts keeps a pod that cannot be updated from holding up all other moves.
	maxRecordAttempts = 5
	maxErrorLength    = 400
)

// trialState is what a trial adds to its move.
type trialState struct {
	record   trial.Record // [move.record] completes it
	workload types.UID

	announced      bool // the TrialStarted Event was sent
	yielded        bool // the trial no longer counts towards maxTrials
	recordAttempts int

	original, replacement readyPeriod
	containers            map[string]readyPeriod // of the original's app containers
	// attemptsBefore is the number of attempts that the original had begun when the replacement became ready.
	// It is 0 until a failure of the original shows that number.
	attemptsBefore int32
	evictable      bool
	workedAt       time.Time // when the replacement had last been ready for the required time; zero if never
}

// readyPeriod measures how long a pod or container has been ready without interruption.
type readyPeriod struct {
	since time.Time // by the leader's clock; zero while the pod is not ready

	// A change of these reveals an interruption between two observations.
	transition time.Time
	restarts   int32
}

// observe returns the length of the period, which is 0 at its start and while pod is not ready.
func (p *readyPeriod) observe(pod *corev1.Pod, now time.Time) time.Duration {
	transition, ready := reconcile.ReadySince(pod)
	return p.update(ready, transition, trial.Restarts(pod), now)
}

func (p *readyPeriod) update(ready bool, transition time.Time, restarts int32, now time.Time) time.Duration {
	if !ready {
		*p = readyPeriod{}
		return 0
	}
	if !p.isReady() || !transition.Equal(p.transition) || restarts != p.restarts {
		*p = readyPeriod{since: now, transition: transition, restarts: restarts}
	}
	return now.Sub(p.since)
}

// extend counts the pod as ready, whatever has happened since the last observation.
func (p *readyPeriod) extend(now time.Time) time.Duration {
	return p.update(true, p.transition, p.restarts, now)
}

func (p *readyPeriod) isReady() bool { return !p.since.IsZero() }

// record returns the current record of a trial.
func (m *move) record() trial.Record {
	r := m.trial.record
	r.Move = m.Move
	if r.Outcome == trial.Running && m.evictErr != nil {
		r.Error = m.evictErr.Error()
	}
	r.Error = shorten.Bytes(r.Error, maxErrorLength)
	return r
}

// recoverTrials resumes the trials that an earlier leader began, and restores when each workload may have its next.
func (s *state) recoverTrials(now time.Time) {
	for _, stored := range s.hub.List("pods", "") {
		if !stored.Mentions(trial.Annotation) {
			continue
		}
		pod := journal.MustDecode[*corev1.Pod](stored)
		r, owner := trial.Of(pod), ownerOf(s.hub, pod)
		if r == nil || owner == nil || r.NodeLost {
			continue
		}
		if r.Outcome == trial.Running && pod.DeletionTimestamp != nil {
			continue // a discarded replacement, whose original has the outcome
		}
		wait := trial.Interval - max(now.Sub(r.Started), 0)
		if next := now.Add(wait); next.After(s.nextTrial[owner.workload()]) {
			s.nextTrial[owner.workload()] = next
		}
		if r.Outcome == trial.Running && r.Pod != pod.Name {
			s.resumeTrial(*r, pod, owner, now)
		}
	}
}

// resumeTrial continues the trial of a replacement. Users can write annotations, so the record can refer only to a
// pod with the same namespace and owner.
func (s *state) resumeTrial(r trial.Record, replacement *corev1.Pod, owner *owner, now time.Time) {
	r.Error = "" // the eviction is tried again
	if original := activePod(s.hub, replacement.Namespace, r.Pod); original != nil {
		if !metav1.IsControlledBy(original, owner) {
			return
		}
		if ended := trial.Of(original); ended != nil && ended.Replacement == replacement.Name {
			r.Outcome, r.Error, r.NodeLost = ended.Outcome, ended.Error, ended.NodeLost // only the replacement's deletion is left
		}
	}
	r.Namespace = replacement.Namespace
	r.Started = replacement.CreationTimestamp.Time
	s.trials = append(s.trials, &move{
		Move: r.Move, owner: owner.GetUID(), started: now,
		trial: &trialState{record: r, workload: owner.workload()},
	})
}

// advanceTrials takes the next step of each trial, or else starts another.
func (s *state) advanceTrials(now time.Time) (changes []command.Change) {
	s.trials = slices.DeleteFunc(s.trials, func(m *move) bool {
		next, ended := s.advanceTrial(m, now)
		changes = append(changes, next...)
		turnOver := ended || m.evictErr != nil || now.Sub(m.started) >= maxTurn
		if turnOver && !m.trial.yielded {
			m.trial.yielded = true
			s.queue.endTurn(m.Namespace)
		}
		return ended
	})
	if len(changes) > 0 {
		return changes
	}
	return s.startNextTrial(now)
}

// advanceTrial returns the writes for the next step of m, and whether m has ended.
func (s *state) advanceTrial(m *move, now time.Time) (changes []command.Change, ended bool) {
	t := m.trial
	if m.postponed() {
		delete(s.nextTrial, t.workload)
		return nil, true
	}
	original := activePod(s.hub, m.Namespace, m.Pod)
	replacement := journal.MustGet[*corev1.Pod](s.hub, m.Namespace, m.Replacement)
	if replacement != nil && replacement.DeletionTimestamp != nil {
		replacement = nil
	}
	// The eviction in flight may succeed, so the replacement must stay until its result is known.
	awaitsEviction := m.evicting && original != nil
	if t.record.Outcome == trial.Running && !awaitsEviction {
		t.record.Outcome, m.Error = s.judge(m, original, replacement, now)
		if t.record.Outcome != trial.Running {
			t.recordAttempts = 0 // a refusal's record may have used them up
		}
	}
	if t.record.NodeLost {
		delete(s.nextTrial, t.workload)
	}
	if t.record.Outcome != trial.Running {
		changes = s.concludeTrial(m, original, replacement, now)
		return changes, len(changes) == 0
	}
	if !t.announced {
		t.announced = true
		return s.trialEvent(m.record(), original, now), false
	}
	if m.evictErr != nil && replacement != nil {
		return s.storeRecord(m, replacement, now), false
	}
	return nil, false
}

// unlessNodeLost returns outcome and cause, unless the replacement's node is lost, which says nothing about the app.
// Only the first loss in an interval allows another trial, because the app may be what brings its nodes down.
func (s *state) unlessNodeLost(m *move, now time.Time, outcome trial.Outcome, cause string) (trial.Outcome, string) {
	if node := journal.MustGet[*corev1.Node](s.hub, "", m.To); node != nil && nodecondition.IsReady(node) {
		return outcome, cause
	}
	lostBefore := slices.ContainsFunc(reconcile.NonTerminalPods(s.hub.Snapshot(), api.OwnedBy(m.owner)), func(pod *corev1.Pod) bool {
		r := trial.Of(pod)
		return pod.Namespace == m.Namespace && r != nil && r.NodeLost && now.Sub(r.Started) < trial.Interval
	})
	m.trial.record.NodeLost = !lostBefore
	return trial.Abandoned, "its replacement was lost with that node"
}

// judge returns a trial's outcome, and why the original stays. A pod that is gone or terminating is nil.
func (s *state) judge(m *move, original, replacement *corev1.Pod, now time.Time) (trial.Outcome, string) {
	switch {
	case m.Error != "": // the replacement was not created
		return trial.Abandoned, m.Error
	case replacement == nil:
		return s.unlessNodeLost(m, now, trial.Abandoned, "its replacement was deleted")
	case original == nil && (isReady(replacement) || s.history.completesJobs(replacement)):
		return trial.Succeeded, ""
	case original == nil:
		return trial.Abandoned, "the original was deleted"
	case s.otherNode == nil && !isReady(replacement):
		return trial.Abandoned, "trials were turned off"
	case api.Ended(replacement.Status.Phase): // its node has rejected or evicted it
		return s.unlessNodeLost(m, now, trial.Abandoned, "its replacement was terminated: "+cmp.Or(replacement.Status.Reason, string(replacement.Status.Phase)))
	}
	t := m.trial
	required := requiredReadyTime(original, t.record.Container)
	staysReady := t.original.observe(original, now) >= required
	completesRuns := s.completesRunsAgain(t, original, now)
	completesJobs := s.history.completesJobs(replacement)
	// A worker's replacement is deleted between two jobs.
	isWorker, mayWait := completesRuns || completesJobs, now.Sub(m.started) < maxTurn
	inJob := isWorker && isReady(replacement) && mayWait
	recovered := (staysReady || completesRuns) && !inJob
	var readyFor time.Duration
	if completesJobs {
		readyFor = t.replacement.extend(now)
	} else {
		readyFor = t.replacement.observe(replacement, now)
	}
	failedAgain := t.observeFailure(s.history.failureOf(original), readyFor)
	t.evictable = failedAgain && readyFor >= max(required, s.minReady(replacement))
	if readyFor >= required {
		t.workedAt = now
	}

	switch failure := s.history.failureOf(replacement); {
	case recovered:
		return trial.Abandoned, "the original has recovered"
	case failure.count >= trial.MaxFailures:
		return trial.Failed, "its replacement " + failure.String()
	case !t.replacement.isReady() && now.Sub(cmp.Or(t.workedAt, m.started)) >= moveTimeout:
		return s.unlessNodeLost(m, now, trial.Failed, fmt.Sprintf("its replacement was not ready after %s", moveTimeout))
	}
	return trial.Running, ""
}

// completesRunsAgain reports whether the original's failing container has had a clean run, and each other app container
// has had one too or has stayed ready. A worker with short jobs never stays ready.
func (s *state) completesRunsAgain(t *trialState, original *corev1.Pod, now time.Time) bool {
	completes, othersWork := false, true
	periods := map[string]readyPeriod{}
	for _, c := range original.Status.ContainerStatuses {
		period := t.containers[c.Name]
		readyFor := period.update(c.Ready, time.Time{}, c.RestartCount, now)
		periods[c.Name] = period
		switch clean := s.history.completesRuns(original, c); {
		case c.Name == t.record.Container:
			completes = clean
		case !clean && readyFor < requiredReadyTime(original, c.Name):
			othersWork = false
		}
	}
	t.containers = periods
	return completes && othersWork
}

// observeFailure reports whether the original's latest attempt began while the replacement was ready, and has failed.
func (t *trialState) observeFailure(f failure, replacementReadyFor time.Duration) bool {
	attempts := f.count
	if f.retrying {
		attempts++
	}
	// A lower count means that the original now fails in another way, or that its Events have expired.
	recounted := attempts > 0 && attempts < t.attemptsBefore
	if replacementReadyFor == 0 || t.attemptsBefore == 0 || recounted {
		t.attemptsBefore = attempts
	}
	return f.count > t.attemptsBefore && !f.retrying
}

// requiredReadyTime returns how long either pod must stay ready to count as working. Runs of a crashing app vary
// in length, so it is twice the last run of the original's failing container.
func requiredReadyTime(original *corev1.Pod, container string) time.Duration {
	for _, c := range trial.Statuses(original) {
		if c.Name == container {
			return max(trial.MinReady, 2*trial.ExitsOf(original, c).LastRun)
		}
	}
	return trial.MinReady
}

// concludeTrial returns the next write of a trial that has its outcome, or nothing once all are done. The outcome
// is stored before the replacement is deleted, so that a new leader always finds a record.
func (s *state) concludeTrial(m *move, original, replacement *corev1.Pod, now time.Time) []command.Change {
	m.trial.evictable = false
	remaining := cmp.Or(original, replacement)
	if remaining == nil {
		return nil
	}
	if changes := s.storeRecord(m, remaining, now); len(changes) > 0 {
		return changes
	}
	if original != nil && replacement != nil {
		return []command.Change{command.BeginDelete(replacement, now)}
	}
	return nil
}

// storeRecord returns the writes that put the current record of m on pod, with its Event, or nothing if pod has it.
func (s *state) storeRecord(m *move, pod *corev1.Pod, now time.Time) []command.Change {
	record := m.record()
	text := record.Encode()
	if pod.Annotations[trial.Annotation] == text || m.trial.recordAttempts >= maxRecordAttempts {
		return nil
	}
	m.trial.recordAttempts++
	annotated := pod.DeepCopy()
	metav1.SetMetaDataAnnotation(&annotated.ObjectMeta, trial.Annotation, text)
	return append(s.trialEvent(record, pod, now), command.Replace(pod, annotated))
}

// trialEvent returns the Event for the state of a trial, unless an earlier attempt or leader has written it.
func (s *state) trialEvent(r trial.Record, pod *corev1.Pod, now time.Time) []command.Change {
	kind, reason := corev1.EventTypeNormal, "TrialAbandoned"
	switch r.Outcome {
	case trial.Running:
		reason = "TrialStarted"
		if r.Error != "" {
			reason = "TrialWaiting"
		}
	case trial.Succeeded:
		reason = "TrialSucceeded"
	case trial.Failed:
		kind, reason = corev1.EventTypeWarning, "TrialFailed"
	}
	event := command.Event(pod, reconcile.Lookup(s.hub), component, "", kind, reason, "The trial "+r.Describe(), now)
	if event.Op != command.Create {
		return nil
	}
	return []command.Change{event}
}

func isReady(pod *corev1.Pod) bool {
	_, ready := reconcile.ReadySince(pod)
	return ready
}
