package sim

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// madeBy is the annotation that counts what a command made.
const madeBy = "sim/made-by"

// auditor sees every change of the journal and everything that the runtime
// does, and says when something is not as it must always be.
type auditor struct {
	c *cluster

	hub      *journal.Hub
	cursor   *journal.Cursor
	seq      uint64
	objects  map[api.Key]*journal.Record
	pods     map[types.UID]api.Key // of those that are there
	history  map[uint64]api.Key    // what each change was of
	made     map[string]int        // objects, by the command that made them
	refusals map[string]bool
	asked    map[types.UID][]asked       // replicas of controllers, as they changed
	forced   map[types.UID]bool          // pods that were deleted without grace
	silent   map[string]time.Duration    // machines that were given up, when that was last so
	written  map[types.UID]bool          // off, with their machines: these say no more of them
	failed   map[types.UID]time.Duration // when a deployment had fewer pods that serve, the last time

	dirty   bool // the runtime did something
	starts  int
	broken  map[types.UID]time.Time // sandboxes, by the devil
	foreign map[string]bool         // what he made
	bereft  map[types.UID]bool      // pods of which he removed a container
	boxed   map[types.UID]time.Time // when their sandboxes were made, the last time
	sides   map[string]bool         // sidecars that have run there
	wrong   error
	last    string // change that was seen
}

// asked is what a controller was asked for, until it was asked for something else.
type asked struct {
	until    time.Duration // 0: still
	replicas int32
}

func newAuditor(c *cluster) *auditor {
	a := &auditor{
		c: c, objects: map[api.Key]*journal.Record{}, pods: map[types.UID]api.Key{}, history: map[uint64]api.Key{},
		made: map[string]int{}, refusals: map[string]bool{}, asked: map[types.UID][]asked{}, forced: map[types.UID]bool{}, silent: map[string]time.Duration{}, written: map[types.UID]bool{}, failed: map[types.UID]time.Duration{},
		broken: map[types.UID]time.Time{}, foreign: map[string]bool{},
		bereft: map[types.UID]bool{}, boxed: map[types.UID]time.Time{}, sides: map[string]bool{},
	}
	return a
}

// step looks at what has happened since the last one.
func (a *auditor) step() error {
	if a.wrong != nil {
		return a.wrong
	}
	if err := a.read(); err != nil {
		return err
	}
	if a.dirty {
		a.dirty = false
		return a.look()
	}
	return nil
}

func (a *auditor) fail(format string, args ...any) {
	if a.wrong == nil {
		a.wrong = fmt.Errorf(format, args...)
	}
}

func (a *auditor) object(r *journal.Record) api.Object {
	o, err := r.Object()
	if err != nil {
		a.c.w.Failf("read %s: %v", r.Key, err)
	}
	return o
}

func (a *auditor) version(o api.Object) uint64 {
	v, err := strconv.ParseUint(o.GetResourceVersion(), 10, 64)
	if err != nil {
		a.c.w.Failf("version of %s: %v", api.KeyOf(o), err)
	}
	return v
}

// killed is called when the agent's memory is gone.
func (a *auditor) killed() {
	if err := a.read(); err != nil {
		a.fail("%w", err)
	}
}

// read reads the journal as a watcher that goes on wherever it was, in
// whatever the agent's restart left.
func (a *auditor) read() error {
	hub := a.c.hub()
	if hub == a.hub && hub.Seq() == a.seq {
		return nil
	}
	if hub != a.hub {
		if hub.Seq() < a.seq {
			return fmt.Errorf("the journal had %d changes and now has %d", a.seq, hub.Seq())
		}
		a.hub, a.cursor = hub, hub.Subscribe(a.seq, func() {})
	}
	const most = 1000
	for {
		changes, upTo, err := a.cursor.Next(most)
		if err != nil {
			return err
		}
		for _, c := range changes {
			if err := a.take(c); err != nil {
				return fmt.Errorf("change %d: %w", c.Seq, err)
			}
		}
		if len(changes) < most {
			if upTo != hub.Seq() {
				return fmt.Errorf("a watcher is at %d, the journal at %d", upTo, hub.Seq())
			}
			a.seq = upTo
			return nil
		}
	}
}

