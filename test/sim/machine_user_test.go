package sim

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file has no test of its own. Scenarios such as TestMachine call user.act amid faults, then user.quiesce, and
// wait until user.unsettled returns nil. The user bypasses the API server: it sends commits (write requests) to the
// registry, the actor that commits each ID only once. It reads the committed state from the hub, and reports each
// response to the auditor (machine_audit_test.go), which checks the invariants.
//
// An image's name selects the behaviour of its fake containers (machine_ports_test.go). app:1, slow:1 and deaf:1 keep
// running; on SIGTERM, the first exits, the second takes 3 seconds, and the third ignores it. Within seconds, prep:1
// and done:1 succeed, fail:1 fails, and oom:1 is OOM-killed. bad:1 cannot start, and unhealthyImage fails its liveness
// probe after 6 seconds. late:N is missing until loadImage provides it, and then acts like app:1.
//
// Names come from small sets, such as rc0 to rc2, so that requests often meet the same object. Repeated cases and list
// entries are weights.

// user makes random API requests, and tracks the state that the responses promise.
type user struct {
	c          *cluster
	w          *World
	ids        int
	pending    map[string]bool // keys of the objects with a request in flight
	wants      map[api.Key]*desired
	images     []string // the images to pick from; nil: all
	atMostOnce bool     // create only at-most-once pods
	missing    []string // images that are in use but not loaded yet
	loaded     map[string]bool
	cordon     bool
	emptied    map[string]int // how often each namespace was deleted
}

// desired is the expected state of one object, according to acknowledged requests.
type desired struct {
	uid       string
	gone      bool
	unchecked bool // a controller may have changed or deleted it
	image     string
	policy    corev1.RestartPolicy
	replicas  int32
	value     string
}

func newUser(c *cluster) *user {
	return &user{c: c, w: c.w, pending: map[string]bool{}, wants: map[api.Key]*desired{}, loaded: map[string]bool{}, emptied: map[string]int{}}
}

func pick[T any](w *World, all []T) T { return all[w.Rand().IntN(len(all))] }

// request is one user operation, including its retries.
type request struct {
	about string
	// build computes the changes from the current state. It returns none if the request is obsolete.
	build func(id string) []command.Change
	// onSuccess may be nil.
	onSuccess func(results []command.Result)
	left      int // remaining attempts
}

// do starts a request, unless one for the same object is in flight.
func (u *user) do(r request) {
	if u.pending[r.about] {
		return
	}
	u.pending[r.about] = true
	r.left = 20
	u.attempt(r)
}

func (u *user) done(r request) { delete(u.pending, r.about) }

func (u *user) attempt(r request) {
	u.ids++
	id := fmt.Sprintf("user#%d", u.ids)
	changes := r.build(id)
	if len(changes) == 0 || r.left == 0 {
		u.done(r)
		return
	}
	r.left--
	u.w.Note("user: %s %s", id, r.about)
	u.send(&command.Commit{ID: id, Author: command.Author{User: "user"}, Changes: changes}, r)
}

// send sends a commit, and retries it with the same ID until the outcome is known.
func (u *user) send(c *command.Commit, r request) {
	cancelRetry := u.w.AfterFunc(3*time.Second, func() { u.send(c, r) })
	u.c.answers[c.ID] = func(m any) {
		a := m.(*command.Committed)
		unavailable := len(u.c.machines) > 1 && apierrors.IsServiceUnavailable(a.Err) // an earlier attempt may have been committed
		if unavailable || errors.Is(a.Err, journal.ErrUnknownOutcome) {
			return // the timer retries
		}
		cancelRetry()
		delete(u.c.answers, c.ID)
		u.handleResponse(c, a, r)
	}
	if m := u.c.api(); m != nil {
		m.host.Send("user/client", ask{c})
	}
}

// handleResponse starts a new attempt after a rejected commit or a conflict, and abandons the request after any other
// error.
func (u *user) handleResponse(c *command.Commit, a *command.Committed, r request) {
	if a.Err != nil {
		u.c.audit.refused(c.ID)
		u.w.AfterFunc(time.Second, func() { u.attempt(r) })
		return
	}
	for i, result := range a.Results {
		err := result.Err
		switch {
		case err == nil:
			u.c.audit.acknowledged(c.Changes[i], result.Object)
			continue
		case i == 0:
			u.c.audit.refused(c.ID)
		}
		if apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) {
			u.w.AfterFunc(time.Second, func() { u.attempt(r) })
			return
		}
		u.w.Note("user: %s %s: %v", c.ID, r.about, err)
		u.done(r)
		return
	}
	if r.onSuccess != nil {
		r.onSuccess(a.Results)
	}
	u.done(r)
}

