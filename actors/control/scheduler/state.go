// Package scheduler assigns pods to nodes. It filters nodes by resources, taints and affinity, and scores
// the remaining nodes by the pod's preferences and their free capacity. A pod that fits no node stays
// Pending with an Event that gives the reason, and is retried when the cluster changes
// (https://kubernetes.io/docs/concepts/scheduling-eviction/kube-scheduler/).
// The scheduler is a single actor, run by package reconcile.
package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/deviceclaims"
)

const (
	schedulerName = corev1.DefaultSchedulerName
	batchPods     = 500 // the most pods that one Decide schedules
)

type quantity = apiresource.Quantity

// Resources lists the resources that the scheduler watches.
var Resources = []string{
	"namespaces", "nodes", "pods", "services",
	api.Claims, api.Volumes, api.StorageClasses, api.CSIDrivers, api.CSINodes, api.Capacities, api.Attachments,
	deviceclaims.Claims, deviceclaims.Templates, deviceclaims.Classes, deviceclaims.Slices, deviceclaims.TaintRules,
}

// New returns the constructor of the scheduler's state. node is the local node's name, for Events.
func New(hub *journal.Hub, node string) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, instance: schedulerName + "-" + node} }
}

// state is the scheduler's cache and queue. It is built from hub, the local replica of the cluster state.
type state struct {
	hub            *journal.Hub
	instance       string // the reporting instance of Events
	nodes          map[string]*nodeInfo
	sortedNodes    []*nodeInfo // by name
	freeIndexes    []int       // the nodeInfo.index values of dropped nodes
	nextStartIndex int         // where in sortedNodes the next search starts
	nodeCount      int         // the entries of nodes whose Node exists
	images         map[string]imageSizes
	assigned       map[api.Key]assignment       // bound and assumed pods that have not terminated
	priorityCounts map[int32]int                // the number of assigned pods per priority
	activeQueue    map[api.Key]queueOrder       // pods due for a scheduling attempt
	unschedulable  map[api.Key]unschedulablePod // pods that fit no node or wait for their PVCs or ResourceClaims
	nominated      map[api.Key]nomination       // pods that wait for preemption victims to terminate
	displaced      map[api.Key]string           // the nodes of the at-most-once pods that a restore is terminating
	lastSummary    podSummary
	buffers        scoreBuffers

	namespaces   map[string]labels.Set
	topologies   map[string]*topology // by node label
	podIndex     labelIndex[*podInfo] // only pods whose Node exists
	counts       map[string]*podCount // matching pods per topology domain; see cachedCount
	countIndex   labelIndex[*podCount]
	terms        map[string]*existingTerm // the affinity terms of assigned and nominated pods
	termIndex    labelIndex[*existingTerm]
	services     map[api.Key]*serviceSelector
	serviceIndex labelIndex[*serviceSelector]
	podsChanged  bool // a pod was assigned or its podMeta changed since the last requeueAffected

	volumes        map[string]*corev1.PersistentVolume // candidates for unbound PVCs
	attachments    map[string]*nodeInfo                // by VolumeAttachment name
	provisioning   provisioningClaims                  // PVCs of external provisioners
	storageChanged bool                                // a storage object changed since the last requeueAffected

	claimUpdates   map[api.Key]claimUpdate // empty outside Decide
	pauses         searchPauses
	devicesChanged bool // a DRA object changed since the last requeueAffected
}

// queueOrder sorts pending pods by priority, then by age. Both are immutable.
type queueOrder struct {
	priority int32
	created  time.Time
}

func queueOrderOf(pod *corev1.Pod) queueOrder {
	return queueOrder{schedulingv1.PodPriority(pod), pod.CreationTimestamp.Time}
}

// unschedulablePod records a pod's last scheduling attempt.
type unschedulablePod struct {
	order      queueOrder
	pod        *corev1.Pod // at the time of the attempt
	message    string      // of the last FailedScheduling Event
	reportedAt time.Time
}

