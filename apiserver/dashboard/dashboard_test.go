package dashboard_test

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/dashboard"
	"github.com/troupe-sh/troupe/messages"
)

// newWorld (world_test.go) is an empty fake cluster. w.get requests a page as an administrator, w.why sets what "troupe
// why" reports for an object, and w.deployment takes the desired and available replicas. busyWorld has the nodes n1 to
// n3 and 22 pods: the namespace default has 12 of web (half on n2) and 8 of cart, and shop has payments-0 (on n2) and
// report-27. The five problems are the unreachable n3, cart (6 pods cannot pull their image), the crashing payments-0,
// the unschedulable report-27, and the Service payments, which has no endpoints.

// shows fails unless a page has all of these, in this order.
func shows(t *testing.T, page string, wanted ...string) {
	t.Helper()
	rest := page
	for _, w := range wanted {
		_, after, ok := strings.Cut(rest, w)
		if !ok {
			t.Errorf("no %q, or not after the others, in\n%s", w, page)
			return
		}
		rest = after
	}
}

// The two warnings are a failed actor (a component of the agent) and n2's memory. n2 uses 7.2 of 8 GiB, and has grown
// by 4.2 GiB in 80 minutes, which is 806 MiB in 15.
func TestTheOverviewListsProblems(t *testing.T) {
	w := busyWorld(t)
	page := w.get("").Body.String()
	shows(t, page, ">5 problems, 2 warnings<",
		"Warnings about memory and actors",
		"Memory filling up", "n2", "full in about 15 min: grew by 806 MiB in 15 min, 819 MiB left; pod payments-0 in shop grew by 700 MiB",
		"Failed", "control/controllers/services/shop.payments", "index out of range",
		"<h2>Nodes</h2>", "Unreachable", "Pods", "22")
	shows(t, page, "Stuck", "object?of=deployments.apps%2Fdefault%2Fcart", "cart:2: not found")
	shows(t, page, "CrashLoopBackOff", "payments-0", "exited with code 1")
	shows(t, page, "Unschedulable", "report-27", "2 nodes lack memory")
	w = newWorld(t)
	w.put(w.node("n1", corev1.ConditionTrue), w.pod("default", "a", "n1", nil))
	shows(t, w.get("").Body.String(), "Healthy", "unknown") // n1's usage is unknown
}

// The overview lists what "troupe why -A" lists, in the same order, and nothing else.
func TestTheOverviewAgreesWithWhy(t *testing.T) {
	w := busyWorld(t)
	list, err := w.reasons.ListReasons(t.Context(), &messages.ListReasons{})
	if err != nil || len(list.Reasons) < 4 {
		t.Fatal(list, err)
	}
	var want []string
	for _, r := range list.Reasons {
		want = append(want, escaped(why.KeyOf(r).String()))
	}
	problems, _, _ := strings.Cut(w.get("").Body.String(), `id="warnings"`)
	var got []string
	for _, link := range regexp.MustCompile(`object\?of=([^"]+)`).FindAllStringSubmatch(problems, -1) {
		got = append(got, link[1])
	}
	if !slices.Equal(got, want) {
		t.Errorf("the overview lists %v, and why lists %v", got, want)
	}
}