// ask makes the client actor send a commit.
type ask struct{ commit *command.Commit }

// startClient starts the actor that forwards the user's commits to the registry. It also relays the queries of
// machine.ask (wonder, in machine_why_test.go).
func (m *machine) startClient() {
	registry := m.agent.Registry
	_, err := m.host.Start(supervise.Group("user", supervise.OneForOne, generousBudget, supervise.Leaf("client", "", func() actor.Actor {
		return actor.ReceiveFunc(func(ctx actor.Context) {
			switch msg := ctx.Message().(type) {
			case ask:
				ctx.Request(registry(), msg.commit)
			case *wonder:
				m.query = msg
				ctx.Request(msg.about, msg.message)
			case why.Told, floating.HandedOver:
				if m.query != nil {
					m.query.answer = msg
				}
			case *command.Committed:
				if answer := m.answers[msg.ID]; answer != nil {
					answer(msg)
				}
			}
		})
	})), func(err error) { m.treeFailed("user", err) })
	if err != nil {
		m.w.Failf("%v", err)
	}
}

func (u *user) get(key api.Key) api.Object {
	record, ok := u.c.hub().Get(key)
	if !ok {
		return nil
	}
	return u.c.audit.object(record)
}

// act performs one random action.
func (u *user) act() {
	switch u.w.Rand().IntN(40) {
	case 0, 1, 2:
		u.createController()
	case 3, 4, 5:
		u.createPod()
	case 6, 7:
		u.scale()
	case 8:
		u.deleteController("replicationcontrollers")
	case 9, 10, 11:
		u.deletePod()
	case 12:
		u.relabel()
	case 13:
		u.makeAdoptable()
	case 14:
		u.setUnschedulable(!u.cordon)
	case 15:
		u.createNamespace()
	case 16:
		u.deleteNamespace()
	case 17:
		u.loadImage()
		u.queryWhy()
	case 18:
		u.writeConfigMap()
	case 19:
		u.toggleExtraNode()
	case 20:
		u.writeConfigMap()
	case 21:
		u.deleteConfigMap()
	case 22, 23:
		u.changeImage()
	case 24, 25:
		u.debug()
	case 26, 27:
		u.createService()
	case 28:
		u.changeService()
	case 29, 30:
		u.createDeployment()
	case 31, 32, 33:
		u.rollOut()
	case 34, 35:
		u.rescale()
	case 36:
		u.pauseOrResume()
	case 37:
		u.deleteController(deployments)
	case 38, 39:
		u.changeManualService()
	}
}

func (u *user) image() string {
	if u.images != nil {
		return pick(u.w, u.images)
	}
	names := []string{"app:1", "app:1", "app:1", "deaf:1", "slow:1", "done:1", "fail:1", "oom:1", "bad:1", unhealthyImage}
	if u.w.Rand().IntN(8) == 0 {
		name := fmt.Sprintf("late:%d", u.w.Rand().IntN(3))
		if !u.loaded[name] && !slices.Contains(u.missing, name) {
			u.missing = append(u.missing, name)
		}
		return name
	}
	return pick(u.w, names)
}

func (u *user) namespace() string {
	var all []string
	for _, key := range u.keys("namespaces") {
		all = append(all, key.Name)
	}
	return pick(u.w, append(all, "default", "default", "default"))
}

// keys returns the objects of a resource that the user has created and not deleted.
func (u *user) keys(resource string) (keys []api.Key) {
	for _, key := range slices.SortedFunc(maps.Keys(u.wants), api.Key.Compare) {
		if key.Resource == resource && !u.wants[key].gone {
			keys = append(keys, key)
		}
	}
	return keys
}