type assignment struct {
	node     string
	priority int32
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.nodes = map[string]*nodeInfo{}
	s.sortedNodes = nil
	s.nodeCount = 0
	s.images = map[string]imageSizes{}
	s.podIndex = labelIndex[*podInfo]{}
	s.countIndex = labelIndex[*podCount]{}
	s.termIndex = labelIndex[*existingTerm]{}
	s.attachments = map[string]*nodeInfo{}
	s.freeIndexes = nil
	s.services = map[api.Key]*serviceSelector{}
	s.serviceIndex = labelIndex[*serviceSelector]{}
	s.assigned = map[api.Key]assignment{}
	s.priorityCounts = map[int32]int{}
	s.activeQueue = map[api.Key]queueOrder{}
	s.unschedulable = map[api.Key]unschedulablePod{}
	s.nominated = map[api.Key]nomination{}
	s.displaced = map[api.Key]string{}
	s.namespaces = map[string]labels.Set{}
	s.counts = map[string]*podCount{}
	s.terms = map[string]*existingTerm{}
	s.topologies = map[string]*topology{}
	s.volumes = map[string]*corev1.PersistentVolume{}
	s.provisioning = provisioningClaims{}
	s.claimUpdates = map[api.Key]claimUpdate{}
	s.pauses = newSearchPauses()
	for _, resource := range Resources {
		for _, record := range s.hub.List(resource, "") {
			s.updateObject(record.Key, reconcile.Object(record))
		}
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		s.updateObject(cmp.Or(c.New, c.Old).Key, reconcile.Object(c.New))
	}
}

// updateObject applies an object's current version to the cache. object is nil after a deletion.
func (s *state) updateObject(key api.Key, object api.Object) {
	switch key.Resource {
	case "namespaces":
		old := s.namespaces[key.Name]
		delete(s.namespaces, key.Name)
		if object != nil {
			s.namespaces[key.Name] = object.GetLabels()
		}
		if !maps.Equal(old, s.namespaces[key.Name]) {
			s.dropCounts()
			s.requeueAll()
		}
	case "nodes":
		node, _ := object.(*corev1.Node)
		if witness.Is(node) { // a witness only votes and runs no pods, so it must not count as an empty topology domain
			node = nil
		}
		ni := s.ensureNodeInfo(key.Name)
		s.updateImages(ni, node)
		if node == nil || ni.node == nil || schedulingPropertiesChanged(ni.node, node) {
			s.setNode(ni, node)
			s.requeueAll()
		}
		ni.node = node
		s.dropIfUnused(ni)
	case "pods":
		pod, _ := object.(*corev1.Pod)
		s.updatePod(key, pod)
	case api.Attachments:
		attachment, _ := object.(*storagev1.VolumeAttachment)
		s.updateAttachment(key.Name, attachment)
	case "services":
		service, _ := object.(*corev1.Service)
		s.updateService(key, service)
	case deviceclaims.Claims, deviceclaims.Templates, deviceclaims.Classes, deviceclaims.Slices, deviceclaims.TaintRules:
		s.devicesChanged = true
	default:
		s.updateStorage(key, object)
	}
}

// awaitsNode reports whether pod exists, is unbound, and is neither terminating nor terminal.
func awaitsNode(pod *corev1.Pod) bool {
	return pod != nil && pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil && !api.Ended(pod.Status.Phase)
}

func (s *state) updatePod(key api.Key, pod *corev1.Pod) {
	s.updateNomination(key, pod)
	s.updateDisplaced(key, pod)
	if !awaitsNode(pod) {
		delete(s.activeQueue, key)
		delete(s.unschedulable, key)
		s.pauses.forget(key)
	}
	if pod == nil || api.Ended(pod.Status.Phase) {
		s.unassignAndRequeue(key)
		return
	}
	if pod.Spec.NodeName != "" {
		s.assign(key, pod, pod.Spec.NodeName)
		return
	}
	u, parked := s.unschedulable[key]
	if parked && constraintsChanged(u.pod, pod) {
		delete(s.unschedulable, key)
		parked = false
	}
	schedulable := pod.DeletionTimestamp == nil && len(pod.Spec.SchedulingGates) == 0
	if schedulable && pod.Spec.SchedulerName == schedulerName && !parked {
		s.activeQueue[key] = queueOrderOf(pod)
	}
}