// A list of "why" has at most 50 rows, so 3 of 53 failing pods are only counted.
func TestTheOverviewCountsWhatWhyReports(t *testing.T) {
	const key = "deployments.apps/default/web"
	for name, c := range map[string]struct {
		make func(w *world) []api.Object
		want []string
	}{
		"all pods are refused": {func(w *world) []api.Object {
			d, r := w.deployment("web", 3, 0)
			w.why[key] = why.Since(why.Stuck("Test", "has 0 of 3 pods: violates PodSecurity"), w.ago(5*time.Minute).Time, time.Time{})
			return []api.Object{d, r}
		}, []string{"1 problem<", "Stuck", "object?of=deployments.apps%2Fdefault%2Fweb", "violates PodSecurity", "for 5m"}},
		"the old pods keep running": {func(w *world) []api.Object {
			d, r := w.deployment("web", 3, 3)
			d.Status.UpdatedReplicas, w.why[key] = 0, why.Stuck("Test", "cannot roll out: violates PodSecurity")
			return []api.Object{d, r}
		}, []string{"1 problem<", "Stuck", "deployments.apps%2Fdefault%2Fweb"}},
		"a ReplicationController without pods": {func(w *world) []api.Object {
			w.why["replicationcontrollers/default/old"] = why.Stuck("Test", "has 0 of 3 pods")
			return []api.Object{&corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "old"}, Spec: corev1.ReplicationControllerSpec{Replicas: ptr.To(int32(3))}}}
		}, []string{"1 problem<", "replicationcontrollers%2Fdefault%2Fold", "0 of 3 pods"}},
		"a pod is the cause": {func(w *world) []api.Object {
			d, r := w.deployment("web", 1, 0)
			return []api.Object{d, r, waits(w.pod("default", "web-1", "n1", r), "ErrImagePull", "not found", w.ago(time.Hour))}
		}, []string{"1 problem<", "Stuck", "container main cannot start: not found"}},
		"a starting pod is not a problem": {func(w *world) []api.Object {
			d, r := w.deployment("web", 1, 0)
			return []api.Object{d, r, waits(w.pod("default", "web-1", "n1", r), "ContainerCreating", "", w.ago(0))}
		}, []string{">No problems<", "For information", "1 object in progress", "is being started"}},
		"more problems than why explains": {func(w *world) (pods []api.Object) {
			for i := range 53 {
				pods = append(pods, waits(w.pod("default", fmt.Sprint("p-", i), "n1", nil), "ErrImagePull", "not found", w.ago(0)))
			}
			return pods
		}, []string{">At least 50 problems<", "3 more objects"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.put(append(c.make(w), w.node("n1", corev1.ConditionTrue))...)
			shows(t, w.get("").Body.String(), c.want...)
		})
	}
}

// The pod is ready, but has restarted repeatedly, which only "why" counts as a failure.
func TestNoStateIsBetterThanWhy(t *testing.T) {
	w := newWorld(t)
	d, r := w.deployment("web", 1, 1)
	flapping := w.pod("default", "web-1", "n1", r)
	flapping.Status.ContainerStatuses[0].RestartCount = 4
	flapping.Status.ContainerStatuses[0].State.Running.StartedAt = w.ago(time.Minute)
	flapping.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 3, StartedAt: w.ago(2 * time.Minute), FinishedAt: w.ago(time.Minute)}
	w.put(w.node("n1", corev1.ConditionTrue), d, r, flapping)
	firstState := regexp.MustCompile(`class="state (\w+)"><i></i>([^<]*)`)
	paths := []string{"deployments.apps", "replicasets.apps", "pods", "object?of=deployments.apps/default/web", "object?of=pods/default/web-1", ""}
	for _, path := range paths {
		page := w.get(path).Body.String()
		if s := firstState.FindStringSubmatch(page); s == nil || s[1] != "bad" || s[2] != "Stuck" || !strings.Contains(page, "code 3") {
			t.Errorf("%q starts with the state %q:\n%s", path, s, page)
		}
	}
	if page := w.get("object?of=pods/default/web-1").Body.String(); strings.Contains(page, "state good") {
		t.Errorf("the failing container is green: %s", page)
	}
	shows(t, w.get("pods?q=stuck").Body.String(), "web-1")
	shows(t, w.get("deployments.apps?q=ready").Body.String(), "No matching Deployments.")

	w.page.Explain = func(context.Context, []api.Key) ([]*messages.Reason, error) {
		return nil, errors.New("too many requests")
	}
	if page := w.get("pods").Body.String(); strings.Contains(page, "state good") || !strings.Contains(page, "unknown status: too many requests") {
		t.Errorf("without why, pods are not Unknown: %s", page)
	}
}

var hrefs = regexp.MustCompile(`href="([^"#][^"]*)"`)

