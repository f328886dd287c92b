package journal

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// hubWithDamagedPod has the pods good/a and good/b on node n1, and mixed/damaged and mixed/intact on node n2.
func hubWithDamagedPod(t *testing.T) *Hub {
	podOn := func(node, namespace, name string) Change {
		change := putChange(t, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}})
		change.Index = []string{api.OnNode(node)}
		return change
	}
	damaged := podOn("n2", "mixed", "damaged")
	damaged.Value = []byte("not protobuf")
	return NewHub(mustApply(t, NewState(api.Decode), podOn("n1", "good", "b"), podOn("n1", "good", "a"), damaged, podOn("n2", "mixed", "intact")))
}

// catchPanic returns the result of read, or the error with which it panics.
func catchPanic[T any](read func() T) (result T, err error) {
	defer func() {
		if failure := recover(); failure != nil {
			err = failure.(error)
		}
	}()
	return read(), nil
}

func TestTheTypeSelectsTheResource(t *testing.T) {
	for _, kind := range api.Kinds() {
		if got := resourceOf(kind.New()); api.KindFor(got) != kind {
			t.Errorf("the resource of %s is %q, want %s", kind.Kind, got, kind.GroupResource())
		}
	}
	want := api.Key{Resource: "deployments.apps", Namespace: "shop", Name: "web"}
	if got := Key[*appsv1.Deployment]("shop", "web"); got != want {
		t.Errorf("Key = %s, want %s", got, want)
	}
	for _, resource := range []func() string{Resource[api.Object], Resource[*api.Custom]} {
		if got, err := catchPanic(resource); err == nil {
			t.Errorf("a type of many resources selects %q, want a panic", got)
		}
	}
}

func TestTypedReadsOfOneObject(t *testing.T) {
	hub := hubWithDamagedPod(t)
	for _, name := range []string{"intact", "missing", "damaged"} {
		key := Key[*corev1.Pod]("mixed", name)
		record, _ := hub.Get(key)
		t.Run(name, func(t *testing.T) {
			checkObject := func(got *corev1.Pod) {
				t.Helper()
				if wantFound := name == "intact"; (got != nil) != wantFound {
					t.Errorf("got %v, want found = %t", got, wantFound)
				}
			}
			check := func(got *corev1.Pod, err error) {
				t.Helper()
				checkObject(got)
				if wantError := name == "damaged"; (err != nil) != wantError {
					t.Errorf("error = %v, want an error = %t", err, wantError)
				}
			}
			check(Get[*corev1.Pod](hub, "mixed", name))
			check(Lookup[*corev1.Pod](hub.Snapshot(), key))
			check(Decode[*corev1.Pod](record))
			check(catchPanic(func() *corev1.Pod { return MustGet[*corev1.Pod](hub, "mixed", name) }))
			check(catchPanic(func() *corev1.Pod { return MustLookup[*corev1.Pod](hub, key) }))
			check(catchPanic(func() *corev1.Pod { return MustDecode[*corev1.Pod](record) }))
			checkObject(GetOrSkip[*corev1.Pod](hub, "mixed", name))
			checkObject(LookupOrSkip[*corev1.Pod](hub, key))
			checkObject(DecodeOrSkip[*corev1.Pod](record))
		})
	}
}

func TestTypedReadsOfSeveralObjects(t *testing.T) {
	hub := hubWithDamagedPod(t)
	for _, c := range []struct {
		namespace, node string
		decodable       []string
		damaged         bool
	}{
		{namespace: "good", node: "n1", decodable: []string{"a", "b"}},
		{namespace: "mixed", node: "n2", decodable: []string{"intact"}, damaged: true},
		{namespace: "empty", node: "n3"},
	} {
		t.Run(c.namespace, func(t *testing.T) {
			checkObjects := func(got []*corev1.Pod) {
				t.Helper()
				if !slices.EqualFunc(got, c.decodable, func(p *corev1.Pod, name string) bool { return p.Name == name }) {
					t.Errorf("got %v, want %v", got, c.decodable)
				}
			}
			check := func(got []*corev1.Pod, err error) {
				t.Helper()
				switch {
				case (err != nil) != c.damaged:
					t.Errorf("error = %v, want an error = %t", err, c.damaged)
				case err == nil:
					checkObjects(got)
				case got != nil || !strings.Contains(err.Error(), "pods/mixed/damaged"):
					t.Errorf("got %v, %v, want only an error that names the damaged pod", got, err)
				}
			}
			term := api.OnNode(c.node)
			check(List[*corev1.Pod](hub, c.namespace))
			check(Index[*corev1.Pod](hub, term))
			check(catchPanic(func() []*corev1.Pod { return MustList[*corev1.Pod](hub, c.namespace) }))
			check(catchPanic(func() []*corev1.Pod { return MustIndex[*corev1.Pod](hub, term) }))
			checkObjects(ListOrSkip[*corev1.Pod](hub.Snapshot(), c.namespace))
			checkObjects(IndexOrSkip[*corev1.Pod](hub.Snapshot(), term))
		})
	}
}

func TestAnObjectOfAnotherTypeCountsAsUndecodable(t *testing.T) {
	hub := hubWithDamagedPod(t)
	key := Key[*corev1.Pod]("good", "a")
	if node, err := Lookup[*corev1.Node](hub, key); node != nil || err == nil {
		t.Errorf("Lookup of a pod as a Node = %v, %v, want an error", node, err)
	}
	if node := LookupOrSkip[*corev1.Node](hub, key); node != nil {
		t.Errorf("LookupOrSkip of a pod as a Node = %v, want nil", node)
	}
	if object, err := Lookup[api.Object](hub, key); object == nil || err != nil {
		t.Errorf("Lookup of a pod as any object = %v, %v, want the pod", object, err)
	}
}

func TestATypedGetAddsNoAllocation(t *testing.T) {
	deployment := putChange(t, &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}})
	state := mustApply(t, NewState(api.Decode), deployment)
	untyped := testing.AllocsPerRun(100, func() { state.Get(deployment.Key) })
	typed := testing.AllocsPerRun(100, func() { MustGet[*appsv1.Deployment](state, "shop", "web") })
	if typed > untyped {
		t.Errorf("MustGet allocates %v times, want the %v of State.Get", typed, untyped)
	}
}

// denyingGetter reports every record as missing, but still returns it.
type denyingGetter struct{ hub *Hub }

func (g denyingGetter) Get(key api.Key) (*Record, bool) {
	record, _ := g.hub.Get(key)
	return record, false
}

func TestAGetterCanHideAnObject(t *testing.T) {
	if got, err := Get[*corev1.Pod](denyingGetter{hubWithDamagedPod(t)}, "good", "a"); got != nil || err != nil {
		t.Errorf("Get = %v, %v, want a missing pod", got, err)
	}
}