// constraintsChanged reports whether an update of a pending pod can change where it fits.
func constraintsChanged(old, current *corev1.Pod) bool {
	claimsCreated := !equality.Semantic.DeepEqual(old.Status.ResourceClaimStatuses, current.Status.ResourceClaimStatuses)
	return old.Generation != current.Generation || !maps.Equal(old.Labels, current.Labels) || claimsCreated
}

// schedulingPropertiesChanged reports whether a Node update can change which pods fit.
func schedulingPropertiesChanged(old, current *corev1.Node) bool {
	return old.Spec.Unschedulable != current.Spec.Unschedulable || !maps.Equal(old.Labels, current.Labels) ||
		!slices.EqualFunc(old.Spec.Taints, current.Spec.Taints, func(a, b corev1.Taint) bool { return a.MatchTaint(&b) && a.Value == b.Value }) ||
		!maps.EqualFunc(old.Status.Allocatable, current.Status.Allocatable, func(a, b quantity) bool { return a.Cmp(b) == 0 })
}

// assign accounts for a bound or assumed pod on node, or refreshes the pod's existing entry.
func (s *state) assign(key api.Key, pod *corev1.Pod, node string) {
	at := assignment{node, schedulingv1.PodPriority(pod)}
	ni := s.ensureNodeInfo(node)
	if info := ni.pods[key]; info != nil && info.uid == pod.UID {
		if pod.Generation > 1 { // it may have been resized
			info.demand = fit.Of(pod)
			freed := ni.used.Change(key, info.demand)
			if freed {
				s.requeueAll()
			}
			ni.nonZero.add(info.nonZero, -1)
			info.nonZero = nonZeroRequestsOf(pod)
			ni.nonZero.add(info.nonZero, 1)
			ni.recompute()
		}
		if current := podMetaOf(pod); !maps.Equal(info.labels, current.labels) || info.terminating != current.terminating {
			s.updateCounts(info, -1)
			info.podMeta = current
			s.podsChanged = true
			s.updateCounts(info, 1)
		}
		return
	}
	s.unassignAndRequeue(key)
	s.addPod(s.ensureNodeInfo(node), key, s.newPodInfo(pod)) // unassigning may have dropped ni
	s.podsChanged = true
	s.assigned[key] = at
	s.priorityCounts[at.priority]++
}

// unassignAndRequeue frees a pod's resources and retries the unschedulable pods, which may fit now.
func (s *state) unassignAndRequeue(key api.Key) {
	if s.unassign(key) != "" {
		s.requeueAll()
	}
}

// unassign removes a pod from the cache and returns its node, or "" if it was not assigned.
func (s *state) unassign(key api.Key) string {
	at, ok := s.assigned[key]
	if !ok {
		return ""
	}
	info := s.removePod(s.nodes[at.node], key)
	s.releaseTerms(info)
	s.dropIfUnused(s.nodes[at.node])
	delete(s.assigned, key)
	s.priorityCounts[at.priority]--
	if s.priorityCounts[at.priority] == 0 {
		delete(s.priorityCounts, at.priority)
	}
	return at.node
}

