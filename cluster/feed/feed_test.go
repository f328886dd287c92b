package feed_test

import (
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
)

// A feed gives a node's actors the objects that they need from the local replica, the hub. A watch calls its wake
// function once when changes are waiting, and not again until they have been read.

// world is an in-memory journal, the cluster's datastore.
type world struct {
	t     *testing.T
	j     *model.Journal
	epoch journal.Epoch
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, j: model.New(model.Options{Decode: api.Decode})}
	w.j.Leadership(func(l journal.Leadership) { w.epoch = l.Epoch })
	return w
}

func (w *world) write(objects ...api.Object) { w.propose(objects, false) }

func (w *world) remove(objects ...api.Object) { w.propose(objects, true) }

func (w *world) propose(objects []api.Object, gone bool) {
	w.t.Helper()
	e := journal.Entry{Epoch: w.epoch, Base: w.j.Hub().Seq()}
	for _, o := range objects {
		c := journal.Change{Key: api.KeyOf(o)}
		if !gone {
			value, err := api.Encode(o)
			if err != nil {
				w.t.Fatal(err)
			}
			c.Value, c.Index = value, api.Indexes(o)
		}
		e.Changes = append(e.Changes, c)
	}
	if err := w.j.Propose(w.t.Context(), e); err != nil {
		w.t.Fatal(err)
	}
}

func pod(name, node string) *corev1.Pod {
	return &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       corev1.PodSpec{NodeName: node},
	}
}

func node(name, cidr string) *corev1.Node {
	return &corev1.Node{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{PodCIDR: cidr}}
}

func TestFeedHasOnlyThisNodesPods(t *testing.T) {
	w := newWorld(t)
	w.write(pod("a", "n1"), pod("b", "n2"), pod("c", ""), pod("d", "n1"))
	f := feed.FromHub(w.j.Hub(), "n1")
	pods, seq, err := f.Pods()
	if err != nil || len(pods) != 2 || pods[0].Name != "a" || pods[1].Name != "d" || pods[0].ResourceVersion == "" {
		t.Fatalf("got %v, %v; want pods a and d", pods, err)
	}
	// The watch begins after the list, so it omits the creation of a and d.
	woken := 0
	c := f.Watch(seq, func() { woken++ })
	defer c.Close()
	w.write(pod("b2", "n2"), node("n1", ""), pod("c", "n1"))
	w.remove(pod("a", "n1"))
	if woken != 1 {
		t.Fatalf("woken %d times before the first read, want 1", woken)
	}
	// The limit of 2 counts changes before they are filtered by node, so the first read covers b2 and c.
	changes, more, err := c.Next(2)
	if err != nil || !more || len(changes) != 1 || changes[0].Pod.Name != "c" || changes[0].Gone {
		t.Errorf("got %+v, more %v, %v; want pod c, and more to read", changes, more, err)
	}
	changes, more, err = c.Next(2)
	if err != nil || more || len(changes) != 1 || changes[0].Pod.Name != "a" || !changes[0].Gone {
		t.Errorf("got %+v, more %v, %v; want only the deletion of pod a", changes, more, err)
	}
	w.write(pod("e", "n1"))
	if woken != 2 {
		t.Errorf("woken %d times, want 2", woken)
	}
}

// A node runs its pods only while it is a member of the cluster.
func TestAMemberWithoutANodeGetsNoPods(t *testing.T) {
	w := newWorld(t)
	w.write(pod("a", "n1"), node("n2", ""))
	f := feed.OfMember(w.j.Hub(), "n1")
	listAndWatch := func(want int) feed.Cursor {
		t.Helper()
		pods, seq, err := f.Pods()
		if err != nil || len(pods) != want {
			t.Errorf("%d pods, want %d, %v", len(pods), want, err)
		}
		return f.Watch(seq, func() {})
	}
	c := listAndWatch(0)
	for _, step := range []struct {
		write func()
		pods  int
	}{
		{func() { w.write(node("n1", "")) }, 1},
		{func() { w.remove(node("n1", "")) }, 0},
	} {
		step.write()
		if _, _, err := c.Next(10); !errors.Is(err, journal.ErrGone) {
			t.Errorf("after the Node's creation or deletion: got %v, want ErrGone to force a relist", err)
		}
		c.Close()
		c = listAndWatch(step.pods)
	}
	defer c.Close()
	w.remove(node("n2", "")) // does not affect this node
	w.write(pod("b", "n1"))
	if changes, _, err := c.Next(10); err != nil || len(changes) != 1 || changes[0].Pod.Name != "b" {
		t.Errorf("got %+v, %v; want only the change of pod b", changes, err)
	}
}

func TestWatchNode(t *testing.T) {
	w := newWorld(t)
	woken := 0
	n := feed.FromHub(w.j.Hub(), "n1").WatchNode(func() { woken++ })
	defer n.Close()
	if _, ok, err := n.Node(); ok || err != nil {
		t.Errorf("got %v, %v; want no Node yet", ok, err)
	}
	for i, cidr := range []string{"10.0.0.0/24", "10.0.1.0/24"} {
		w.write(node("n1", cidr))
		w.write(node("n2", cidr))
		if woken != i+1 {
			t.Errorf("woken %d times, want %d", woken, i+1)
		}
		for range 2 { // also without having been woken
			if got, ok, err := n.Node(); err != nil || !ok || got.Spec.PodCIDR != cidr {
				t.Errorf("got %+v, %v, %v; want the Node with its new pod CIDR", got, ok, err)
			}
		}
	}
}