// create creates an object annotated with the request's ID, so that the auditor can detect duplicates.
func (u *user) create(object api.Object, want desired) {
	key := api.KeyOf(object)
	if was := u.wants[key]; was != nil && !was.gone {
		return
	}
	emptied := 0
	u.do(request{about: key.String(), build: func(id string) []command.Change {
		emptied = u.emptied[key.Namespace]
		object := object.DeepCopyObject().(api.Object)
		annotations := map[string]string{createdBy: id}
		maps.Copy(annotations, object.GetAnnotations())
		object.SetAnnotations(annotations)
		prepared, err := strategy.Prepare(object)
		if err != nil {
			u.w.Failf("%v", err)
		}
		return []command.Change{{Op: command.Create, Key: key, Object: prepared}}
	}, onSuccess: func(results []command.Result) {
		want.uid = string(results[0].Object.GetUID())
		want.unchecked = emptied != u.emptied[key.Namespace] // its namespace was deleted before the response arrived
		u.wants[key] = &want
	}})
}

// update changes an object, with its UID and resource version as preconditions.
func (u *user) update(key api.Key, change func(api.Object), onSuccess func(*desired)) {
	u.do(request{about: key.String(), build: func(id string) []command.Change {
		was := u.get(key)
		if was == nil {
			return nil
		}
		object := was.DeepCopyObject().(api.Object)
		change(object)
		return []command.Change{{Op: command.Update, Key: key, Object: object, UID: was.GetUID(), Version: u.c.audit.version(was)}}
	}, onSuccess: func([]command.Result) {
		if want := u.wants[key]; want != nil {
			onSuccess(want)
		}
	}})
}

// remove begins the deletion of an object, as the API server does.
func (u *user) remove(key api.Key, grace *int64, change func(api.Object), onSuccess func()) {
	u.do(request{about: key.String(), build: func(string) []command.Change {
		was := u.get(key)
		if was == nil {
			return nil
		}
		object := was.DeepCopyObject().(api.Object)
		change(object)
		updated, gone := api.BeginDelete(object, grace, u.w.Now())
		c := command.Change{Op: command.Update, Key: key, Object: updated, UID: was.GetUID(), Version: u.c.audit.version(was)}
		if gone {
			c.Op, c.Object = command.Delete, nil
		}
		return []command.Change{c}
	}, onSuccess: func([]command.Result) {
		if want := u.wants[key]; want != nil {
			want.gone = true
		}
		onSuccess()
	}})
}

// template returns a pod template with a random grace period, probes, hooks and configuration.
func (u *user) template(name, image string, policy corev1.RestartPolicy) corev1.PodTemplateSpec {
	grace := 1 + int64(u.w.Rand().IntN(12))
	c := corev1.Container{Name: "c", Image: image, ImagePullPolicy: pick(u.w, []corev1.PullPolicy{corev1.PullIfNotPresent, corev1.PullIfNotPresent, corev1.PullAlways})}
	u.addProbes(&c)
	// 0 gives both hooks, 1 and 2 only preStop, 3 only postStart, and the other half none.
	hooks := u.w.Rand().IntN(8)
	if hooks < 4 {
		c.Lifecycle = &corev1.Lifecycle{}
	}
	if hooks < 3 {
		c.Lifecycle.PreStop = hook("/before")
	}
	if hooks == 0 || hooks == 3 {
		c.Lifecycle.PostStart = hook("/after")
	}
	t := corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}},
		Spec: corev1.PodSpec{
			RestartPolicy: policy, TerminationGracePeriodSeconds: &grace,
			Containers: []corev1.Container{c},
		},
	}
	u.configure(&t.Spec)
	// An at-most-once pod must never run twice, even while its node is unreachable.
	if u.atMostOnce || len(u.c.machines) > 1 && u.w.Rand().IntN(2) == 0 {
		t.Annotations = map[string]string{api.AtMostOnceAnnotation: "true"}
	}
	return t
}

func hook(path string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(80)}}
}

// addProbes adds a random set of probes to c. The fake probes go by path: /live passes immediately, /startup after one
// second, and /ready after two. The startup probe's high threshold keeps it from killing the container meanwhile.
func (u *user) addProbes(c *corev1.Container) {
	period := int32(1 + u.w.Rand().IntN(4))
	probe := func(path string) *corev1.Probe {
		return &corev1.Probe{
			ProbeHandler:  corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(80)}},
			PeriodSeconds: period, FailureThreshold: int32(1 + u.w.Rand().IntN(3)),
		}
	}
	if u.w.Rand().IntN(4) == 0 {
		c.StartupProbe = probe("/startup")
		c.StartupProbe.FailureThreshold = 30
	}
	if u.w.Rand().IntN(3) == 0 {
		c.ReadinessProbe = probe("/ready")
	}
	if c.Image == unhealthyImage || u.w.Rand().IntN(3) == 0 {
		c.LivenessProbe = probe("/live")
	}
}