// requeueAll adds every unschedulable pod to the active queue.
func (s *state) requeueAll() {
	for key, u := range s.unschedulable {
		s.activeQueue[key] = u.order
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	d := reconcile.Decision{Again: s.requeueOverdue(now)}
	s.expirePauses(now)
	s.expireBackoffs(now)
	s.requeueAffected()
	claimPods := 0
	for _, next := range s.nextBatch() {
		key := next.key
		delete(s.activeQueue, key)
		record, ok := s.hub.Get(key)
		if !ok {
			continue
		}
		pod := journal.MustDecode[*corev1.Pod](record)
		if pod.Spec.NodeName != "" || pod.DeletionTimestamp != nil {
			continue
		}
		if s.isPaused(pod) {
			s.pauses.deferred[key] = next.queueOrder
			continue
		}
		if len(pod.Spec.ResourceClaims) > 0 {
			claimPods++
			if claimPods > batchClaimPods {
				s.activeQueue[key] = next.queueOrder
				continue
			}
		}
		d.Changes = append(d.Changes, s.schedule(pod, record, now)...)
	}
	d.Changes = append(d.Changes, s.takeClaimUpdates()...)
	d.Again = earliest(d.Again, s.pauses.next(now))
	d.Again = earliest(d.Again, s.provisioning.next(now))
	if len(d.Changes) == 0 && len(s.activeQueue) > 0 {
		d.Again = time.Millisecond // more pods are queued, and no write will trigger the next batch
	}
	return d
}

// schedule runs one scheduling cycle. It returns the writes that bind the pod or its PVCs, or that preempt
// other pods and report the failure. The changes of ResourceClaims are collected in s.claimUpdates.
func (s *state) schedule(pod *corev1.Pod, record *journal.Record, now time.Time) []command.Change {
	key := record.Key
	reserved := s.unassign(key) // a pod stays assumed on its node while its PVCs are being bound, or its devices reserved
	cycle := s.newCycleState(pod)
	defer s.pauses.charge(cycle, now)
	if d := cycle.devices; d != nil && d.awaited != "" {
		return s.awaitClaim(pod, d.blocked, now)
	}
	if s.provisioning.backOff(cycle.volumes, now) {
		if reserved != "" {
			s.updateNomination(key, pod) // a preemptor keeps the capacity that it has freed
			s.requeueAll()
		}
		s.park(pod, now)
		return nil
	}
	node, message := reserved, ""
	ni := s.nodes[reserved]
	nodeExists := ni != nil && ni.node != nil
	stillFits := nodeExists && s.blocker(cycle) == "" && len(s.filterWithNominated(ni, cycle)) == 0
	if !stillFits {
		node, message = s.findNode(cycle)
		if reserved != "" {
			s.requeueAll() // the capacity on the reserved node is free again
		}
	}
	if node == "" && cycle.devices.deallocate() {
		s.park(pod, now)
		return nil
	}
	if node == "" {
		nominatedNode, evictions := s.preempt(cycle, now)
		return append(evictions, s.reportUnschedulable(pod, record, message, nominatedNode, now)...)
	}
	s.clearNomination(key) // otherwise the pod would be counted twice
	s.assign(key, pod, node)
	// Reserve the devices and bind the PVCs first. The pod keeps its capacity on the node, and waits in s.unschedulable
	// until a change of those objects requeues it.
	awaitsDevices := cycle.devices.reserve(node, pod, now)
	if c := cycle.volumes; c != nil && len(c.unbound) > 0 {
		s.park(pod, now)
		return c.bind(s.nodes[node].node)
	}
	if awaitsDevices {
		s.park(pod, now)
		return nil
	}
	delete(s.unschedulable, key)
	bound := new(*pod) // shallow copy: clone each field before modifying it
	bound.Status.Conditions = slices.Clone(pod.Status.Conditions)
	bound.Spec.NodeName = node
	bound.Status.NominatedNodeName = ""
	// A volume with automatic failover can resume on another node while this one is unreachable. The annotation makes
	// the node kill the pod when its lease expires, so that the pod never runs twice.
	if c := cycle.volumes; c != nil && c.atMostOnce {
		bound.Annotations = maps.Clone(pod.Annotations)
		metav1.SetMetaDataAnnotation(&bound.ObjectMeta, api.AtMostOnceAnnotation, "true")
	}
	setCondition(bound, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}, now)
	return []command.Change{
		{Op: command.Update, Key: key, Object: bound, UID: pod.UID, Version: record.Seq},
		command.Event(pod, reconcile.Lookup(s.hub), schedulerName, s.instance, corev1.EventTypeNormal, "Scheduled", fmt.Sprintf("Successfully assigned %s/%s to %s", pod.Namespace, pod.Name, node), now),
	}
}

// park makes a pod wait for a change of other objects, without reporting a failure.
func (s *state) park(pod *corev1.Pod, now time.Time) {
	s.unschedulable[api.KeyOf(pod)] = unschedulablePod{order: queueOrderOf(pod), pod: pod, reportedAt: now}
}

// requeueAffected requeues the unschedulable pods that recent changes of pods, storage or devices may help.
func (s *state) requeueAffected() {
	podsChanged, storageChanged, devicesChanged := s.podsChanged, s.storageChanged, s.devicesChanged
	s.podsChanged, s.storageChanged, s.devicesChanged = false, false, false
	if !podsChanged && !storageChanged && !devicesChanged {
		return
	}
	for key, u := range s.unschedulable {
		affectedByPods := podsChanged && len(affinityTermsOf(u.pod))+len(u.pod.Spec.TopologySpreadConstraints) > 0
		affectedByStorage := storageChanged && len(api.ClaimsOf(u.pod)) > 0
		affectedByDevices := devicesChanged && len(u.pod.Spec.ResourceClaims) > 0
		if affectedByPods || affectedByStorage || affectedByDevices {
			s.activeQueue[key] = u.order
		}
	}
}