// take checks one change against what was there before.
func (a *auditor) take(c journal.Changed) error {
	r := c.New
	if r == nil {
		r = c.Old
	}
	key := r.Key
	if c.Seq <= a.seq {
		return fmt.Errorf("%s: seen after change %d", key, a.seq)
	}
	a.seq = c.Seq
	was := a.objects[key]
	switch {
	case (was == nil) != (c.Old == nil), was != nil && was.Seq != c.Old.Seq:
		return fmt.Errorf("%s: a watcher missed a change before it", key)
	case c.New != nil && c.New.Seq != c.Seq:
		return fmt.Errorf("%s: the object says that it is of change %d", key, c.New.Seq)
	}
	a.history[c.Seq] = key
	var before, after api.Object
	if c.Old != nil {
		before = a.object(c.Old)
	}
	if c.New == nil {
		delete(a.objects, key)
		a.c.w.Note("%d: %s deleted", c.Seq, key)
	} else {
		a.objects[key] = c.New
		after = a.object(c.New)
		a.c.w.Note("%d: %s %s", c.Seq, key, says(after))
	}
	if key.Resource != "events" && key.Resource != "nodes" {
		a.last = key.String()
	}
	if before != nil && after != nil && before.GetUID() != after.GetUID() {
		return fmt.Errorf("%s changed its UID", key)
	}
	if before == nil {
		id := after.GetAnnotations()[madeBy]
		if id != "" && metav1.GetControllerOf(after) == nil {
			if a.made[id]++; a.made[id] > 1 {
				return fmt.Errorf("%s: command %s made it twice", key, id)
			}
			if a.refusals[id] {
				return fmt.Errorf("%s: made by command %s, which was refused", key, id)
			}
		}
	}
	switch key.Resource {
	case "nodes":
		a.away(before, after)
	case "pods":
		a.away(a.node(before), a.node(after))
		return a.pod(key, before, after)
	case "services":
		return a.alone(after)
	case "replicationcontrollers", deployments:
		a.controller(before, after)
	case replicaSets:
		a.controller(before, after)
		return a.rolled(key, c.Old, c.New)
	}
	return nil
}

// alone finds out whether a service has an address or a port that another has.
func (a *auditor) alone(o api.Object) error {
	if o == nil {
		return nil
	}
	svc := o.(*corev1.Service)
	terms := api.ServiceTerms(svc)
	if !netip.MustParsePrefix(serviceRange).Contains(netip.MustParseAddr(svc.Spec.ClusterIP)) || len(terms) == 1 && svc.Spec.Type == corev1.ServiceTypeNodePort {
		return fmt.Errorf("service %s/%s was given %v", svc.Namespace, svc.Name, terms)
	}
	for _, term := range terms {
		if all := a.hub.Index(term, "services"); len(all) > 1 {
			return fmt.Errorf("%s is of %s and of %s", term, all[0].Key, all[1].Key)
		}
	}
	return nil
}

// says is what a trace shows of an object.
func says(o api.Object) string {
	switch o := o.(type) {
	case *corev1.Pod:
		s := fmt.Sprintf("%s on %q %s", o.UID, o.Spec.NodeName, o.Status.Phase)
		for _, c := range statuses(o) {
			switch st := c.State; {
			case st.Running != nil:
				s += fmt.Sprintf(" %s#%d running", c.Name, c.RestartCount)
			case st.Terminated != nil:
				s += fmt.Sprintf(" %s#%d ended %d", c.Name, c.RestartCount, st.Terminated.ExitCode)
			case st.Waiting != nil:
				s += fmt.Sprintf(" %s#%d %s", c.Name, c.RestartCount, st.Waiting.Reason)
			}
		}
		if o.DeletionTimestamp != nil {
			s += fmt.Sprintf(" deleted within %d", *o.DeletionGracePeriodSeconds)
		}
		return s
	case *corev1.Event:
		return fmt.Sprintf("%s×%d", o.Reason, o.Count)
	case *corev1.ReplicationController:
		return fmt.Sprintf("%d of %d", o.Status.Replicas, *o.Spec.Replicas)
	case *appsv1.ReplicaSet:
		return fmt.Sprintf("%d of %d, %d available", o.Status.Replicas, *o.Spec.Replicas, o.Status.AvailableReplicas)
	case *appsv1.Deployment:
		return fmt.Sprintf("%d of %d, %d updated, %d available", o.Status.Replicas, *o.Spec.Replicas, o.Status.UpdatedReplicas, o.Status.AvailableReplicas)
	}
	return ""
}