// configure sometimes makes a pod use a ConfigMap in a volume or an environment variable. The ConfigMap need not
// exist yet.
func (u *user) configure(p *corev1.PodSpec) {
	which := corev1.LocalObjectReference{Name: u.configMap()}
	if u.w.Rand().IntN(4) == 0 {
		p.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "config", MountPath: "/config"}, {Name: "self", MountPath: "/self"}}
		p.Volumes = []corev1.Volume{
			{Name: "config", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: which}}},
			{Name: "self", VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{
				{Path: "app", FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.labels['app']"}},
			}}}},
		}
	}
	if u.w.Rand().IntN(4) == 0 {
		p.Containers[0].Env = []corev1.EnvVar{{Name: "V", ValueFrom: &corev1.EnvVarSource{
			ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: which, Key: "v"},
		}}}
	}
}

func (u *user) configMap() string { return fmt.Sprintf("cm%d", u.w.Rand().IntN(2)) }

func (u *user) createController() {
	name := fmt.Sprintf("rc%d", u.w.Rand().IntN(3))
	n, image := int32(u.w.Rand().IntN(5)), u.image()
	t := u.template(name, image, corev1.RestartPolicyAlways)
	if u.w.Rand().IntN(4) == 0 {
		t.Spec.InitContainers = []corev1.Container{newContainer("init", "prep:1"), sidecar("first", "app:1")}
	}
	u.create(&corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Namespace: u.namespace(), Name: name},
		Spec:       corev1.ReplicationControllerSpec{Replicas: &n, Selector: map[string]string{"app": name}, Template: &t},
	}, desired{image: image, replicas: n})
}

func (u *user) createPod() {
	policy := pick(u.w, []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyNever, corev1.RestartPolicyOnFailure})
	name, image := fmt.Sprintf("pod%d", u.w.Rand().IntN(4)), u.image()
	t := u.template(name, image, policy)
	if u.w.Rand().IntN(3) == 0 { // two containers
		side := t.Spec.Containers[0]
		side.Name, side.Image = "side", "app:1"
		t.Spec.Containers = append(t.Spec.Containers, side)
	}
	for i := range u.w.Rand().IntN(4) {
		c := newContainer(fmt.Sprintf("init%d", i), pick(u.w, []string{"prep:1", "prep:1", "prep:1", "done:1", "fail:1"}))
		if u.w.Rand().IntN(3) == 0 {
			c = sidecar(fmt.Sprintf("side%d", i), pick(u.w, []string{"app:1", "slow:1", "deaf:1", "fail:1"}))
		}
		t.Spec.InitContainers = append(t.Spec.InitContainers, c)
	}
	if u.w.Rand().IntN(6) == 0 {
		seconds := 5 + int64(u.w.Rand().IntN(90))
		t.Spec.ActiveDeadlineSeconds = &seconds
	}
	u.create(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: u.namespace(), Name: name, Labels: map[string]string{"pod": name}, Annotations: t.Annotations},
		Spec:       t.Spec,
	}, desired{image: image, policy: policy})
}

func newContainer(name, image string) corev1.Container {
	return corev1.Container{Name: name, Image: image, ImagePullPolicy: corev1.PullIfNotPresent}
}

func sidecar(name, image string) corev1.Container {
	c, always := newContainer(name, image), corev1.ContainerRestartPolicyAlways
	c.RestartPolicy = &always
	return c
}

// hasFailingInit reports whether a pod has an init container or a sidecar that always fails.
func hasFailingInit(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.InitContainers, func(c corev1.Container) bool { return c.Image == "fail:1" })
}

func (u *user) scale() {
	keys := u.keys("replicationcontrollers")
	if len(keys) == 0 {
		return
	}
	n := int32(u.w.Rand().IntN(6))
	u.update(pick(u.w, keys), func(o api.Object) {
		rc := o.(*corev1.ReplicationController)
		rc.Spec.Replicas = &n
		rc.Generation++
	}, func(want *desired) { want.replicas = n })
}

