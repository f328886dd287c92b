// Package scheduler assigns pods to nodes. It filters nodes by resources, taints and affinity,
// and scores the remaining nodes by the pod's preferences and their free capacity. A pod that
// fits no node stays Pending with an Event that gives the reason, and is retried when the
// cluster changes (https://kubernetes.io/docs/concepts/scheduling-eviction/kube-scheduler/).
// It is one actor, in the shell of package reconcile.
package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	name      = corev1.DefaultSchedulerName
	batchPods = 500
)

// quantity is an amount of a resource.
type quantity = apiresource.Quantity

// Resources are what the scheduler follows.
var Resources = []string{"namespaces", "nodes", "pods", "services", api.Claims, api.Volumes, api.StorageClasses, api.CSIDrivers, api.CSINodes, api.Capacities, api.Attachments}

// New returns what decides where pods go; node is the machine that it runs on.
func New(hub *journal.Hub, node string) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, instance: name + "-" + node} }
}

// state is what the scheduler knows of the cluster.
type state struct {
	hub       *journal.Hub
	instance  string // in events
	machines  map[string]*machine
	sorted    []*machine // by name
	first     int        // of those, where the next pod begins to look
	nodes     int        // how many of them have a Node
	images    map[string]holders
	where     map[api.Key]spot       // bound pods that use room
	ranks     map[int32]int          // how many those are, by priority
	pending   map[api.Key]rank       // to be looked at
	waiting   map[api.Key]unfit      // fit nowhere
	nominated map[api.Key]nomination // wait for others to leave
	last      likeness
	scratch   scratch

	namespaces map[string]labels.Set
	topologies map[string]*topology
	tenants    filed[*tenant] // of machines that have a Node
	counts     map[string]*count
	counting   filed[*count]
	wishes     map[string]*wish
	wishing    filed[*wish]
	services   map[api.Key]*service
	serving    filed[*service]
	stirred    bool // pods have come, or count otherwise, since those that wait were looked at

	volumes     map[string]*corev1.PersistentVolume // that a claim may get
	attachments map[string]*machine
	restocked   bool // as stirred, of claims and volumes
}

// rank is who is placed first: by priority, then by age. Neither ever changes.
type rank struct {
	priority int32
	created  time.Time
}

func rankOf(pod *corev1.Pod) rank {
	return rank{schedulingv1.PodPriority(pod), pod.CreationTimestamp.Time}
}

// unfit is a pod that fits nowhere.
type unfit struct {
	rank rank
	pod  *corev1.Pod // as it was then
	why  string      // the reason that was said
	said time.Time   // when
}

// spot is where a pod is, and with what priority.
type spot struct {
	node     string
	priority int32
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.machines, s.sorted, s.nodes, s.images = map[string]*machine{}, nil, 0, map[string]holders{}
	s.tenants, s.counting, s.wishing = filed[*tenant]{}, filed[*count]{}, filed[*wish]{}
	s.attachments = map[string]*machine{}
	s.services, s.serving = map[api.Key]*service{}, filed[*service]{}
	s.where, s.ranks = map[api.Key]spot{}, map[int32]int{}
	s.pending, s.waiting, s.nominated = map[api.Key]rank{}, map[api.Key]unfit{}, map[api.Key]nomination{}
	s.namespaces, s.counts, s.wishes = map[string]labels.Set{}, map[string]*count{}, map[string]*wish{}
	s.topologies, s.volumes = map[string]*topology{}, map[string]*corev1.PersistentVolume{}
	for _, resource := range Resources {
		for _, record := range s.hub.List(resource, "") {
			s.see(record.Key, reconcile.Object(record))
		}
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		if c.New != nil {
			s.see(c.New.Key, reconcile.Object(c.New))
		} else {
			s.see(c.Old.Key, nil)
		}
	}
}

// see takes in how an object stands now; nil is gone.
func (s *state) see(key api.Key, object api.Object) {
	switch key.Resource {
	case "namespaces":
		was := s.namespaces[key.Name]
		if delete(s.namespaces, key.Name); object != nil {
			s.namespaces[key.Name] = object.GetLabels()
		}
		if !maps.Equal(was, s.namespaces[key.Name]) {
			s.dropCounts()
			s.retry()
		}
	case "nodes":
		node, _ := object.(*corev1.Node)
		m := s.machine(key.Name)
		s.seeImages(m, node)
		if node == nil || m.node == nil || roomier(m.node, node) {
			s.relabel(m, node)
			s.retry()
		}
		m.node = node
	case "pods":
		pod, _ := object.(*corev1.Pod)
		s.seePod(key, pod)
	case api.Attachments:
		attachment, _ := object.(*storagev1.VolumeAttachment)
		s.seeAttachment(key.Name, attachment)
	case "services":
		service, _ := object.(*corev1.Service)
		s.seeService(key, service)
	default:
		s.seeStorage(key, object)
	}
}