// crawl follows every link as a user, requires each to work, and returns the pages by path.
func (w *world) crawl(who user.Info) map[string]string {
	pages := map[string]string{}
	for next := []string{""}; len(next) > 0; next = next[1:] {
		path := next[0]
		if _, seen := pages[path]; seen {
			continue
		}
		a := w.getAs(who, path)
		if pages[path] = a.Body.String(); a.Code != http.StatusOK {
			w.t.Errorf("link %s returned %d: %s", path, a.Code, text(pages[path]))
		}
		for _, match := range hrefs.FindAllStringSubmatch(pages[path], -1) {
			link, _, _ := strings.Cut(html.UnescapeString(match[1]), "#")
			if strings.Contains(link, "://") { // an app's URL
				continue
			}
			if strings.HasPrefix(link, "?") {
				link = strings.SplitN(path, "?", 2)[0] + link
			}
			next = append(next, strings.TrimPrefix(link, "./"))
		}
	}
	return pages
}

func TestEveryLinkLeadsSomewhere(t *testing.T) {
	if n := len(busyWorld(t).crawl(admin)); n < 60 {
		t.Errorf("only %d pages", n)
	}
}

func TestTheDashboardIsReadOnlyAndRequiresPermissions(t *testing.T) {
	w := busyWorld(t)
	req := func(who user.Info, method string) *httptest.ResponseRecorder {
		a := httptest.NewRecorder()
		as(who, w.page).ServeHTTP(a, httptest.NewRequest(method, dashboard.Path, nil))
		return a
	}
	if a := req(&user.DefaultInfo{Name: "bob", Groups: []string{"dev"}}, http.MethodGet); a.Code != http.StatusForbidden || strings.Contains(a.Body.String(), "n3") || !strings.Contains(a.Body.String(), `"bob"`) {
		t.Errorf("bob: %d %s", a.Code, a.Body)
	}
	if a := req(admin, http.MethodPost); a.Code != http.StatusMethodNotAllowed {
		t.Errorf("a change: %d", a.Code)
	}
	a := req(admin, http.MethodGet)
	if policy := a.Header().Get("Content-Security-Policy"); a.Code != http.StatusOK || !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
		t.Errorf("%d, policy %q", a.Code, policy)
	}
}

func TestMissingPagesAndObjects(t *testing.T) {
	w := busyWorld(t)
	for path, says := range map[string]string{
		"object?of=pods/default/gone":          "pods/default/gone not found",
		"object?of=pods/gone":                  "invalid object reference",
		"object":                               "invalid object reference",
		"object?of=" + strings.Repeat("x/", 9): "invalid object reference",
		"wombats":                              "neither a dashboard page nor a resource type",
		"actors?at=nowhere":                    "actor nowhere does not exist",
	} {
		if a := w.get(path); a.Code != http.StatusNotFound || !strings.Contains(a.Body.String(), says) {
			t.Errorf("%s: unexpected response %d %s", path, a.Code, a.Body)
		}
	}
	shows(t, w.get("pods?q=nobody").Body.String(), "No matching pods.")
	shows(t, w.get("pods?from=-7").Body.String(), "web-")
	shows(t, w.get("pods?from=99999999999999999999").Body.String(), "web-")
}

// User-supplied text must be escaped everywhere, and must not reorder the text around it.
func TestUserTextIsEscaped(t *testing.T) {
	const evil = "<script>x()</script>'\"><img src=x onerror=x()>\x1b[2J\u202etxt\x00{{.}}javascript:x()"
	w := newWorld(t)
	w.put(w.node("n1", corev1.ConditionTrue))
	p := waits(w.pod("default", "a", "n1", nil), evil, evil, w.ago(time.Hour))
	p.Name = evil // the API rejects this name, but the dashboard must not rely on that
	p.Labels = map[string]string{evil: evil}
	p.Annotations = map[string]string{"x": evil}
	p.Spec.Containers[0].Image = evil
	w.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "e"}, Reason: evil, Message: evil,
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", UID: "u"},
	})
	p.Name = strings.ReplaceAll(p.Name, "\x00", "")
	p.UID = "u"
	w.put(p)
	w.actors["n1"] = []*messages.Actor{{Path: "a/" + p.Name, Why: evil, State: evil, LastFailure: evil, LastStack: evil}}
	shows(t, w.get("pods").Body.String(), "&lt;script&gt;x()&lt;/script&gt;")
	for _, path := range []string{
		"", "pods", "pods?q=" + escaped(evil), "pods?sort=" + escaped(evil), "find?q=" + escaped("script"), "find?q=" + escaped(evil), "object?of=" + escaped(api.KeyOf(p).String()),
		"app?of=" + escaped(api.KeyOf(p).String()), "actors", "actors?at=" + escaped("a/"+p.Name), "actors?q=x&node=" + escaped(evil), "events", "object?of=" + escaped(evil), escaped(evil),
	} {
		page := w.get(path).Body.String()
		for _, bad := range []string{"<script>x", "<img", "\x1b", "\u202e", "\x00", `href="javascript`} {
			if strings.Contains(page, bad) {
				t.Errorf("%s: has %q:\n%s", path, bad, page)
			}
		}
		if !strings.Contains(page, "</html>") {
			t.Errorf("%s: not whole: %s", path, page)
		}
	}
}

