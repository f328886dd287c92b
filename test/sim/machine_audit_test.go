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

// The simulations call auditor.step after every event, and auditor.unsettled while they wait for convergence. The
// journal is the cluster's datastore, the hub publishes its committed state, and a command is one write request. A
// stray is a container or sandbox that a fault has created behind the agent's back. An at-most-once pod must never run
// twice, even if its node is unreachable.

// createdBy is the annotation with the ID of the command that created an object.
const createdBy = "sim/made-by"

// auditor observes every journal change and runtime operation, and checks the invariants.
type auditor struct {
	c *cluster

	hub           *journal.Hub
	cursor        *journal.Cursor
	seq           uint64
	objects       map[api.Key]*journal.Record
	pods          map[types.UID]api.Key // the existing pods
	history       map[uint64]api.Key    // the changed object, by sequence
	created       map[string]int        // the number of objects created, by command ID
	refusals      map[string]bool
	podLimits     map[types.UID][]podLimit    // each controller's history of pod limits
	forced        map[types.UID]bool          // force-deleted pods
	unreachableAt map[string]time.Duration    // when each node was last seen tainted as unreachable
	nodeLost      map[types.UID]bool          // pods marked NodeLost, whose nodes no longer update their status
	failed        map[types.UID]time.Duration // when a Deployment last lost available pods without scaling

	dirty         bool // a runtime has changed since the last check
	starts        int
	broken        map[types.UID]time.Time // when a fault broke each pod's sandbox
	graceExpired  map[string]bool         // the containers whose grace period expired before a container worker resumed their stop
	strays        map[string]bool         // IDs of injected stray containers and sandboxes
	lostContainer map[types.UID]bool      // pods from which a fault removed a container
	sandboxAt     map[types.UID]time.Time // when each pod's sandbox was last created
	sidecars      map[string]bool         // sidecars that have run in the current sandbox
	violation     error
	last          string // the key of the last changed object
}

// podLimit is the number of pods that a controller was allowed during some period.
type podLimit struct {
	until    time.Duration // 0: still current
	replicas int32
}

func newAuditor(c *cluster) *auditor {
	a := &auditor{
		c: c, objects: map[api.Key]*journal.Record{}, pods: map[types.UID]api.Key{}, history: map[uint64]api.Key{},
		created: map[string]int{}, refusals: map[string]bool{}, podLimits: map[types.UID][]podLimit{}, forced: map[types.UID]bool{}, unreachableAt: map[string]time.Duration{}, nodeLost: map[types.UID]bool{}, failed: map[types.UID]time.Duration{},
		broken: map[types.UID]time.Time{}, graceExpired: map[string]bool{}, strays: map[string]bool{},
		lostContainer: map[types.UID]bool{}, sandboxAt: map[types.UID]time.Time{}, sidecars: map[string]bool{},
	}
	return a
}

// step checks the changes since its last call.
func (a *auditor) step() error {
	if a.violation != nil {
		return a.violation
	}
	if err := a.read(); err != nil {
		return err
	}
	if a.dirty {
		a.dirty = false
		return a.checkRuntimes()
	}
	return nil
}