func (u *user) deleteController(resource string) {
	keys := u.keys(resource)
	if len(keys) == 0 {
		return
	}
	finalizer := pick(u.w, []string{"", metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents})
	u.remove(pick(u.w, keys), nil, func(o api.Object) {
		if finalizer != "" && o.GetDeletionTimestamp() == nil {
			o.SetFinalizers(append(o.GetFinalizers(), finalizer))
		}
	}, func() {})
}

// deletePod deletes a random pod, with or without a controller. A grace period of 0 forces the deletion, so the auditor
// must allow the object to disappear while its containers run.
func (u *user) deletePod() {
	all := u.c.hub().List("pods", "")
	if len(all) == 0 {
		return
	}
	record := pick(u.w, all)
	uid := u.c.audit.object(record).GetUID()
	var grace *int64
	switch u.w.Rand().IntN(4) {
	case 0:
		grace = new(int64)
	case 1:
		g := int64(u.w.Rand().IntN(20))
		grace = &g
	}
	if grace != nil && *grace == 0 {
		u.c.audit.forced[uid] = true
	}
	key := record.Key
	u.remove(key, grace, func(api.Object) {}, func() {})
}

// debug adds an ephemeral container to a pod.
func (u *user) debug() {
	all := u.c.hub().List("pods", "")
	if len(all) == 0 {
		return
	}
	e := corev1.EphemeralContainer{EphemeralContainerCommon: corev1.EphemeralContainerCommon{
		Image: u.image(), ImagePullPolicy: corev1.PullIfNotPresent,
	}}
	if u.w.Rand().IntN(2) == 0 {
		e.TargetContainerName = "c"
	}
	u.update(pick(u.w, all).Key, func(o api.Object) {
		p := o.(*corev1.Pod)
		e.Name = fmt.Sprintf("debug%d", len(p.Spec.EphemeralContainers))
		p.Spec.EphemeralContainers = append(p.Spec.EphemeralContainers, e)
		p.Generation++
	}, func(*desired) {})
}

// relabel moves a pod out of its controller's selector, or back into it. The label "was" remembers the original value.
func (u *user) relabel() {
	var keys []api.Key
	for _, record := range u.c.hub().List("pods", "") {
		if u.c.audit.object(record).GetLabels()["app"] != "" {
			keys = append(keys, record.Key)
		}
	}
	if len(keys) == 0 {
		return
	}
	u.update(pick(u.w, keys), func(o api.Object) {
		l := o.GetLabels()
		if old := l["was"]; old != "" {
			l["app"], l["was"] = old, ""
		} else {
			l["app"], l["was"] = "free", l["app"]
		}
	}, func(want *desired) { want.unchecked = true })
}

// makeAdoptable labels a bare pod to match a controller's selector.
func (u *user) makeAdoptable() {
	if keys := u.keys("pods"); len(keys) > 0 {
		name := fmt.Sprintf("rc%d", u.w.Rand().IntN(3))
		key := pick(u.w, keys)
		u.wants[key].unchecked = true
		u.update(key, func(o api.Object) { o.SetLabels(map[string]string{"app": name}) }, func(*desired) {})
	}
}

// changeImage changes the image of a pod's first container.
func (u *user) changeImage() {
	keys := u.keys("pods")
	if len(keys) == 0 {
		return
	}
	image := pick(u.w, []string{"app:1", "app:1", "slow:1", "fail:1", "bad:1"})
	u.update(pick(u.w, keys), func(o api.Object) {
		p := o.(*corev1.Pod)
		p.Spec.Containers[0].Image = image
		p.Generation++
	}, func(want *desired) { want.image = image })
}

func (u *user) setUnschedulable(yes bool) {
	u.cordon = yes
	u.update(api.Key{Resource: "nodes", Name: u.c.machines[0].name}, func(o api.Object) { o.(*corev1.Node).Spec.Unschedulable = yes }, func(*desired) {})
}

func (u *user) createNamespace() {
	name := fmt.Sprintf("ns%d", u.w.Rand().IntN(2))
	u.create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}, desired{})
}