func (s *state) seePod(key api.Key, pod *corev1.Pod) {
	s.nominate(key, pod)
	if pod == nil || pod.Spec.NodeName != "" || pod.DeletionTimestamp != nil || api.Ended(pod.Status.Phase) {
		delete(s.pending, key)
		delete(s.waiting, key)
	}
	if pod == nil || api.Ended(pod.Status.Phase) {
		s.free(key)
		return
	}
	if pod.Spec.NodeName != "" {
		s.use(key, pod, pod.Spec.NodeName)
		return
	}
	u, waits := s.waiting[key]
	if waits && (u.pod.Generation != pod.Generation || !maps.Equal(u.pod.Labels, pod.Labels)) { // it asks for something else now
		delete(s.waiting, key)
		waits = false
	}
	if pod.DeletionTimestamp == nil && len(pod.Spec.SchedulingGates) == 0 && pod.Spec.SchedulerName == name && !waits {
		s.pending[key] = rankOf(pod)
	}
}

// roomier tells whether a node may take pods now that it did not take before.
func roomier(was, is *corev1.Node) bool {
	return was.Spec.Unschedulable != is.Spec.Unschedulable || !maps.Equal(was.Labels, is.Labels) ||
		!slices.EqualFunc(was.Spec.Taints, is.Spec.Taints, func(a, b corev1.Taint) bool { return a.MatchTaint(&b) && a.Value == b.Value }) ||
		!maps.EqualFunc(was.Status.Allocatable, is.Status.Allocatable, func(a, b quantity) bool { return a.Cmp(b) == 0 })
}

// use counts a pod on a node.
func (s *state) use(key api.Key, pod *corev1.Pod, node string) {
	at := spot{node, schedulingv1.PodPriority(pod)}
	m := s.machine(node)
	if t := m.tenants[key]; t != nil && t.uid == pod.UID {
		if pod.Generation > 1 { // it may have been resized
			if t.demand = fit.Of(pod); m.used.Change(key, t.demand) {
				s.retry()
			}
			m.nominal.add(t.nominal, -1)
			t.nominal = nominalOf(pod)
			m.nominal.add(t.nominal, 1)
			m.sum()
		}
		if is := badgeOf(pod); !maps.Equal(t.labels, is.labels) || t.leaving != is.leaving {
			s.tally(t, -1)
			t.badge, s.stirred = is, true
			s.tally(t, 1)
		}
		return
	}
	s.free(key)
	s.enter(m, key, s.tenant(pod))
	s.stirred = true
	s.where[key] = at
	s.ranks[at.priority]++
}

// free takes a pod off its node; those that wait may fit now.
func (s *state) free(key api.Key) {
	if s.lift(key) != "" {
		s.retry()
	}
}

// lift takes a pod off its node, and says which that was.
func (s *state) lift(key api.Key) string {
	at, ok := s.where[key]
	if !ok {
		return ""
	}
	s.unwish(s.vacate(s.machines[at.node], key))
	delete(s.where, key)
	if s.ranks[at.priority]--; s.ranks[at.priority] == 0 {
		delete(s.ranks, at.priority)
	}
	return at.node
}

// retry looks again at everything that fitted nowhere.
func (s *state) retry() {
	for key, u := range s.waiting {
		s.pending[key] = u.rank
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	d := reconcile.Decision{Again: s.remind(now)}
	s.stir()
	for _, next := range s.batch() {
		key := next.key
		delete(s.pending, key)
		record, ok := s.hub.Get(key)
		if !ok {
			continue
		}
		pod := reconcile.Object(record).(*corev1.Pod)
		if pod.Spec.NodeName != "" || pod.DeletionTimestamp != nil {
			continue
		}
		d.Changes = append(d.Changes, s.schedule(pod, record, now)...)
	}
	if len(d.Changes) == 0 && len(s.pending) > 0 {
		d.Again = time.Millisecond // more than one batch, and nothing to say of this one
	}
	return d
}

// schedule binds a pod, or does what brings that nearer.
func (s *state) schedule(pod *corev1.Pod, record *journal.Record, now time.Time) []command.Change {
	key := record.Key
	kept := s.lift(key) // for it, while its claims get their volumes
	seeker := s.seeker(pod)
	node, why := kept, ""
	if m := s.machines[kept]; m == nil || m.node == nil || seeker.waits() != "" || len(s.against(m, seeker)) > 0 {
		if node, why = s.place(seeker); kept != "" {
			s.retry()
		}
	}
	if node == "" {
		place, ends := s.preempt(seeker, now)
		return append(ends, s.cannot(pod, record, why, place, now)...)
	}
	s.forgo(key) // else it would be counted twice
	s.use(key, pod, node)
	if c := seeker.claims; c != nil && len(c.unbound) > 0 {
		s.waiting[key] = unfit{rank: rankOf(pod), pod: pod, said: now}
		return c.bind(s.machines[node].node)
	}
	delete(s.waiting, key)
	bound := new(*pod) // which shares all that it does not change
	bound.Status.Conditions = slices.Clone(pod.Status.Conditions)
	bound.Spec.NodeName, bound.Status.NominatedNodeName = node, ""
	if c := seeker.claims; c != nil && c.once {
		bound.Annotations = maps.Clone(pod.Annotations)
		metav1.SetMetaDataAnnotation(&bound.ObjectMeta, api.AtMostOnceAnnotation, "true")
	}
	condition(bound, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}, now)
	return []command.Change{
		{Op: command.Update, Key: key, Object: bound, UID: pod.UID, Version: record.Seq},
		command.Event(pod, reconcile.Lookup(s.hub), name, s.instance, corev1.EventTypeNormal, "Scheduled", fmt.Sprintf("Successfully assigned %s/%s to %s", pod.Namespace, pod.Name, node), now),
	}
}

