package apiservertest_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/informers"
)

// Embedded Kubernetes controllers get informers that read the node's in-memory replica (the hub). They deliver the
// usual events, but keep no second copy of the objects.
func TestAnInformerSharesTheReplicasObjects(t *testing.T) {
	s := apiservertest.Start(t, nil)
	maps := s.Client("").CoreV1().ConfigMaps("default")
	create := func(name string) {
		t.Helper()
		if _, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	create("before")

	hub := s.Journal.Hub()
	f := informers.New(hub)
	informer := f.Core().V1().ConfigMaps()
	seen := make(chan string, 16)
	if _, err := informer.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(o any) { seen <- "added " + o.(*corev1.ConfigMap).Name },
		UpdateFunc: func(_, o any) { seen <- "changed " + o.(*corev1.ConfigMap).Name },
		DeleteFunc: func(o any) { seen <- "deleted " + o.(*corev1.ConfigMap).Name },
	}); err != nil {
		t.Fatal(err)
	}
	f.StartWithContext(t.Context())
	expectEvent := func(want string) {
		t.Helper()
		for {
			switch got := <-seen; got {
			case want:
				return
			case "added kube-root-ca.crt", "changed kube-root-ca.crt": // which each namespace has
			default:
				t.Fatalf("got the event %q, want %q", got, want)
			}
		}
	}
	expectEvent("added before")
	create("after")
	expectEvent("added after")
	if _, err := maps.Update(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "after"}, Data: map[string]string{"a": "b"}}, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	expectEvent("changed after")
	got, err := informer.Lister().ConfigMaps("default").Get("after")
	if err != nil {
		t.Fatal(err)
	}
	record, _ := hub.Get(api.KeyOf(got))
	if shared, err := record.Object(); err != nil || shared != api.Object(got) {
		t.Errorf("the informer's object is not the replica's (error: %v)", err)
	}
	if err := maps.Delete(t.Context(), "after", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	expectEvent("deleted after")

	generic, err := f.ForResource(corev1.SchemeGroupVersion.WithResource("configmaps"))
	if err != nil || generic.Informer().GetStore() != informer.Informer().GetStore() {
		t.Errorf("another informer for the same resource: %v", err)
	}
	if _, err := f.ForResource(eventsv1.SchemeGroupVersion.WithResource("events")); err == nil {
		t.Error("got an informer for events.k8s.io, although Events are stored as core/v1")
	}
}

// ByLabels wraps a pod informer with Troupe's own lookup by labels. want has the one-letter names of the selected pods.
func TestPodsAreListedByLabelsAsClientGoListsThem(t *testing.T) {
	s := apiservertest.Start(t, nil)
	for name, has := range map[string]labels.Set{"a": {"app": "web", "tier": "x"}, "b": {"app": "web"}, "c": {"app": "db"}, "d": nil} {
		s.Must(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: has},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "nginx"}}},
		})
	}
	theirs := informers.Listers(s.Journal.Hub()).Core().V1().Pods()
	ours := informers.ByLabels(s.Journal.Hub(), theirs)
	names := func(of coreinformers.PodInformer, selector labels.Selector) (all string) {
		pods, err := of.Lister().Pods("default").List(selector)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range pods {
			all += p.Name
		}
		return all
	}
	for text, want := range map[string]string{"": "abcd", "app=web": "ab", "app=web,tier!=x": "b", "app in (web,db)": "abc"} {
		selector, _ := labels.Parse(text)
		if got := names(ours, selector); got != want || got != names(theirs, selector) {
			t.Errorf("%q selects %q, want %q", text, got, want)
		}
	}
	if got := names(ours, labels.Nothing()); got != "" {
		t.Errorf("labels.Nothing selects %q", got)
	}
}