// pod checks a change of a pod.
func (a *auditor) pod(key api.Key, old, now api.Object) error {
	before, _ := old.(*corev1.Pod)
	after, _ := now.(*corev1.Pod)
	if after == nil {
		delete(a.pods, before.UID)
		if a.c.of(before) != nil && !a.forced[before.UID] && a.runs(before.UID) && !a.givenUp(before) {
			return fmt.Errorf("%s is gone while it runs", key)
		}
		return nil
	}
	a.pods[after.UID] = key
	if terminal(after) && a.runs(after.UID) && !a.givenUp(after) {
		return fmt.Errorf("%s is %s while it runs", key, after.Status.Phase)
	}
	if after.Status.Reason == api.ReasonNodeLost {
		a.written[after.UID] = true
	}
	if err := a.answered(after); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	if before == nil {
		return a.bounded(after)
	}
	switch {
	case before.Spec.NodeName != "" && before.Spec.NodeName != after.Spec.NodeName:
		return fmt.Errorf("%s moved from %s to %q", key, before.Spec.NodeName, after.Spec.NodeName)
	case terminal(before) && before.Status.Phase != after.Status.Phase:
		return fmt.Errorf("%s was %s and is %s", key, before.Status.Phase, after.Status.Phase)
	case before.DeletionTimestamp != nil && after.DeletionTimestamp == nil:
		return fmt.Errorf("%s is no longer deleted", key)
	}
	was, is := statuses(before), statuses(after)
	for i, c := range was {
		if len(is) == len(was) && is[i].RestartCount < c.RestartCount {
			return fmt.Errorf("%s: container %s had restarted %d times, now %d", key, c.Name, c.RestartCount, is[i].RestartCount)
		}
	}
	return nil
}

// answered checks that nothing is ready, or has started, that did not say so.
func (a *auditor) answered(p *corev1.Pod) error {
	for _, c := range pod.Parts(p) {
		for _, s := range statuses(p) {
			if s.Name != c.Name {
				continue
			}
			id := pod.RuntimeID(p.UID, s.Name, s.ContainerID)
			if c.ReadinessProbe != nil && s.Ready && !a.c.asked(p).passed[id+"/ready"] {
				return fmt.Errorf("container %s is ready and was never asked", s.ContainerID)
			}
			if c.StartupProbe != nil && s.Started != nil && *s.Started && !a.c.asked(p).passed[id+"/startup"] {
				return fmt.Errorf("container %s has started and was never asked", s.ContainerID)
			}
		}
	}
	return nil
}

// givenUp tells whether a pod's end was written without its machine, which is
// silent, or has just come back: there it may still run, unless it runs once at
// most.
func (a *auditor) givenUp(p *corev1.Pod) bool {
	at, ever := a.silent[p.Spec.NodeName]
	return ever && a.c.w.now-at < stale && !api.AtMostOnce(p)
}

// node is the Node of a pod; nil if there is none.
func (a *auditor) node(o api.Object) api.Object {
	p, ok := o.(*corev1.Pod)
	if !ok {
		return nil
	}
	r := a.objects[api.Key{Resource: "nodes", Name: p.Spec.NodeName}]
	if r == nil {
		return nil
	}
	return a.object(r)
}