// A pod's sources are the ConfigMaps and Secrets that it references.
func TestSourcesOfAPod(t *testing.T) {
	w := newWorld(t)
	f := feed.FromHub(w.j.Hub(), "n1")
	p := pod("a", "n1")
	p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "pull"}}
	p.Spec.Volumes = []corev1.Volume{
		{Name: "v", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "one"}}}},
	}
	p.Spec.Containers = []corev1.Container{{EnvFrom: []corev1.EnvFromSource{
		{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "env"}}},
		{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "none"}}},
	}}}
	objectMeta := func(namespace, name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: namespace, Name: name}
	}
	one := &corev1.ConfigMap{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}, ObjectMeta: objectMeta("default", "one"), Data: map[string]string{"k": "1"}}
	secret := func(namespace, name string) *corev1.Secret {
		return &corev1.Secret{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"}, ObjectMeta: objectMeta(namespace, name), Data: map[string][]byte{"k": []byte(namespace)}}
	}
	w.write(p, one, secret("default", "pull"), secret("default", "env"), secret("default", "other"), secret("foreign", "none"))
	before, err := f.Sources(p)
	if err != nil || len(before.ConfigMaps) != 1 || len(before.Secrets) != 2 {
		t.Fatalf("got %+v, %v; want one ConfigMap and two Secrets", before, err)
	}
	if s, err := before.Secret("pull"); err != nil || string(s.Data["k"]) != "default" {
		t.Errorf("got %+v, %v; want the Secret from the pod's namespace", s, err)
	}
	if _, err := before.Secret("other"); err == nil || err.Error() != `secret "other" not found` {
		t.Errorf("unreferenced Secret: %v, want not found", err)
	}
	if _, err := before.ConfigMap("none"); err == nil || err.Error() != `configmap "none" not found` {
		t.Errorf("missing ConfigMap: %v, want not found", err)
	}

	woken := 0
	c := f.Watch(w.j.Hub().Seq(), func() { woken++ })
	defer c.Close()
	two := one.DeepCopy()
	two.Data["k"] = "2"
	w.write(two)
	w.remove(secret("default", "pull"))
	changes, more, err := c.Next(10)
	if err != nil || more || woken != 1 || len(changes) != 2 || changes[0] != (feed.Change{Source: api.KeyOf(one)}) || changes[1].Source.Name != "pull" {
		t.Errorf("got %+v, more %v, %v, woken %d times; want the ConfigMap and the pull Secret after one wake", changes, more, err, woken)
	}
	after, err := f.Sources(p)
	if err != nil || after.ConfigMaps["one"].Data["k"] != "2" || len(after.Secrets) != 1 || after.Equal(before) || !after.Equal(after) {
		t.Errorf("got %+v, %v; want the updated ConfigMap and one Secret", after, err)
	}
	if before.ConfigMaps["one"].Data["k"] != "1" {
		t.Error("the update modified the sources that were returned earlier")
	}
}

func service(namespace, name string) *corev1.Service {
	return &corev1.Service{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}, ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
}

// Unlike pods, all Nodes and Services are visible to every node.
func TestSharedResources(t *testing.T) {
	w := newWorld(t)
	w.write(service("default", "b"), service("other", "c"), service("default", "a"), pod("p", "n2"), node("n2", ""))
	f := feed.FromHub(w.j.Hub(), "n1")
	names := func(all []*corev1.Service) (names string) {
		for _, s := range all {
			names += s.Name
		}
		return names
	}
	if all, err := f.Services("default"); err != nil || names(all) != "ab" {
		t.Errorf("services of a namespace: %s, %v; want ab", names(all), err)
	}
	all, seq, err := f.All("nodes", "services")
	if err != nil || len(all) != 4 || all[0].GetName() != "n2" || all[3].GetName() != "c" {
		t.Fatalf("got %v, %v; want one Node and three Services, in order", all, err)
	}
	woken := 0
	c := f.Follow(seq, func() { woken++ }, "services")
	defer c.Close()
	w.write(node("n3", ""), pod("q", "n1"))
	if woken != 0 {
		t.Error("a watch of Services was woken by other resources")
	}
	w.write(service("default", "d"))
	w.remove(service("other", "c"))
	if woken != 1 {
		t.Errorf("woken %d times before the first read, want 1", woken)
	}
	changes, more, err := c.Next(10)
	if err != nil || more || len(changes) != 2 {
		t.Fatalf("got %+v, more %v, %v; want exactly two changes", changes, more, err)
	}
	if d := changes[0]; d.Key.Name != "d" || d.Object.GetName() != "d" || d.Seq <= seq {
		t.Errorf("got %+v, want the creation of Service d", d)
	}
	if d := changes[1]; d.Key != (api.Key{Resource: "services", Namespace: "other", Name: "c"}) || d.Object != nil || d.Seq != w.j.Hub().Seq() {
		t.Errorf("got %+v, want the deletion of Service other/c", d)
	}
}