// The Secret's password is hunter2 (7 bytes, "aHVudGVyMg" in base64), and its last-applied annotation repeats it.
func TestSecretsAreNotShown(t *testing.T) {
	w := busyWorld(t)
	page := w.get("object?of=secrets/shop/key").Body.String()
	if strings.Contains(page, "hunter2") || strings.Contains(page, "aHVudGVyMg") {
		t.Error(page)
	}
	shows(t, page, "password", "7 B, not shown")
}

func TestAnObjectsPageShowsItsReasons(t *testing.T) {
	w := busyWorld(t)
	shows(t, w.get("object?of=pods/shop/report-27").Body.String(), "Cause", "pod report-27", "is not scheduled", "the scheduler", "2 nodes lack memory", "next try in", "object?of=nodes%2Fn3", "is unreachable")
	if page := w.get("object?of=nodes/n1").Body.String(); strings.Contains(page, "reasons") {
		t.Errorf("a healthy node has reasons: %s", page)
	}
}

// In busyWorld's history, ann created cart, bob scaled it from 12 to 8 nine hours ago, ann deleted the pod gone and
// changed cart's image, and a controller updated cart's status. Pages show the newest first. The list of changes
// includes those of controllers only with all=yes.
func TestHistory(t *testing.T) {
	w := busyWorld(t)
	page := w.get("object?of=deployments.apps/default/cart").Body.String()
	shows(t, page, "Pods that it owns", "ImagePullBackOff", "ReplicaSets that it owns", "cart-5d9f8c7b6", "History", "ann (kubectl/v1.36)", "cart:1&#34; → &#34;registry.example/cart:2", "9h ago", "bob (troupe/1.0)", "spec.replicas 12 → 8", "created", "The history begins")
	if strings.Contains(page, "status.availableReplicas") || strings.Contains(page, "metadata.generation") {
		t.Error("reports of status are shown")
	}
	shows(t, w.get("object?of=pods/shop/gone").Body.String(), "Deleted", "ann", "deleted")
	shows(t, w.get("changes").Body.String(), "cart", "ann", "gone", "deleted", "bob", "12 → 8")
	w.changed(31*time.Hour, api.Key{Resource: "pods", Namespace: "shop", Name: "made"}, messages.PastVerb_PAST_VERB_CREATED, &messages.Author{Actor: "control/x"})
	w.changed(32*time.Hour, api.Key{Resource: "pods", Namespace: "shop", Name: "job"}, messages.PastVerb_PAST_VERB_CREATED, &messages.Author{User: "system:serviceaccount:kube-system:job-controller"})
	if page := w.get("changes").Body.String(); strings.Contains(page, "control/x") || strings.Contains(page, "job-controller") {
		t.Errorf("controllers' changes are shown: %s", page)
	}
	shows(t, w.get("object?of=pods/shop/made").Body.String(), "control/x", "created")
	page = w.get("changes?q=replicas+bob").Body.String()
	if shows(t, page, "12 → 8"); strings.Contains(page, "kubectl") {
		t.Errorf("not filtered: %s", page)
	}
	shows(t, w.get("changes?all=yes").Body.String(), "control/controllers/deployments/default.cart on n1", "status.availableReplicas 3 → 2")
}