// away notes which machines are given up, before and after a change.
func (a *auditor) away(objects ...api.Object) {
	for _, o := range objects {
		if n, ok := o.(*corev1.Node); ok && slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool {
			return t.Key == corev1.TaintNodeUnreachable && t.Effect == corev1.TaintEffectNoExecute
		}) {
			a.silent[n.Name] = a.c.w.now
		}
	}
}

func statuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses, p.Status.EphemeralContainerStatuses)
}

// runs tells whether a container of the pod runs that the devil has not made.
func (a *auditor) runs(uid types.UID) bool {
	return slices.ContainsFunc(a.containers(), func(c container.Container) bool {
		return c.Pod.UID == string(uid) && c.State == container.Running && !a.foreign[c.ID]
	})
}

// inFlight is how old a decision may be when it takes effect.
const inFlight = 2 * time.Minute

func (a *auditor) controller(old, now api.Object) {
	if now == nil {
		return
	}
	n := mayHave(now)
	if old != nil && mayHave(old) == n {
		return
	}
	all := a.asked[now.GetUID()]
	if len(all) > 0 {
		all[len(all)-1].until = a.c.w.now
	}
	a.asked[now.GetUID()] = append(all, asked{replicas: n})
}

// mayHave is how many pods an object may have.
func mayHave(o api.Object) int32 {
	switch o := o.(type) {
	case *corev1.ReplicationController:
		return *o.Spec.Replicas
	case *appsv1.ReplicaSet:
		return *o.Spec.Replicas
	}
	d := o.(*appsv1.Deployment)
	surge, _ := spread(d)
	return *d.Spec.Replicas + surge
}

// most is how many pods the object with a UID may have, by what it was asked for
// lately.
func (a *auditor) most(uid types.UID) (most int32) {
	for _, q := range a.asked[uid] {
		if q.until == 0 || a.c.w.now-q.until < inFlight {
			most = max(most, q.replicas)
		}
	}
	return most
}

// bounded checks that a controller has not made more pods than it was asked for.
func (a *auditor) bounded(p *corev1.Pod) error {
	owner := metav1.GetControllerOf(p)
	if owner == nil {
		return nil
	}
	most := a.most(owner.UID)
	selector := labels.SelectorFromSet(p.Labels)
	active := int32(0)
	for _, key := range a.pods {
		other := a.object(a.objects[key]).(*corev1.Pod)
		o := metav1.GetControllerOf(other)
		if o != nil && o.UID == owner.UID && !terminal(other) && other.DeletionTimestamp == nil &&
			selector.Matches(labels.Set(other.Labels)) && other.Labels["was"] == "" && other.Annotations[madeBy] == "" {
			active++
		}
	}
	if active > most {
		return fmt.Errorf("controller %s/%s has %d active pods, and was asked for %d at most", p.Namespace, owner.Name, active, most)
	}
	return nil
}

// acknowledged checks that what the user was told is so.
func (a *auditor) acknowledged(c command.Change, o api.Object) {
	if err := a.read(); err != nil {
		a.fail("%w", err)
		return
	}
	if o == nil {
		a.fail("%s was acknowledged without an object", c.Key)
		return
	}
	v := a.version(o)
	if a.history[v] != c.Key {
		a.fail("%s was acknowledged as change %d, which is of %q", c.Key, v, a.history[v])
	}
	if id := o.GetAnnotations()[madeBy]; c.Op == command.Create && a.made[id] != 1 {
		a.fail("%s: command %s was acknowledged and made %d objects", c.Key, id, a.made[id])
	}
}

// refused remembers that a command has made nothing, and never may.
func (a *auditor) refused(id string) {
	a.refusals[id] = true
	if a.made[id] > 0 {
		a.fail("command %s was refused and made something", id)
	}
}

func (a *auditor) containers() (all []container.Container) {
	for _, m := range a.c.machines {
		if !m.lost {
			all = append(all, m.runtime.All()...)
		}
	}
	return all
}

func (a *auditor) sandboxes() (all []container.Sandbox) {
	for _, m := range a.c.machines {
		if !m.lost {
			all = append(all, m.runtime.AllSandboxes()...)
		}
	}
	return all
}