func (u *user) deleteNamespace() {
	keys := u.keys("namespaces")
	if len(keys) == 0 {
		return
	}
	ns := pick(u.w, keys)
	u.remove(ns, nil, func(api.Object) {}, func() {
		u.emptied[ns.Name]++
		for key, want := range u.wants {
			if key.Namespace == ns.Name {
				want.gone = true
			}
		}
	})
}

// loadImage imports a missing image or pushes it to its registry.
func (u *user) loadImage() {
	m := u.c.api()
	if len(u.missing) == 0 || m == nil {
		return
	}
	name := u.missing[0]
	u.missing = u.missing[1:]
	u.loaded[name] = true
	if u.w.Rand().IntN(2) == 0 {
		u.w.Note("user: push %s", name)
		m.runtime.Offer(name, fake.Offer{})
		return // the node retries the pull
	}
	u.w.Note("user: load %s", name)
	m.runtime.AddImage(name, fake.Behaviour{})
	m.host.Send(actors.ImagesPath, pod.ImagesLoaded{})
}

// writeConfigMap creates or updates a ConfigMap, which only the user changes.
func (u *user) writeConfigMap() {
	key := api.Key{Resource: api.ConfigMaps, Namespace: u.namespace(), Name: u.configMap()}
	value := fmt.Sprint(u.w.Rand().IntN(1000))
	if want := u.wants[key]; want == nil || want.gone {
		u.createConfigMap(key, value)
		return
	}
	u.update(key, func(o api.Object) { o.(*corev1.ConfigMap).Data = map[string]string{"v": value} }, func(want *desired) { want.value = value })
}

func (u *user) createConfigMap(key api.Key, value string) {
	u.create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name}, Data: map[string]string{"v": value}}, desired{value: value})
}

// deleteConfigMap deletes a ConfigMap, even if it is in use.
func (u *user) deleteConfigMap() {
	if keys := u.keys(api.ConfigMaps); len(keys) > 0 {
		u.remove(pick(u.w, keys), nil, func(api.Object) {}, func() {})
	}
}

// createMissingConfigMaps creates the ConfigMaps that pods and pod templates refer to.
func (u *user) createMissingConfigMaps() {
	missing := map[api.Key]bool{}
	for _, resource := range []string{"pods", "replicationcontrollers", deployments} {
		for _, record := range u.c.hub().List(resource, "") {
			p := &corev1.Pod{}
			switch o := u.c.audit.object(record).(type) {
			case *corev1.Pod:
				p = o
			case *corev1.ReplicationController:
				p.Namespace, p.Spec = o.Namespace, o.Spec.Template.Spec
			case *appsv1.Deployment:
				p.Namespace, p.Spec = o.Namespace, o.Spec.Template.Spec
			}
			for _, key := range podrefs.SourcesOf(p) {
				if u.get(key) == nil {
					missing[key] = true
				}
			}
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(missing), api.Key.Compare) {
		u.createConfigMap(key, "provided")
	}
}

// toggleExtraNode creates or deletes a Node without an agent, to exercise pod CIDR allocation.
func (u *user) toggleExtraNode() {
	name := fmt.Sprintf("other%d", u.w.Rand().IntN(3))
	key := api.Key{Resource: "nodes", Name: name}
	if want := u.wants[key]; want != nil && !want.gone {
		u.remove(key, nil, func(api.Object) {}, func() {})
		return
	}
	u.create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{Unschedulable: true}}, desired{})
}

// quiesce removes the obstacles to convergence: missing images and ConfigMaps, stalled rollouts and the cordon.
func (u *user) quiesce() {
	for len(u.missing) > 0 {
		u.loadImage()
	}
	u.w.Until(convergenceTimeout, func() bool { return len(u.pending) == 0 })
	u.createMissingConfigMaps()
	u.settleDeployments()
	u.setUnschedulable(false)
}

// createService creates a Service for the pods of a controller, which need not exist.
func (u *user) createService() {
	u.create(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: u.namespace(), Name: fmt.Sprintf("svc%d", u.w.Rand().IntN(3))},
		Spec: corev1.ServiceSpec{
			Type:     pick(u.w, []corev1.ServiceType{corev1.ServiceTypeClusterIP, corev1.ServiceTypeNodePort}),
			Selector: u.anyController(), Ports: []corev1.ServicePort{{Port: 80}},
		},
	}, desired{})
}

