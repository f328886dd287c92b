package apiserver_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

const testTimeout = 3 * time.Minute

// receiveEvents reads n events, or fails the test.
func receiveEvents(t *testing.T, w watch.Interface, n int) []watch.Event {
	t.Helper()
	var events []watch.Event
	deadline := time.After(testTimeout)
	for len(events) < n {
		select {
		case e, ok := <-w.ResultChan():
			if !ok {
				t.Fatalf("the watch ended after %v", eventNames(events))
			}
			events = append(events, e)
		case <-deadline:
			t.Fatalf("received only %v of %d events", eventNames(events), n)
		}
	}
	return events
}

func eventNames(events []watch.Event) []string {
	var out []string
	for _, e := range events {
		switch o := e.Object.(type) {
		case metav1.Object:
			out = append(out, string(e.Type)+" "+o.GetName())
		case *metav1.Status:
			out = append(out, string(e.Type)+" "+string(o.Reason))
		}
	}
	return out
}

func expectEvents(t *testing.T, w watch.Interface, want ...string) []watch.Event {
	t.Helper()
	events := receiveEvents(t, w, len(want))
	if got := eventNames(events); !slices.Equal(got, want) {
		t.Errorf("received %v, want %v", got, want)
	}
	return events
}

func watchConfigMaps(t *testing.T, c kubernetes.Interface, o metav1.ListOptions) watch.Interface {
	t.Helper()
	w, err := c.CoreV1().ConfigMaps("default").Watch(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Stop)
	return w
}

func setTierLabel(t *testing.T, c kubernetes.Interface, name, value string) *corev1.ConfigMap {
	t.Helper()
	return must.Get(c.CoreV1().ConfigMaps("default").Patch(t.Context(), name, types.MergePatchType,
		fmt.Appendf(nil, `{"metadata":{"labels":{"tier":%q}}}`, value), metav1.PatchOptions{}))(t)
}