// look checks what the runtimes hold.
func (a *auditor) look() error {
	at := map[string]*machine{}
	for _, m := range a.c.machines {
		for _, c := range m.runtime.All() {
			if c.State != container.Running || a.foreign[c.ID] {
				continue
			}
			if other := at[c.Pod.UID]; other != nil && other != m {
				return fmt.Errorf("pod %s runs on %s and on %s", c.Pod.UID, other.name, m.name)
			}
			at[c.Pod.UID] = m
		}
	}
	running := map[string]string{}
	for _, c := range a.containers() {
		if c.State != container.Running || a.foreign[c.ID] {
			continue
		}
		who := c.Pod.UID + " " + c.Name
		if other := running[who]; other != "" {
			return fmt.Errorf("two containers of one run: %s and %s", other, c.ID)
		}
		running[who] = c.ID
	}
	boxes, addrs := map[string]string{}, map[string]string{}
	for _, s := range a.sandboxes() {
		if other := addrs[s.Addr.String()]; s.Addr.IsValid() && other != "" {
			return fmt.Errorf("sandboxes %s and %s have the address %s", other, s.ID, s.Addr)
		}
		addrs[s.Addr.String()] = s.ID
		if a.foreign[s.ID] {
			continue
		}
		if other := boxes[s.Pod.UID]; other != "" {
			return fmt.Errorf("two sandboxes of one pod: %s and %s", other, s.ID)
		}
		boxes[s.Pod.UID] = s.ID
	}
	return nil
}

// started counts a container that the agent starts, and checks that it is its turn.
func (a *auditor) started(c container.Container, lease bool) {
	a.starts++
	a.dirty = true
	uid := types.UID(c.Pod.UID)
	p := a.wanted(uid)
	if lease && !a.forced[uid] && (p == nil || terminal(p)) {
		a.fail("%s starts, and its pod was given up", c.ID)
	}
	if p == nil {
		return
	}
	if pod.PartOf(p, c.Name).Role == pod.Ephemeral {
		if c.Attempt > 0 {
			a.fail("%s runs again, and is ephemeral", c.ID)
		}
		return // whatever the others do
	}
	for _, part := range pod.Parts(p) {
		if part.Name == c.Name {
			if part.Role == pod.Init && a.done(uid, c.Name) {
				a.fail("%s runs again, and has done its work", c.ID)
			}
			a.sides[string(uid)+" "+c.Name] = part.Role == pod.Sidecar
			return
		}
		if part.Role == pod.Init && !a.done(uid, part.Name) && !a.bereft[uid] || part.Role == pod.Sidecar && !a.sides[string(uid)+" "+part.Name] {
			a.fail("%s starts before %s is done", c.ID, part.Name)
		}
	}
}

// done tells whether an init container has done its work in the sandbox that is there.
func (a *auditor) done(uid types.UID, name string) bool {
	return slices.ContainsFunc(a.containers(), func(c container.Container) bool {
		return c.Pod.UID == string(uid) && c.Name == name && c.State == container.Exited && c.ExitKnown && c.ExitCode == 0 && !c.StartedAt.Before(a.boxed[uid])
	})
}

// wanted is the pod of a UID; nil if there is none.
func (a *auditor) wanted(uid types.UID) *corev1.Pod {
	if err := a.read(); err != nil {
		a.fail("%w", err)
		return nil
	}
	key, ok := a.pods[uid]
	if !ok {
		return nil
	}
	return a.object(a.objects[key]).(*corev1.Pod)
}

// remakes notes that a sandbox is made, at what its machine takes for now: what
// was done in another is undone.
func (a *auditor) remakes(id string, now time.Time) {
	a.dirty = true
	for _, s := range a.sandboxes() {
		if s.ID == id && s.Ready {
			return
		}
	}
	a.boxed[types.UID(id)] = now
	for who := range a.sides {
		if strings.HasPrefix(who, id+" ") {
			delete(a.sides, who)
		}
	}
}

// broke notes that the devil spoiled a pod's sandbox: what runs in it may be ended.
func (a *auditor) broke(uid types.UID) { a.broken[uid] = a.c.w.Now() }