func (u *user) anyController() map[string]string {
	return map[string]string{"app": fmt.Sprintf("rc%d", u.w.Rand().IntN(3))}
}

// changeService deletes a Service or changes its selector.
func (u *user) changeService() {
	keys := u.keys("services")
	if len(keys) == 0 {
		return
	}
	if u.w.Rand().IntN(2) == 0 {
		u.remove(pick(u.w, keys), nil, func(api.Object) {}, func() {})
		return
	}
	selector := u.anyController()
	u.update(pick(u.w, keys), func(o api.Object) { o.(*corev1.Service).Spec.Selector = selector }, func(*desired) {})
}

// expectsChurn reports whether a container is crash-looping or has yet to exit.
func (u *user) expectsChurn() bool {
	for _, record := range u.c.hub().List("pods", "") {
		p := u.c.audit.object(record).(*corev1.Pod)
		if keepsRunning(p.Spec.Containers[0].Image) && !hasFailingInit(p) && p.Spec.ActiveDeadlineSeconds == nil && !hasUnsettledEphemeral(p) && !mayBeFinishing(p) || terminal(p) {
			continue
		}
		return true
	}
	return false
}

// mayBeFinishing reports whether a pod may be about to reach a terminal phase.
func mayBeFinishing(p *corev1.Pod) bool {
	return p.Spec.RestartPolicy != corev1.RestartPolicyAlways && slices.ContainsFunc(p.Status.ContainerStatuses, exited)
}

// hasUnsettledEphemeral reports whether an ephemeral container has yet to exit or to start, possibly waiting for
// its target.
func hasUnsettledEphemeral(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.EphemeralContainers, func(e corev1.EphemeralContainer) bool {
		i := slices.IndexFunc(p.Status.EphemeralContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Name == e.Name })
		return i < 0 || p.Status.EphemeralContainerStatuses[i].State.Waiting != nil || p.Status.EphemeralContainerStatuses[i].State.Running != nil && !keepsRunning(e.Image)
	})
}

// keepsRunning reports whether an image's containers run until they are stopped.
func keepsRunning(image string) bool {
	b, present := images[image]
	return !present || !b.Exits && b.FailStart == nil && image != unhealthyImage
}