func TestAWatchShowsEveryChangeOnceAndInOrder(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	for _, contentType := range []string{runtime.ContentTypeJSON, runtime.ContentTypeProtobuf} {
		t.Run(contentType, func(t *testing.T) {
			c := s.Client(contentType)
			maps := c.CoreV1().ConfigMaps("default")
			list := must.Get(maps.List(t.Context(), metav1.ListOptions{}))(t)
			w := watchConfigMaps(t, c, metav1.ListOptions{ResourceVersion: list.ResourceVersion})
			all := must.Get(c.CoreV1().ConfigMaps("").Watch(t.Context(), metav1.ListOptions{ResourceVersion: list.ResourceVersion}))(t)
			defer all.Stop()
			must.Get(maps.Create(t.Context(), configMap("a"), createOptions))(t)
			must.Get(c.CoreV1().Pods("default").Create(t.Context(), pod(contentType[len(contentType)-4:]), createOptions))(t)
			changed := setTierLabel(t, c, "a", "x")
			must.Get(maps.Create(t.Context(), configMap("b"), createOptions))(t)
			if err := maps.Delete(t.Context(), "a", metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
			want := []string{"ADDED a", "MODIFIED a", "ADDED b", "DELETED a"}
			events := expectEvents(t, w, want...)
			expectEvents(t, all, want...)
			var last uint64
			for _, e := range events {
				var version uint64
				if _, err := fmt.Sscan(e.Object.(metav1.Object).GetResourceVersion(), &version); err != nil || version <= last {
					t.Errorf("version %d after %d: %v", version, last, err)
				}
				last = version
			}
			if gone := events[3].Object.(*corev1.ConfigMap); gone.Labels["tier"] != "x" || gone.ResourceVersion == changed.ResourceVersion {
				t.Errorf("deleted as %+v, want the last labels and a new resourceVersion", gone.ObjectMeta)
			}
			// Resume from the second event.
			expectEvents(t, watchConfigMaps(t, c, metav1.ListOptions{ResourceVersion: events[1].Object.(metav1.Object).GetResourceVersion()}), "ADDED b", "DELETED a")
			// Watch a single object.
			expectEvents(t, watchConfigMaps(t, c, metav1.ListOptions{ResourceVersion: list.ResourceVersion, FieldSelector: "metadata.name=b"}), "ADDED b")
			if err := maps.Delete(t.Context(), "b", metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestLeavingASelectorSendsADeletedEvent(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	created := must.Get(c.CoreV1().ConfigMaps("default").Create(t.Context(), configMap("a"), createOptions))(t)
	w := watchConfigMaps(t, c, metav1.ListOptions{ResourceVersion: created.ResourceVersion, LabelSelector: "tier=web"})
	setTierLabel(t, c, "a", "db")
	in := setTierLabel(t, c, "a", "web")
	must.Get(c.CoreV1().ConfigMaps("default").Patch(t.Context(), "a", types.MergePatchType, []byte(`{"data":{"x":"1"}}`), metav1.PatchOptions{}))(t)
	out := setTierLabel(t, c, "a", "db")
	events := expectEvents(t, w, "ADDED a", "MODIFIED a", "DELETED a")
	if got := events[0].Object.(metav1.Object).GetResourceVersion(); got != in.ResourceVersion {
		t.Errorf("came in at %s, want %s", got, in.ResourceVersion)
	}
	left := events[2].Object.(*corev1.ConfigMap)
	if left.ResourceVersion != out.ResourceVersion || left.Labels["tier"] != "web" {
		t.Errorf("left as %s %v, want %s as it was in the selector", left.ResourceVersion, left.Labels, out.ResourceVersion)
	}

	pods := c.CoreV1().Pods("default")
	must.Get(pods.Create(t.Context(), pod("p"), createOptions))(t)
	onNode := must.Get(pods.Watch(t.Context(), metav1.ListOptions{FieldSelector: "spec.nodeName=n1"}))(t)
	defer onNode.Stop()
	bind(t, s, c, "p", "n1")
	expectEvents(t, onNode, "ADDED p")
}

func TestWhereAWatchBegins(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	maps := c.CoreV1().ConfigMaps("default")
	must.Get(maps.Create(t.Context(), configMap("a"), createOptions))(t)
	must.Get(maps.Create(t.Context(), configMap("b"), createOptions))(t)
	last := setTierLabel(t, c, "a", "x")
	for name, o := range map[string]metav1.ListOptions{
		"no version sends the existing objects": {},
		"version 0 sends the existing objects":  {ResourceVersion: "0"},
		"initial events end with a bookmark":    {SendInitialEvents: ptr.To(true), AllowWatchBookmarks: true, ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan},
		"initial events not older than":         {SendInitialEvents: ptr.To(true), AllowWatchBookmarks: true, ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan, ResourceVersion: last.ResourceVersion},
	} {
		t.Run(name, func(t *testing.T) {
			w := watchConfigMaps(t, c, o)
			expectEvents(t, w, "ADDED a", "ADDED b")
			if o.SendInitialEvents != nil {
				mark := expectEvents(t, w, "BOOKMARK ")[0].Object.(*corev1.ConfigMap)
				if mark.Annotations[metav1.InitialEventsAnnotationKey] != "true" || mark.ResourceVersion < last.ResourceVersion {
					t.Errorf("bookmark %+v, want a current one that ends the initial events", mark.ObjectMeta)
				}
			}
			// The subtests' names differ in length, so each changes the label.
			setTierLabel(t, c, "b", fmt.Sprint("turn-", len(name)))
			expectEvents(t, w, "MODIFIED b")
		})
	}
	t.Run("without initial events, from now on", func(t *testing.T) {
		w := watchConfigMaps(t, c, metav1.ListOptions{SendInitialEvents: ptr.To(false), ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan, AllowWatchBookmarks: true})
		setTierLabel(t, c, "b", "now")
		expectEvents(t, w, "MODIFIED b")
	})
	t.Run("a bookmark precedes the timeout", func(t *testing.T) {
		w := watchConfigMaps(t, c, metav1.ListOptions{ResourceVersion: last.ResourceVersion, FieldSelector: "metadata.name=none", AllowWatchBookmarks: true, TimeoutSeconds: ptr.To(int64(8))})
		mark := expectEvents(t, w, "BOOKMARK ")[0].Object.(*corev1.ConfigMap)
		if mark.ResourceVersion <= last.ResourceVersion {
			t.Errorf("bookmark at %s, want a version after the watch's start", mark.ResourceVersion)
		}
		if _, more := <-w.ResultChan(); more {
			t.Error("the watch continues after its timeout")
		}
	})
}

// churn makes more changes than the hub retains for watches. The hub is the server's in-memory replica. s.Churn creates
// an object and updates it that many times.
func churn(t *testing.T, s *apiservertest.Server) {
	t.Helper()
	const remembered = 10000
	s.Churn(configMap("churn"), remembered+100)
}

func TestAWatchFromTooFarBackIsGone(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	created := must.Get(c.CoreV1().ConfigMaps("default").Create(t.Context(), configMap("a"), createOptions))(t)
	setTierLabel(t, c, "a", "x") // this change is dropped too
	churn(t, s)
	w := watchConfigMaps(t, c, metav1.ListOptions{ResourceVersion: created.ResourceVersion})
	events := expectEvents(t, w, "ERROR Expired")
	if err := apierrors.FromObject(events[0].Object); !apierrors.IsResourceExpired(err) && !apierrors.IsGone(err) {
		t.Errorf("got %v, want Expired or Gone", err)
	}
}

// The first 500 updates block the connection. The following ones exceed the 10,000 changes that are retained, so the
// watch cannot catch up and ends with 410.
func TestASlowWatchExpiresWithoutBlockingWrites(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	created := must.Get(s.Client("").CoreV1().ConfigMaps("default").Create(t.Context(), configMap("a"), createOptions))(t)
	big := configMap("big")
	big.Data["a"] = strings.Repeat("x", 4096) // more than the socket's buffers hold
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	req := must.Get(http.NewRequestWithContext(ctx, http.MethodGet,
		"http://localhost/api/v1/namespaces/default/configmaps?watch=1&resourceVersion="+created.ResourceVersion, nil))(t)
	resp := must.Get(s.HTTP().Do(req))(t)
	defer resp.Body.Close()
	s.Churn(big, 500) // while nobody reads
	s.Churn(configMap("small"), 10000+500)
	body := must.Get(io.ReadAll(resp.Body))(t)
	if !strings.HasSuffix(strings.TrimSpace(string(body)), `"code":410}}`) {
		t.Errorf("the watch ended with %.300s", body[max(0, len(body)-300):])
	}
}

func TestManyWatchersReceiveAllEvents(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client(runtime.ContentTypeProtobuf)
	var all []watch.Interface
	for range 120 {
		all = append(all, watchConfigMaps(t, c, metav1.ListOptions{}))
	}
	for i := range 20 {
		s.Must(configMap(fmt.Sprint("m", i)))
	}
	for _, w := range all {
		for i, e := range receiveEvents(t, w, 20) {
			if name := e.Object.(*corev1.ConfigMap).Name; name != fmt.Sprint("m", i) {
				t.Fatalf("event %d is of %s", i, name)
			}
		}
	}
}

// Queued events are sent in a batch, except for tables, where only the first event has the columns.
func TestAWatchThatIsBehindGetsEachEventByItself(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	maps := s.Client("").CoreV1().ConfigMaps("default")
	from := must.Get(maps.Create(t.Context(), configMap("first"), createOptions))(t).ResourceVersion
	for _, name := range []string{"a", "b", "c"} {
		s.Must(configMap(name))
	}
	for _, name := range []string{"a", "b"} {
		must.Get(maps.Patch(t.Context(), name, types.MergePatchType, []byte(`{"data": {"more": "1"}}`), metav1.PatchOptions{}))(t)
	}
	for _, accept := range []string{"application/json;as=Table;v=v1;g=meta.k8s.io", "application/json", "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"} {
		req := must.Get(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/api/v1/namespaces/default/configmaps?watch=1&resourceVersion="+from, nil))(t)
		req.Header.Set("Accept", accept)
		resp := must.Get(s.HTTP().Do(req))(t)
		defer resp.Body.Close()
		events := bufio.NewReader(resp.Body)
		for i, want := range []string{"ADDED a", "ADDED b", "ADDED c", "MODIFIED a", "MODIFIED b"} {
			kind, name, _ := strings.Cut(want, " ")
			got := must.Get(events.ReadString('\n'))(t)
			if !strings.HasPrefix(got, `{"type":"`+kind) || !strings.Contains(got, `"name":"`+name+`"`) ||
				strings.Contains(got, `"columnDefinitions":[`) != (i == 0 && strings.Contains(accept, "Table")) {
				t.Errorf("as %s, for %s: %.300s", accept, want, got)
			}
		}
	}
}