// ends checks that the agent has a reason to end what runs.
func (a *auditor) ends(how string, which func(container.Container) bool) {
	for _, c := range a.containers() {
		if c.State == container.Running && which(c) {
			if err := a.mayEnd(c); err != nil {
				a.fail("%s: %w", how, err)
			}
		}
	}
}

// warned checks that a container that is asked to end had its hook before.
func (a *auditor) warned(id string) {
	uid, name := pod.UIDOf(id), strings.Split(id, ".")[1]
	key, ok := a.pods[uid]
	if !ok {
		return
	}
	p := a.object(a.objects[key]).(*corev1.Pod)
	for _, c := range p.Spec.Containers {
		if l := c.Lifecycle; c.Name == name && l != nil && l.PreStop != nil && !a.c.asked(p).hooked[id+"/before"] &&
			!slices.Contains(a.c.of(p).hooked(uid), name) { // its agent died with it on its way
			a.fail("%s of %s gets its signal before its hook", id, key)
		}
	}
}

func (a *auditor) mayEnd(c container.Container) error {
	uid := types.UID(c.Pod.UID)
	if a.foreign[c.ID] || a.foreign[c.Sandbox] {
		return nil
	}
	if at, broken := a.broken[uid]; broken && !c.StartedAt.After(at) {
		return nil
	}
	p := a.wanted(uid)
	if p == nil || p.DeletionTimestamp != nil || a.expired(p) || a.written[uid] {
		return nil
	}
	if part := pod.PartOf(p, c.Name); part.Container != nil && c.Hash != pod.Hash(part.Container) {
		return nil // it is not what the pod has now
	}
	role := pod.PartOf(p, c.Name).Role
	if a.c.asked(p).unwell[c.ID] || (role == pod.Sidecar || role == pod.Ephemeral) && (a.bereft[uid] || a.spent(p)) {
		return nil
	}
	return fmt.Errorf("container %s of %s runs and is wanted", c.ID, api.KeyOf(p))
}

// expired tells whether a pod has been active for as long as it may be.
func (a *auditor) expired(p *corev1.Pod) bool {
	if p.Spec.ActiveDeadlineSeconds != nil && a.c.machines[0].host.Clock.Steppable {
		return true // its start time can come from a wrong clock
	}
	d, since := p.Spec.ActiveDeadlineSeconds, p.Status.StartTime
	if d != nil && since == nil && len(a.c.machines) > 1 {
		return true // its machine has not been able to say when it began
	}
	return d != nil && since != nil && a.c.of(p).host.Now().Sub(since.Time) >= time.Duration(*d)*time.Second
}

// spent tells whether all that a pod is for has ended, or never can begin.
func (a *auditor) spent(p *corev1.Pod) bool {
	last := map[string]container.Container{}
	for _, c := range a.containers() {
		if c.Pod.UID == string(p.UID) && !a.foreign[c.ID] && (last[c.Name].ID == "" || c.Attempt > last[c.Name].Attempt) {
			last[c.Name] = c
		}
	}
	for _, part := range pod.Parts(p) {
		c := last[part.Name]
		over := c.State != container.Running && c.ID != "" && !pod.Restarts(p, part.Container, code(c))
		switch {
		case part.Role == pod.Init && over && code(c) != 0:
			return true
		case part.Role == pod.Main && !over:
			return false
		}
	}
	return true
}

// code is what a container's end counts as.
func code(c container.Container) int32 {
	switch {
	case c.State == container.Created:
		return pod.ExitUnstarted
	case !c.ExitKnown:
		return pod.ExitUnknown
	}
	return int32(c.ExitCode)
}

// busy tells whether anything but machines and events has changed since seq.
func (a *auditor) busy(seq uint64) bool {
	for s := seq + 1; s <= a.seq; s++ {
		if r := a.history[s].Resource; r != "events" && r != "nodes" && r != "" {
			a.last = a.history[s].String()
			return true
		}
	}
	return false
}