// stir looks again at those whom it may help that other pods, or volumes, have come or changed.
func (s *state) stir() {
	pods, volumes := s.stirred, s.restocked
	if s.stirred, s.restocked = false, false; !pods && !volumes {
		return
	}
	for key, u := range s.waiting {
		if pods && len(termsOf(u.pod))+len(u.pod.Spec.TopologySpreadConstraints) > 0 || volumes && len(api.ClaimsOf(u.pod)) > 0 {
			s.pending[key] = u.rank
		}
	}
}

// remind looks again at those whose reason was said long ago, and tells when
// the next one's will have been.
func (s *state) remind(now time.Time) (next time.Duration) {
	for key, u := range s.waiting {
		if rest := reconcile.Reminder - now.Sub(u.said); rest <= 0 {
			s.pending[key] = u.rank
		} else if next == 0 || rest < next {
			next = rest
		}
	}
	return next
}

// turn is a pod's among those pending.
type turn struct {
	rank
	key api.Key
}

// compare puts first who is placed first: by rank, then by name.
func (t turn) compare(than turn) int {
	if by := cmp.Or(cmp.Compare(than.priority, t.priority), t.created.Compare(than.created)); by != 0 {
		return by
	}
	return t.key.Compare(than.key)
}

// batch are the first of those pending, in their order. The others are not sorted.
func (s *state) batch() (first []turn) {
	cut := false
	trim := func() {
		slices.SortFunc(first, turn.compare)
		first, cut = first[:min(len(first), batchPods)], true
	}
	for key, rank := range s.pending {
		if t := (turn{rank, key}); !cut || t.compare(first[batchPods-1]) < 0 {
			if first = append(first, t); len(first) == 2*batchPods {
				trim()
			}
		}
	}
	trim()
	return first
}

// Answered implements [reconcile.Reviewer]: a binding that was refused, or a
// reason that could not be told, is decided anew.
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if c.Key.Resource != "events" && (err != nil || results[i].Err != nil) {
			s.free(c.Key)
			delete(s.waiting, c.Key) // before see, which takes what waits for said
			record, _ := s.hub.Get(c.Key)
			s.see(c.Key, reconcile.Object(record))
		}
	}
}

// cannot says that a pod fits nowhere: once for each reason, and from time to time.
// Others may be about to leave a place for it.
func (s *state) cannot(pod *corev1.Pod, record *journal.Record, why, place string, now time.Time) []command.Change {
	if u := s.waiting[record.Key]; u.why == why && place == pod.Status.NominatedNodeName && now.Sub(u.said) < reconcile.Reminder {
		return nil
	}
	s.waiting[record.Key] = unfit{rankOf(pod), pod, why, now}
	told := pod.DeepCopy()
	told.Status.NominatedNodeName = place
	s.nominate(record.Key, told)
	condition(told, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable, Message: why}, now)
	return []command.Change{
		{Op: command.Status, Key: record.Key, Object: told, UID: pod.UID, Version: record.Seq},
		command.Event(pod, reconcile.Lookup(s.hub), name, s.instance, corev1.EventTypeWarning, "FailedScheduling", why, now),
	}
}

func condition(pod *corev1.Pod, c corev1.PodCondition, now time.Time) {
	c.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
	c.ObservedGeneration = pod.Generation
	for i, was := range pod.Status.Conditions {
		if was.Type == c.Type {
			if was.Status == c.Status {
				c.LastTransitionTime = was.LastTransitionTime
			}
			pod.Status.Conditions[i] = c
			return
		}
	}
	pod.Status.Conditions = append(pod.Status.Conditions, c)
}