// requeueOverdue requeues the pods whose failure was last reported at least [reconcile.Reminder] ago. It
// returns the time until the next pod is due, or 0.
func (s *state) requeueOverdue(now time.Time) (next time.Duration) {
	for key, u := range s.unschedulable {
		if _, deferred := s.pauses.deferred[key]; deferred { // it would be overdue in every Decide
			continue
		}
		if rest := reconcile.Reminder - now.Sub(u.reportedAt); rest <= 0 {
			s.activeQueue[key] = u.order
		} else {
			next = earliest(next, rest)
		}
	}
	return next
}

type queuedPod struct {
	queueOrder
	key api.Key
}

// compare sorts by descending priority, then oldest first, then by key.
func (t queuedPod) compare(other queuedPod) int {
	if order := cmp.Or(cmp.Compare(other.priority, t.priority), t.created.Compare(other.created)); order != 0 {
		return order
	}
	return t.key.Compare(other.key)
}

// nextBatch returns the first batchPods pods of the active queue in order, without sorting the whole queue.
func (s *state) nextBatch() (first []queuedPod) {
	trimmed := false
	trim := func() {
		slices.SortFunc(first, queuedPod.compare)
		first = first[:min(len(first), batchPods)]
		trimmed = true
	}
	for key, order := range s.activeQueue {
		pod := queuedPod{order, key}
		if trimmed && pod.compare(first[batchPods-1]) >= 0 {
			continue // a full batch already precedes this pod
		}
		first = append(first, pod)
		if len(first) == 2*batchPods {
			trim()
		}
	}
	trim()
	return first
}

// Answered implements [reconcile.Reviewer]. After a failed write it forgets what was assumed about the
// object and reloads it, which requeues a pending pod.
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if c.Key.Resource != "events" && (err != nil || results[i].Err != nil) {
			s.unassignAndRequeue(c.Key)
			if claim, isClaim := c.Object.(*resourcev1.ResourceClaim); isClaim {
				s.forgetReservations(claim)
			}
			delete(s.provisioning, c.Key)
			delete(s.unschedulable, c.Key) // first, because updatePod does not requeue an unschedulable pod
			s.updateObject(c.Key, reconcile.Lookup(s.hub)(c.Key))
		}
	}
}

// reportUnschedulable returns the status update and Event for a pod that fits no node. An unchanged message
// and nominatedNode are repeated only every [reconcile.Reminder].
func (s *state) reportUnschedulable(pod *corev1.Pod, record *journal.Record, message, nominatedNode string, now time.Time) []command.Change {
	if u := s.unschedulable[record.Key]; u.message == message && nominatedNode == pod.Status.NominatedNodeName && now.Sub(u.reportedAt) < reconcile.Reminder {
		return nil
	}
	s.unschedulable[record.Key] = unschedulablePod{queueOrderOf(pod), pod, message, now}
	updated := pod.DeepCopy()
	updated.Status.NominatedNodeName = nominatedNode
	s.updateNomination(record.Key, updated)
	setCondition(updated, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, Message: message}, now)
	return []command.Change{
		{Op: command.Status, Key: record.Key, Object: updated, UID: pod.UID, Version: record.Seq},
		command.Event(pod, reconcile.Lookup(s.hub), schedulerName, s.instance, corev1.EventTypeWarning, "FailedScheduling", message, now),
	}
}

func setCondition(pod *corev1.Pod, c corev1.PodCondition, now time.Time) {
	c.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
	c.ObservedGeneration = pod.Generation
	for i, old := range pod.Status.Conditions {
		if old.Type == c.Type {
			if old.Status == c.Status {
				c.LastTransitionTime = old.LastTransitionTime
			}
			pod.Status.Conditions[i] = c
			return
		}
	}
	pod.Status.Conditions = append(pod.Status.Conditions, c)
}