// unsettled says what does not fit together yet.
func (a *auditor) unsettled() error {
	for key, r := range a.objects {
		if now, ok := a.c.hub().Get(key); !ok || now.Seq != r.Seq {
			return fmt.Errorf("%s is not what a watcher saw", key)
		}
	}
	cidrs := map[string]string{}
	boxes := map[types.UID]container.Sandbox{}
	for _, s := range a.sandboxes() {
		if a.foreign[s.ID] {
			return fmt.Errorf("sandbox %s is there, which nobody wants", s.ID)
		}
		boxes[types.UID(s.Pod.UID)] = s
	}
	byPod := map[types.UID][]container.Container{}
	for _, c := range a.containers() {
		if a.foreign[c.ID] {
			return fmt.Errorf("container %s is there, which nobody wants", c.ID)
		}
		byPod[types.UID(c.Pod.UID)] = append(byPod[types.UID(c.Pod.UID)], c)
	}
	for _, key := range slices.SortedFunc(maps.Keys(a.objects), api.Key.Compare) {
		switch o := a.object(a.objects[key]).(type) {
		case *corev1.Node:
			if other := cidrs[o.Spec.PodCIDR]; other != "" || o.Spec.PodCIDR == "" {
				return fmt.Errorf("nodes %s and %s have the pod CIDR %q", other, o.Name, o.Spec.PodCIDR)
			}
			cidrs[o.Spec.PodCIDR] = o.Name
			if m := a.c.named(o.Name); m != nil && !m.lost && len(o.Spec.Taints) > 0 {
				return fmt.Errorf("machine %s has the taints %v", o.Name, o.Spec.Taints)
			}
		case *corev1.Pod:
			box, there := boxes[o.UID]
			if err := a.podUnsettled(o, box, there, byPod[o.UID]); err != nil {
				return fmt.Errorf("%s: %w", key, err)
			}
		default:
			if o.GetDeletionTimestamp() != nil {
				return fmt.Errorf("%s is still being deleted: %v", key, o.GetFinalizers())
			}
			if set, ok := o.(*appsv1.ReplicaSet); ok {
				if err := a.miscounted(set); err != nil {
					return fmt.Errorf("%s: %w", key, err)
				}
			}
		}
	}
	return a.leftovers(boxes, byPod)
}

// miscounted says what of a replica set's status is not so yet, once no pod
// changes any more: an old one's too, whose last word no deployment waits for.
func (a *auditor) miscounted(set *appsv1.ReplicaSet) error {
	active := int32(0)
	for _, key := range a.pods {
		if p := a.object(a.objects[key]).(*corev1.Pod); metav1.IsControlledBy(p, set) && !terminal(p) {
			active++
		}
	}
	switch s := set.Status; {
	case active != *set.Spec.Replicas: // for an orphaned ReplicaSet, no other check covers this
		return fmt.Errorf("it has %d active pods and wants %d", active, *set.Spec.Replicas)
	case s.ObservedGeneration != set.Generation, s.Replicas != active, s.TerminatingReplicas == nil, *s.TerminatingReplicas != 0:
		return fmt.Errorf("it says %+v with %d active pods", s, active)
	case s.AvailableReplicas != s.ReadyReplicas:
		return fmt.Errorf("it has ready pods that do not count as available yet")
	}
	return nil
}

// leftovers are of pods that are not there any more.
func (a *auditor) leftovers(boxes map[types.UID]container.Sandbox, byPod map[types.UID][]container.Container) error {
	left := map[string][]types.UID{"sandbox": slices.Collect(maps.Keys(boxes)), "container": slices.Collect(maps.Keys(byPod))}
	for _, m := range a.c.machines {
		if !m.lost {
			volumes, _ := m.volumes.Volumes.Pods(context.Background()) // neither can fail
			files, _ := m.disk.Dir.Pods(context.Background())
			left["volume"], left["file"] = append(left["volume"], volumes...), append(left["file"], files...)
		}
	}
	for what, uids := range left {
		for _, uid := range uids {
			if _, ok := a.pods[uid]; !ok {
				return fmt.Errorf("a %s of %s is left, whom nobody wants", what, uid)
			}
		}
	}
	return nil
}