// busyWorld has one trace of 420 ms, for an update of cart. It includes an image pull on n2 from 40 to 400 ms. The
// numbers of w.span are the span's ID, its parent's ID, and its start, wait and end in milliseconds.
func TestTrace(t *testing.T) {
	w := busyWorld(t)
	shows(t, w.get("trace?of=deployments.apps/default/cart").Body.String(), "420ms from the first step", "api", "update", "control/registry", "commit",
		"node/pods/default.cart-1", "start", "n2", "node/images", "pull", "360ms")
	shows(t, w.get("trace?of=pods/shop/payments-0").Body.String(), "No trace available")
	w.span("n1", "x", "y", 7, 7, 0, 0, 1) // its own parent
	w.span("n1", "x", "z", 8, 9, 0, 0, 1)
	w.span("n1", "x", "z", 9, 8, 0, 0, 1) // a cycle
	shows(t, w.get("trace?of=deployments.apps/default/cart").Body.String(), "</html>")
}

// All words of a filter must match. "bad" selects the failing pods: 6 of cart and both of shop. The pods of web use 40
// to 139 MiB, in steps of 9. Cart's pod 02eee is its first failing one, and 00000 is ready. Each of the two ready nodes
// reports 7 connections in 10 seconds, which makes 1.4/s.
func TestFilters(t *testing.T) {
	w := busyWorld(t)
	for q, n := range map[string]int{"": 22, "cart": 8, "CART imagepull": 6, "ns:shop": 2, "on:n2": 7, "app=web on:n2": 6, "bad": 8, "app=web cart": 0} {
		if got := strings.Count(w.get("pods?q="+escaped(q)).Body.String(), `<th role="rowheader"`); got != n {
			t.Errorf("%q: %d pods, want %d", q, got, n)
		}
	}
	shows(t, w.get("pods?sort=-memory").Body.String(), "139 MiB", "130 MiB", "121 MiB")
	shows(t, w.get("pods?sort=state").Body.String(), "cart-5d9f8c7b6-02eee", "cart-5d9f8c7b6-00000")
	shows(t, w.get("deployments.apps").Body.String(), "cart", "2 of 8", "web", "12 of 12")
	shows(t, w.get("services").Body.String(), "web", "1 of 1 ready", "1.4/s", "10.96.3.4", "80/TCP", "payments", "Stuck", "has no endpoints")
	shows(t, w.get("object?of=services/default/web").Body.String(), "10.96.3.4", "Connections", "1.4/s", "Endpoints", "web-5d9f8c7b6-00000", "Ready", "10.244.1.7")
}

// A family is a supervisor with one actor for each object. That of the pods has 40, which are folded. The
// scheduler has spent 9 s on 1200 messages (7.5 ms each), and 840 ms on the slowest. n3 reports no actors.
func TestALargeFamilyIsCollapsed(t *testing.T) {
	w := busyWorld(t)
	page := w.get("actors").Body.String()
	if strings.Contains(page, "default.web-7") {
		t.Error("all 40 are shown at once")
	}
	shows(t, page, "40 Running", "shop.payments", "Failed", "Slowest on all nodes", "control/controllers/scheduler", "840ms", "reconcile.look", "7.5ms")
	shows(t, w.get("actors?node=n1&at=control/controllers/pods").Body.String(), "default.web-7")
	shows(t, w.get("actors?q=web-3").Body.String(), "control/controllers/pods/default.web-3")
	shows(t, w.get("actors?at=control/controllers/services/shop.payments").Body.String(), "index out of range", "reconcile.look", "goroutine 1")
	shows(t, w.get("actors?node=n3").Body.String(), "0 actors")
}

// n1 and n2 have 20 of 80 GiB free, and n3 is unreachable.
func TestNodesShowTheirDiskUsage(t *testing.T) {
	w := busyWorld(t)
	for _, path := range []string{"", "nodes"} {
		shows(t, text(w.get(path).Body.String()), "Memory Disk Pods", "60 GiB of 80 GiB")
	}
	shows(t, text(w.get("object?of=nodes/n2").Body.String()), "Disk 60 GiB of 80 GiB 20 GiB free")
	shows(t, text(w.get("object?of=nodes/n3").Body.String()), "Disk unknown")
}