func (a *auditor) fail(format string, args ...any) {
	if a.violation == nil {
		a.violation = fmt.Errorf(format, args...)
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

// killed catches up with the journal when the agent is killed.
func (a *auditor) killed() {
	if err := a.read(); err != nil {
		a.fail("%w", err)
	}
}

// read consumes new journal changes like a watch client, and resumes from its last sequence after an agent
// restart.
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
			if err := a.checkChange(c); err != nil {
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

// checkChange checks one change against the previous state.
func (a *auditor) checkChange(c journal.Changed) error {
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
		return fmt.Errorf("%s: the object has the version %d, want that of its change", key, c.New.Seq)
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
		a.c.w.Note("%d: %s %s", c.Seq, key, traceSummary(after))
	}
	if key.Resource != "events" && key.Resource != "nodes" {
		a.last = key.String()
	}
	if before != nil && after != nil && before.GetUID() != after.GetUID() {
		return fmt.Errorf("%s changed its UID", key)
	}
	if before == nil {
		id := after.GetAnnotations()[createdBy]
		if id != "" && metav1.GetControllerOf(after) == nil {
			if a.created[id]++; a.created[id] > 1 {
				return fmt.Errorf("%s: command %s created it twice", key, id)
			}
			if a.refusals[id] {
				return fmt.Errorf("%s: created by command %s, which was refused", key, id)
			}
		}
	}
	switch key.Resource {
	case "nodes":
		a.recordUnreachable(before, after)
	case "pods":
		a.recordUnreachable(a.node(before), a.node(after))
		return a.checkPod(key, before, after)
	case "services":
		return a.checkServiceAllocation(after)
	case "replicationcontrollers", deployments:
		a.recordPodLimit(before, after)
	case replicaSets:
		a.recordPodLimit(before, after)
		return a.checkRolloutLimits(key, c.Old, c.New)
	}
	return nil
}

// checkServiceAllocation checks that a Service's cluster IP and node ports are allocated and unique.
func (a *auditor) checkServiceAllocation(o api.Object) error {
	if o == nil {
		return nil
	}
	svc := o.(*corev1.Service)
	terms := api.ServiceTerms(svc)
	// There is one index term for the cluster IP and one for each node port, so a NodePort Service needs two or more.
	if !netip.MustParsePrefix(serviceRange).Contains(netip.MustParseAddr(svc.Spec.ClusterIP)) || len(terms) == 1 && svc.Spec.Type == corev1.ServiceTypeNodePort {
		return fmt.Errorf("service %s/%s was given %v", svc.Namespace, svc.Name, terms)
	}
	for _, term := range terms {
		if all := a.hub.Index(term, "services"); len(all) > 1 {
			return fmt.Errorf("%s is allocated to both %s and %s", term, all[0].Key, all[1].Key)
		}
	}
	return nil
}

// traceSummary describes an object for the trace.
func traceSummary(o api.Object) string {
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

// checkPod checks a change of a pod.
func (a *auditor) checkPod(key api.Key, old, now api.Object) error {
	before, _ := old.(*corev1.Pod)
	after, _ := now.(*corev1.Pod)
	if after == nil {
		delete(a.pods, before.UID)
		if a.c.nodeOf(before) != nil && !a.forced[before.UID] && a.runs(before.UID) && !a.mayRunOnLostNode(before) {
			return fmt.Errorf("%s is gone while it runs", key)
		}
		return nil
	}
	a.pods[after.UID] = key
	if terminal(after) && a.runs(after.UID) && !a.mayRunOnLostNode(after) {
		return fmt.Errorf("%s is %s while it runs", key, after.Status.Phase)
	}
	if after.Status.Reason == api.ReasonNodeLost {
		a.nodeLost[after.UID] = true
	}
	if err := a.checkProbesPassed(after); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	if before == nil {
		return a.checkPodLimit(after)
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

// checkProbesPassed checks that a container is ready or started only after the corresponding probe has passed.
func (a *auditor) checkProbesPassed(p *corev1.Pod) error {
	for _, c := range pod.Parts(p) {
		for _, s := range statuses(p) {
			if s.Name != c.Name {
				continue
			}
			id := pod.RuntimeID(p.UID, s.Name, s.ContainerID)
			if c.ReadinessProbe != nil && s.Ready && !a.c.probesOf(p).passed[id+"/ready"] {
				return fmt.Errorf("container %s is ready without a passed readiness probe", s.ContainerID)
			}
			if c.StartupProbe != nil && s.Started != nil && *s.Started && !a.c.probesOf(p).passed[id+"/startup"] {
				return fmt.Errorf("container %s has started without a passed startup probe", s.ContainerID)
			}
		}
	}
	return nil
}

// mayRunOnLostNode reports whether p's node is or recently was unreachable. The control plane can then terminate or
// delete p while it still runs, unless it is an at-most-once pod. Recently means within stale (15 seconds).
func (a *auditor) mayRunOnLostNode(p *corev1.Pod) bool {
	at, ever := a.unreachableAt[p.Spec.NodeName]
	return ever && a.c.w.now-at < stale && !api.AtMostOnce(p)
}

// node returns a pod's Node, or nil.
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

// recordUnreachable records which of the Nodes have the unreachable NoExecute taint.
func (a *auditor) recordUnreachable(objects ...api.Object) {
	for _, o := range objects {
		if n, ok := o.(*corev1.Node); ok && slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool {
			return t.Key == corev1.TaintNodeUnreachable && t.Effect == corev1.TaintEffectNoExecute
		}) {
			a.unreachableAt[n.Name] = a.c.w.now
		}
	}
}

func statuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses, p.Status.EphemeralContainerStatuses)
}

// runs reports whether the pod has a running container, ignoring injected strays.
func (a *auditor) runs(uid types.UID) bool {
	return slices.ContainsFunc(a.containers(), func(c container.Container) bool {
		return c.Pod.UID == string(uid) && c.State == container.Running && !a.strays[c.ID]
	})
}

// maxDecisionAge is how old a decision may be when it takes effect.
const maxDecisionAge = 2 * time.Minute

func (a *auditor) recordPodLimit(old, now api.Object) {
	if now == nil {
		return
	}
	n := maxPods(now)
	if old != nil && maxPods(old) == n {
		return
	}
	all := a.podLimits[now.GetUID()]
	if len(all) > 0 {
		all[len(all)-1].until = a.c.w.now
	}
	a.podLimits[now.GetUID()] = append(all, podLimit{replicas: n})
}

// maxPods returns how many pods a controller may have, including surge.
func maxPods(o api.Object) int32 {
	switch o := o.(type) {
	case *corev1.ReplicationController:
		return *o.Spec.Replicas
	case *appsv1.ReplicaSet:
		return *o.Spec.Replicas
	}
	d := o.(*appsv1.Deployment)
	surge, _ := rolloutLimits(d)
	return *d.Spec.Replicas + surge
}

// recentPodLimit returns a controller's highest pod limit within maxDecisionAge.
func (a *auditor) recentPodLimit(uid types.UID) (most int32) {
	for _, q := range a.podLimits[uid] {
		if q.until == 0 || a.c.w.now-q.until < maxDecisionAge {
			most = max(most, q.replicas)
		}
	}
	return most
}

// checkPodLimit checks that p's controller has not created too many pods. It ignores the pods that the simulated user
// has created or relabelled (the label "was"), which the controller may have adopted, and the replacements of trials.
func (a *auditor) checkPodLimit(p *corev1.Pod) error {
	owner := metav1.GetControllerOf(p)
	if owner == nil {
		return nil
	}
	most := a.recentPodLimit(owner.UID)
	selector := labels.SelectorFromSet(p.Labels)
	active := int32(0)
	for _, key := range a.pods {
		other := a.object(a.objects[key]).(*corev1.Pod)
		o := metav1.GetControllerOf(other)
		if o != nil && o.UID == owner.UID && !terminal(other) && other.DeletionTimestamp == nil && !a.isSurge(other) &&
			selector.Matches(labels.Set(other.Labels)) && other.Labels["was"] == "" && other.Annotations[createdBy] == "" {
			active++
		}
	}
	if active > most {
		return fmt.Errorf("controller %s/%s has %d active pods, want at most %d", p.Namespace, owner.Name, active, most)
	}
	return nil
}

// acknowledged checks that an acknowledged change is in the journal.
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
	if id := o.GetAnnotations()[createdBy]; c.Op == command.Create && a.created[id] != 1 {
		a.fail("%s: command %s was acknowledged and created %d objects, want 1", c.Key, id, a.created[id])
	}
}

// refused records a rejected command, which must never create an object.
func (a *auditor) refused(id string) {
	a.refusals[id] = true
	if a.created[id] > 0 {
		a.fail("command %s was refused but created an object", id)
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

// checkRuntimes checks that no pod, container, sandbox or pod IP is duplicated.
func (a *auditor) checkRuntimes() error {
	at := map[string]*machine{}
	for _, m := range a.c.machines {
		for _, c := range m.runtime.All() {
			if c.State != container.Running || a.strays[c.ID] {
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
		if c.State != container.Running || a.strays[c.ID] {
			continue
		}
		instance := c.Pod.UID + " " + c.Name
		if other := running[instance]; other != "" {
			return fmt.Errorf("two instances of one container are running: %s and %s", other, c.ID)
		}
		running[instance] = c.ID
	}
	sandboxByPod, addrs := map[string]string{}, map[string]string{}
	for _, s := range a.sandboxes() {
		if other := addrs[s.Addr.String()]; s.Addr.IsValid() && other != "" {
			return fmt.Errorf("sandboxes %s and %s have the address %s", other, s.ID, s.Addr)
		}
		addrs[s.Addr.String()] = s.ID
		if a.strays[s.ID] {
			continue
		}
		if other := sandboxByPod[s.Pod.UID]; other != "" {
			return fmt.Errorf("two sandboxes of one pod: %s and %s", other, s.ID)
		}
		sandboxByPod[s.Pod.UID] = s.ID
	}
	return nil
}

// started counts a container start, and checks that it is allowed and in the right order. lease is set for a container
// of an at-most-once pod.
func (a *auditor) started(c container.Container, lease bool) {
	a.starts++
	a.dirty = true
	uid := types.UID(c.Pod.UID)
	p := a.podByUID(uid)
	if lease && !a.forced[uid] && (p == nil || terminal(p)) {
		a.fail("%s starts although its at-most-once pod is deleted or terminal", c.ID)
	}
	if p == nil {
		return
	}
	if pod.PartOf(p, c.Name).Role == pod.Ephemeral {
		if c.Attempt > 0 {
			a.fail("%s runs again, and is ephemeral", c.ID)
		}
		return // ephemeral containers have no start order
	}
	for _, part := range pod.Parts(p) {
		if part.Name == c.Name {
			if part.Role == pod.Init && a.initSucceeded(uid, c.Name) {
				a.fail("%s runs again after it has succeeded", c.ID)
			}
			a.sidecars[string(uid)+" "+c.Name] = part.Role == pod.Sidecar
			return
		}
		if part.Role == pod.Init && !a.initSucceeded(uid, part.Name) && !a.lostContainer[uid] || part.Role == pod.Sidecar && !a.sidecars[string(uid)+" "+part.Name] {
			a.fail("%s starts before %s is done", c.ID, part.Name)
		}
	}
}

// initSucceeded reports whether an init container has succeeded in the pod's current sandbox.
func (a *auditor) initSucceeded(uid types.UID, name string) bool {
	return slices.ContainsFunc(a.containers(), func(c container.Container) bool {
		return c.Pod.UID == string(uid) && c.Name == name && c.State == container.Exited && c.ExitKnown && c.ExitCode == 0 && !c.StartedAt.Before(a.sandboxAt[uid])
	})
}

// podByUID returns the pod, or nil if it does not exist.
func (a *auditor) podByUID(uid types.UID) *corev1.Pod {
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

// sandboxCreated resets the progress of a pod's init containers and sidecars, unless the sandbox is already ready.
// now is on the node's clock.
func (a *auditor) sandboxCreated(id string, now time.Time) {
	a.dirty = true
	for _, s := range a.sandboxes() {
		if s.ID == id && s.Ready {
			return
		}
	}
	a.sandboxAt[types.UID(id)] = now
	for instance := range a.sidecars {
		if strings.HasPrefix(instance, id+" ") {
			delete(a.sidecars, instance)
		}
	}
}

// sandboxBroken records that a fault broke a pod's sandbox, which allows the agent to stop its containers.
func (a *auditor) sandboxBroken(uid types.UID) { a.broken[uid] = a.c.w.Now() }

// checkStop checks that the agent has a reason to stop the selected running containers.
func (a *auditor) checkStop(how string, which func(container.Container) bool) {
	for _, c := range a.containers() {
		if c.State == container.Running && which(c) {
			if err := a.checkStopReason(c); err != nil {
				a.fail("%s: %w", how, err)
			}
		}
	}
}

// checkPreStop checks that a container's preStop hook began before its stop signal, unless the grace period expired
// before a container worker resumed the stop. A container ID has the form UID.NAME.ATTEMPT, and all preStop hooks of the
// simulation request the path /before.
func (a *auditor) checkPreStop(id string) {
	uid, name := pod.UIDOf(id), strings.Split(id, ".")[1]
	key, ok := a.pods[uid]
	if !ok || a.graceExpired[id] {
		return
	}
	p := a.object(a.objects[key]).(*corev1.Pod)
	for _, c := range p.Spec.Containers {
		if l := c.Lifecycle; c.Name == name && l != nil && l.PreStop != nil && !a.c.probesOf(p).hooked[id+"/before"] &&
			!slices.Contains(a.c.nodeOf(p).recordedPreStops(uid), name) { // the agent can crash between recording and calling the hook
			a.fail("%s of %s gets its signal before its hook", id, key)
		}
	}
}

func (a *auditor) checkStopReason(c container.Container) error {
	uid := types.UID(c.Pod.UID)
	if a.strays[c.ID] || a.strays[c.Sandbox] {
		return nil
	}
	if at, broken := a.broken[uid]; broken && !c.StartedAt.After(at) {
		return nil
	}
	p := a.podByUID(uid)
	if p == nil || p.DeletionTimestamp != nil || a.expired(p) || a.nodeLost[uid] {
		return nil
	}
	if part := pod.PartOf(p, c.Name); part.Container != nil && c.Hash != pod.Hash(part.Container) {
		return nil // the container's spec has changed
	}
	role := pod.PartOf(p, c.Name).Role
	if a.c.probesOf(p).unhealthy[c.ID] || (role == pod.Sidecar || role == pod.Ephemeral) && (a.lostContainer[uid] || a.finished(p)) {
		return nil
	}
	return fmt.Errorf("container %s of %s is stopped without a reason", c.ID, api.KeyOf(p))
}

// expired reports whether a pod may have exceeded activeDeadlineSeconds.
func (a *auditor) expired(p *corev1.Pod) bool {
	if p.Spec.ActiveDeadlineSeconds != nil && a.c.machines[0].host.Clock.Steppable {
		return true // its start time can come from a wrong clock
	}
	d, since := p.Spec.ActiveDeadlineSeconds, p.Status.StartTime
	if d != nil && since == nil && len(a.c.machines) > 1 {
		return true // its node could not report the start time
	}
	return d != nil && since != nil && a.c.nodeOf(p).host.Now().Sub(since.Time) >= time.Duration(*d)*time.Second
}

// finished reports whether all main containers have exited permanently, or an init container has failed
// permanently.
func (a *auditor) finished(p *corev1.Pod) bool {
	last := map[string]container.Container{}
	for _, c := range a.containers() {
		if c.Pod.UID == string(p.UID) && !a.strays[c.ID] && (last[c.Name].ID == "" || c.Attempt > last[c.Name].Attempt) {
			last[c.Name] = c
		}
	}
	for _, part := range pod.Parts(p) {
		c := last[part.Name]
		over := c.State != container.Running && c.ID != "" && !pod.Restarts(p, part.Container, exitCodeOf(c))
		switch {
		case part.Role == pod.Init && over && exitCodeOf(c) != 0:
			return true
		case part.Role == pod.Main && !over:
			return false
		}
	}
	return true
}

// exitCodeOf returns the exit code that the restart policy sees.
func exitCodeOf(c container.Container) int32 {
	switch {
	case c.State == container.Created:
		return pod.ExitUnstarted
	case !c.ExitKnown:
		return pod.ExitUnknown
	}
	return int32(c.ExitCode)
}

// changedSince reports whether any object other than a Node or an Event has changed since seq.
func (a *auditor) changedSince(seq uint64) bool {
	for s := seq + 1; s <= a.seq; s++ {
		if r := a.history[s].Resource; r != "events" && r != "nodes" && r != "" {
			a.last = a.history[s].String()
			return true
		}
	}
	return false
}

// unsettled returns an error until the API objects and the nodes' state agree.
func (a *auditor) unsettled() error {
	for key, r := range a.objects {
		if now, ok := a.c.hub().Get(key); !ok || now.Seq != r.Seq {
			return fmt.Errorf("%s is not what a watcher saw", key)
		}
	}
	cidrs := map[string]string{}
	sandboxByPod := map[types.UID]container.Sandbox{}
	for _, s := range a.sandboxes() {
		if a.strays[s.ID] {
			return fmt.Errorf("stray sandbox %s was not removed", s.ID)
		}
		sandboxByPod[types.UID(s.Pod.UID)] = s
	}
	byPod := map[types.UID][]container.Container{}
	for _, c := range a.containers() {
		if a.strays[c.ID] {
			return fmt.Errorf("stray container %s was not removed", c.ID)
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
				return fmt.Errorf("node %s has the taints %v, want none", o.Name, o.Spec.Taints)
			}
		case *corev1.Pod:
			sandbox, exists := sandboxByPod[o.UID]
			if err := a.podUnsettled(o, sandbox, exists, byPod[o.UID]); err != nil {
				return fmt.Errorf("%s: %w", key, err)
			}
		default:
			if o.GetDeletionTimestamp() != nil {
				return fmt.Errorf("%s is still being deleted: %v", key, o.GetFinalizers())
			}
			if set, ok := o.(*appsv1.ReplicaSet); ok {
				if err := a.checkReplicaSetStatus(set); err != nil {
					return fmt.Errorf("%s: %w", key, err)
				}
			}
		}
	}
	return a.checkLeaks(sandboxByPod, byPod)
}

// checkReplicaSetStatus compares a ReplicaSet's status with its pods. It also covers old ReplicaSets, whose final
// status no Deployment waits for.
func (a *auditor) checkReplicaSetStatus(set *appsv1.ReplicaSet) error {
	var active, ready int32
	for _, key := range a.pods {
		if p := a.object(a.objects[key]).(*corev1.Pod); metav1.IsControlledBy(p, set) && !terminal(p) {
			active++
			if checkReady(p) == nil {
				ready++
			}
		}
	}
	switch s := set.Status; {
	case active != *set.Spec.Replicas: // for an orphaned ReplicaSet, no other check covers this
		return fmt.Errorf("it has %d active pods and wants %d", active, *set.Spec.Replicas)
	case s.ObservedGeneration != set.Generation, s.Replicas != active, s.TerminatingReplicas == nil, *s.TerminatingReplicas != 0:
		return fmt.Errorf("its status is %+v with %d active pods", s, active)
	case s.ReadyReplicas != ready:
		return fmt.Errorf("it counts %d ready pods and has %d", s.ReadyReplicas, ready)
	case s.AvailableReplicas != s.ReadyReplicas:
		return fmt.Errorf("it has ready pods that do not count as available yet")
	}
	return nil
}

// checkLeaks finds sandboxes, containers, volumes and files of deleted pods.
func (a *auditor) checkLeaks(sandboxByPod map[types.UID]container.Sandbox, byPod map[types.UID][]container.Container) error {
	left := map[string][]types.UID{"sandbox": slices.Collect(maps.Keys(sandboxByPod)), "container": slices.Collect(maps.Keys(byPod))}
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
				return fmt.Errorf("a %s of the deleted pod %s has leaked", what, uid)
			}
		}
	}
	return nil
}

// podUnsettled returns an error until p's status agrees with its sandbox and containers.
func (a *auditor) podUnsettled(p *corev1.Pod, sandbox container.Sandbox, hasSandbox bool, all []container.Container) error {
	switch {
	case p.DeletionTimestamp != nil:
		return fmt.Errorf("it is still being deleted")
	case p.Spec.NodeName == "":
		return fmt.Errorf("the pod is not scheduled")
	case terminal(p) && a.c.nodeOf(p).lost:
		return nil
	case terminal(p):
		if hasSandbox || len(all) > 0 || a.c.nodeOf(p).volumes.Files(p.UID) != nil {
			return fmt.Errorf("it is terminal, but its sandbox, volumes or %d containers remain", len(all))
		}
		for _, c := range p.Status.Conditions {
			if !a.nodeLost[p.UID] && c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue {
				return fmt.Errorf("it is terminal, but its status still reports a sandbox")
			}
		}
		return nil
	case !hasSandbox || !sandbox.Ready:
		return fmt.Errorf("it has no ready sandbox")
	case p.Status.PodIP != sandbox.Addr.String():
		return fmt.Errorf("its address is %s, its sandbox's %s", p.Status.PodIP, sandbox.Addr)
	}
	if err := a.checkConfiguration(p, all); err != nil {
		return err
	}
	for _, st := range statuses(p) {
		if !settledContainer(p, st, all) {
			return fmt.Errorf("container %s has the status %+v, but the runtime has %+v", st.Name, st, all)
		}
	}
	return nil
}

// checkConfiguration checks that a pod's volume files match their current sources, and that its containers have the
// expected environment. user.configure (machine_user_test.go) defines them: the file v and the variable V come from a
// ConfigMap, and the file app from the pod's label.
func (a *auditor) checkConfiguration(p *corev1.Pod, all []container.Container) error {
	files := a.c.nodeOf(p).volumes.Files(p.UID)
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
			return fmt.Errorf("the file %s of its volume %s contains %q, want %q", path, vol.Name, got, want)
		}
	}
	for _, c := range all {
		spec, _ := a.c.nodeOf(p).runtime.Spec(c.ID)
		wants := slices.ContainsFunc(p.Spec.Containers, func(w corev1.Container) bool { return w.Name == c.Name && len(w.Env) > 0 })
		if has := slices.ContainsFunc(spec.Env, func(v string) bool { return strings.HasPrefix(v, "V=") && v != "V=" }); has != wants {
			return fmt.Errorf("container %s has the environment %q", c.ID, spec.Env)
		}
	}
	return nil
}

// settledContainer reports whether a container's status matches the runtime, and the container runs if it should.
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
	if part.Role == pod.Main && keepsRunning(part.Image) && !running && !hasFailingInit(p) &&
		(p.Spec.RestartPolicy == corev1.RestartPolicyAlways || st.State.Terminated == nil) {
		return false
	}
	if image, _ := container.ImageName(part.Image); running && keepsRunning(part.Image) && st.Image != image { // it is about to be replaced
		return false
	}
	return !running || st.ContainerID == pod.FullID(pod.HexID(id))
}