func (a *auditor) podUnsettled(p *corev1.Pod, box container.Sandbox, boxed bool, all []container.Container) error {
	switch {
	case p.DeletionTimestamp != nil:
		return fmt.Errorf("it is still being deleted")
	case p.Spec.NodeName == "":
		return fmt.Errorf("it is not placed")
	case terminal(p) && a.c.of(p).lost:
		return nil
	case terminal(p):
		if boxed || len(all) > 0 || a.c.of(p).volumes.Files(p.UID) != nil {
			return fmt.Errorf("it has ended, and %d containers are left", len(all))
		}
		for _, c := range p.Status.Conditions {
			if !a.written[p.UID] && c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue {
				return fmt.Errorf("it has ended, and its status still has a sandbox")
			}
		}
		return nil
	case !boxed || !box.Ready:
		return fmt.Errorf("its sandbox is not there")
	case p.Status.PodIP != box.Addr.String():
		return fmt.Errorf("its address is %s, its sandbox's %s", p.Status.PodIP, box.Addr)
	}
	if err := a.configuration(p, all); err != nil {
		return err
	}
	for _, st := range statuses(p) {
		if !settledContainer(p, st, all) {
			return fmt.Errorf("container %s says %+v, the runtime %+v", st.Name, st, all)
		}
	}
	return nil
}

// configuration checks that a pod's files are as what they are made of now is,
// and that what runs has the environment that it was to have.
func (a *auditor) configuration(p *corev1.Pod, all []container.Container) error {
	files := a.c.of(p).volumes.Files(p.UID)
	for _, vol := range p.Spec.Volumes {
		want, path := p.Labels["app"], "app"
		if vol.ConfigMap != nil {
			m, _ := a.c.user.get(api.Key{Resource: api.ConfigMaps, Namespace: p.Namespace, Name: vol.ConfigMap.Name}).(*corev1.ConfigMap)
			if m == nil {
				return fmt.Errorf("its ConfigMap %s is not there", vol.ConfigMap.Name)
			}
			want, path = m.Data["v"], "v"
		}
		if got := files[vol.Name+"/"+path]; got != want {
			return fmt.Errorf("the file %s of its volume %s says %q, want %q", path, vol.Name, got, want)
		}
	}
	for _, c := range all {
		spec, _ := a.c.of(p).runtime.Spec(c.ID)
		wants := slices.ContainsFunc(p.Spec.Containers, func(w corev1.Container) bool { return w.Name == c.Name && len(w.Env) > 0 })
		if has := slices.ContainsFunc(spec.Env, func(v string) bool { return strings.HasPrefix(v, "V=") && v != "V=" }); has != wants {
			return fmt.Errorf("container %s has the environment %q", c.ID, spec.Env)
		}
	}
	return nil
}

// settledContainer tells whether a status is what the runtime says, and what
// has to run does.
func settledContainer(p *corev1.Pod, st corev1.ContainerStatus, all []container.Container) bool {
	id := pod.ContainerID(p.UID, st.Name, uint32(st.RestartCount))
	running := slices.ContainsFunc(all, func(c container.Container) bool { return c.ID == id && c.State == container.Running })
	part := pod.PartOf(p, st.Name)
	ready := running
	if part.Role == pod.Init {
		ready = st.State.Terminated != nil && st.State.Terminated.ExitCode == 0
	}
	if part.Role == pod.Ephemeral {
		ready = false
	}
	if running != (st.State.Running != nil) || ready != st.Ready {
		return false
	}
	if part.Role == pod.Main && runs(part.Image) && !running && !hopeless(p) &&
		(p.Spec.RestartPolicy == corev1.RestartPolicyAlways || st.State.Terminated == nil) {
		return false
	}
	if image, _ := container.ImageName(part.Image); running && runs(part.Image) && st.Image != image { // it is about to end
		return false
	}
	return !running || st.ContainerID == pod.FullID(pod.HexID(id))
}