func terminal(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

// unsettled returns an error until all objects are in their desired state.
func (u *user) unsettled() error {
	if len(u.pending) > 0 {
		return fmt.Errorf("unanswered: %v", sorted(u.pending))
	}
	for _, key := range slices.SortedFunc(maps.Keys(u.wants), api.Key.Compare) {
		if err := u.checkObject(key, u.wants[key]); err != nil {
			return err
		}
	}
	return nil
}

// checkObject returns an error until the object at key matches want.
func (u *user) checkObject(key api.Key, want *desired) error {
	object := u.get(key)
	same := object != nil && string(object.GetUID()) == want.uid
	switch {
	case want.gone && same:
		return fmt.Errorf("%s was deleted but still exists", key)
	case want.gone || want.unchecked:
		return nil
	case !same:
		return fmt.Errorf("%s was created but does not exist", key)
	}
	switch o := object.(type) {
	case *corev1.ConfigMap:
		if o.Data["v"] != want.value {
			return fmt.Errorf("%s has the value %q, want %q", key, o.Data["v"], want.value)
		}
	case *corev1.ReplicationController:
		return u.checkController(key, want, o)
	case *corev1.Service:
		return u.checkService(key, o)
	case *appsv1.Deployment:
		return u.checkDeployment(key, want, o)
	case *corev1.Pod:
		if o.Spec.ActiveDeadlineSeconds != nil {
			if !terminal(o) {
				return fmt.Errorf("%s is %s, want a terminal phase", key, o.Status.Phase)
			}
			return nil
		}
		// Such a pod may never become ready, or has been given up with its node, so nothing is expected of it.
		if hasFailingInit(o) || u.c.audit.nodeLost[o.UID] {
			return nil
		}
		if terminal(o) && want.policy != corev1.RestartPolicyAlways {
			return nil
		}
		// The only container succeeds and is not restarted, so the pod has yet to finish.
		if !keepsRunning(want.image) && want.policy != corev1.RestartPolicyAlways && want.image == "done:1" && len(o.Spec.Containers) == 1 {
			return fmt.Errorf("%s is %s, want a terminal phase", key, o.Status.Phase)
		}
		if want.image == unhealthyImage && len(o.Spec.Containers) == 1 {
			switch s := o.Status.ContainerStatuses; {
			case want.policy == corev1.RestartPolicyNever:
				return fmt.Errorf("%s fails its liveness probe but was not stopped", key)
			case len(s) == 0 || s[0].RestartCount == 0:
				return fmt.Errorf("%s fails its liveness probe but was not restarted", key)
			}
		}
		if keepsRunning(want.image) && !(want.policy != corev1.RestartPolicyAlways && slices.ContainsFunc(o.Status.ContainerStatuses, exited)) {
			return checkReady(o)
		}
	}
	return nil
}

func (u *user) checkController(key api.Key, want *desired, rc *corev1.ReplicationController) error {
	if *rc.Spec.Replicas != want.replicas {
		return fmt.Errorf("%s specifies %d pods, want %d", key, *rc.Spec.Replicas, want.replicas)
	}
	active, ready := int32(0), int32(0)
	for _, record := range u.c.hub().List("pods", key.Namespace) {
		p := u.c.audit.object(record).(*corev1.Pod)
		owner := metav1.GetControllerOf(p)
		if owner == nil || owner.UID != rc.UID || terminal(p) || p.DeletionTimestamp != nil {
			continue
		}
		active++
		if checkReady(p) == nil {
			ready++
		}
		if p.Spec.RestartPolicy != corev1.RestartPolicyAlways || !keepsRunning(p.Spec.Containers[0].Image) || hasFailingInit(p) {
			continue
		}
		if err := checkReady(p); err != nil {
			return err
		}
	}
	if active != want.replicas {
		return fmt.Errorf("%s has %d active pods, the user wants %d", key, active, want.replicas)
	}
	if rc.Status.Replicas != active || rc.Status.ObservedGeneration != rc.Generation || rc.Status.ReadyReplicas != ready {
		return fmt.Errorf("%s has the status %+v with %d active pods", key, rc.Status, active)
	}
	return nil
}

// checkService compares a Service's Endpoints and EndpointSlices with the ready pods.
func (u *user) checkService(key api.Key, svc *corev1.Service) error {
	var ready, listed, sliced []string
	for _, record := range u.c.hub().List("pods", key.Namespace) {
		p := u.c.audit.object(record).(*corev1.Pod)
		if p.Labels["app"] == svc.Spec.Selector["app"] && p.DeletionTimestamp == nil && checkReady(p) == nil {
			ready = append(ready, p.Status.PodIP)
		}
	}
	e, ok := u.get(api.Key{Resource: "endpoints", Namespace: key.Namespace, Name: key.Name}).(*corev1.Endpoints)
	if !ok {
		return fmt.Errorf("%s has no Endpoints", key)
	}
	for _, s := range e.Subsets {
		for _, a := range s.Addresses {
			listed = append(listed, a.IP)
		}
	}
	for _, record := range u.c.hub().List("endpointslices.discovery.k8s.io", key.Namespace) {
		s := u.c.audit.object(record).(*discoveryv1.EndpointSlice)
		if s.Labels[discoveryv1.LabelServiceName] != key.Name {
			continue
		}
		for _, e := range s.Endpoints {
			if *e.Conditions.Ready {
				sliced = append(sliced, e.Addresses...)
			}
		}
	}
	slices.Sort(ready)
	slices.Sort(listed)
	slices.Sort(sliced)
	if !slices.Equal(ready, sliced) || !slices.Equal(ready, listed) {
		return fmt.Errorf("%s has ready pods at %v, endpoints %v, slices %v", key, ready, listed, sliced)
	}
	return nil
}

func exited(c corev1.ContainerStatus) bool { return c.State.Terminated != nil }

// checkReady returns an error unless the pod is Running and Ready.
func checkReady(p *corev1.Pod) error {
	ready := p.Status.Phase == corev1.PodRunning && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
	if !ready {
		return fmt.Errorf("pod %s/%s is %s and not ready: %+v", p.Namespace, p.Name, p.Status.Phase, p.Status.ContainerStatuses)
	}
	return nil
}
