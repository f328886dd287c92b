package reasons_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/messages"
)

// These tests check when "troupe why" takes a failed connection for the cause of a failure, and when only for a hint
// (severity Info). newWatched (problems_test.go) is a fake cluster whose first object is the node n1. w.pod adds a
// ready pod, w.killedPod one that has just exited, and w.service a Service at 10.96.0.9:80 with a pod of the same name
// and a target port. Pods listen on 8080 and all log w.log; w.says has the controllers' reports. newSite adds an
// Ingress, a Service and a pod (s.app), all named web. The last argument of expectAdvice tells whether the explanation
// has the text.

// dial records that p tried three times to connect, last at the given time. address is empty if the lookup failed.
func (w *watched) dial(p *corev1.Pod, host, address string, result messages.ConnectionResult, at time.Time) {
	if w.activity[p.Name] == nil {
		w.activity[p.Name] = &messages.PodActivity{}
	}
	a := w.activity[p.Name]
	a.Connections = append(a.Connections, &messages.PodConnection{Host: host, Address: address, Result: result, Count: 3, LastSeen: timestamppb.New(at)})
}

// failRequests reports that all requests to p have failed. The last one ran between the two given times.
func (w *watched) failRequests(p *corev1.Pod, code why.Code, from, to time.Time) {
	r := why.Stuck(code, "fails")
	why.Details(r).Requests = &messages.FailedRequests{Failed: 9, Total: 9, LastStarted: timestamppb.New(from), LastEnded: timestamppb.New(to)}
	w.observe(p, r)
}

func TestWhatBlocksTheConnectionOfAWorkingAppIsAHint(t *testing.T) {
	for _, c := range []struct {
		host, address string
		result        messages.ConnectionResult
		want          string
	}{
		{"api", "10.96.0.9:81", graph.Refused, "has no port 81"},
		{"", "10.96.0.9:80", graph.NoResponse, "no egress rule allows TCP port 8080"},
		{"a.test", "192.0.2.1:443", graph.NoResponse, "no egress rule allows that address"},
		{"", "[::1]:80", graph.Refused, "with the host name api"},
		{"", "10.244.0.99:80", graph.NoResponse, "no pod has that IP"},
		{"apy", "", graph.NameNotFound, "which has api"},
		{"api.staging", "", graph.NameNotFound, "use api for the one in the pod's own namespace"},
		{"bd.data", "", graph.LookupFailed, "no such Service in the namespace data"},
		{"a.test", "", graph.NameNotFound, "spelling"},
		{"a.test", "", graph.LookupFailed, "upstream DNS"},
	} {
		w := newWatched()
		w.objects[0].(*corev1.Node).Spec.PodCIDRs = []string{"10.244.0.0/24"}
		w.service("api", 8080)
		w.objects = append(w.objects, &corev1.Service{ObjectMeta: meta("data", "db")},
			&networkingv1.NetworkPolicy{ObjectMeta: meta("team", "deny"), Spec: networkingv1.NetworkPolicySpec{PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeEgress}}})
		p := w.pod("app")
		w.dial(p, c.host, c.address, c.result, time.Now())
		w.expectAdvice(t, p, c.want, true)
		if r, _ := w.serve(t).GetReason(t.Context(), &messages.GetReason{Resource: "pods", Namespace: "team", Name: "app"}); r.GetSeverity() != messages.Severity_SEVERITY_INFO {
			t.Errorf("got %v, want a hint", r)
		}
	}
}

// The Service api works now, and the connection to localhost has succeeded over IPv4.
func TestAFailureThatIsOverIsNoHint(t *testing.T) {
	w, now := newWatched(), time.Now()
	w.service("api", 8080)
	p := w.pod("app")
	w.dial(p, "api", "10.96.0.9:80", graph.Refused, now)
	w.dial(p, "", "[::1]:81", graph.Refused, now)
	w.dial(p, "", "127.0.0.1:81", graph.Established, now)
	w.expectAdvice(t, p, "connect", false)
}

// An attempt during the failed request is enough, unless the log has another error. An exit needs a recent attempt and
// a last log line about it. In log, "|" separates lines that are 10 ms apart, and "&" simultaneous ones. Problems are
// sent out as notifications, so they must not name the destination.
func TestAConnectionIsACauseOnlyWithEvidence(t *testing.T) {
	for name, c := range map[string]struct {
		exits   bool
		offset  time.Duration // of the attempt from the failure
		log     string
		isCause bool
	}{
		"during the request":                 {isCause: true},
		"with only an access log":            {log: `"GET / HTTP/1.1" 500 1`, isCause: true},
		"before the request":                 {offset: -2 * time.Second},
		"after the request":                  {offset: 2 * time.Second},
		"beside another error":               {log: "ERROR no such table"},
		"by a pool that the request reports": {offset: 9 * time.Second, log: "ERROR other.test is down", isCause: true},
		"before a silent exit":               {exits: true},
		"long before an exit":                {exits: true, offset: -100 * time.Second, log: "connection refused"},
		"in the last words":                  {exits: true, log: "starting|connection refused", isCause: true},
		"together with other last words":     {exits: true, log: "KEY must be set&failed to connect to other.test"},
		"before other last words":            {exits: true, log: "failed to connect to other.test|KEY must be set"},
	} {
		w, at := newWatched(), time.Now().Add(-3*time.Minute)
		var p *corev1.Pod
		if c.exits {
			p = w.killedPod("app")
			at = p.Status.ContainerStatuses[0].State.Terminated.FinishedAt.Time
		} else {
			p = w.pod("app")
			w.failRequests(p, catalog.BackendErrors, at, at)
		}
		for i, line := range strings.Split(c.log, "|") {
			stamp := at.Add(time.Duration(i) * 10 * time.Millisecond).Format(time.RFC3339Nano)
			for simultaneous := range strings.SplitSeq(line, "&") {
				w.log += stamp + " " + simultaneous + "\n"
			}
		}
		w.dial(p, "other.test", "192.0.2.1:4317", graph.Refused, at.Add(c.offset))
		w.expectAdvice(t, p, "cannot connect to other.test:4317", true) // at least as a note
		found := checkProblems(t, w.serve(t)).Problems
		if len(found) != 1 || (found[0].Code == catalog.DependencyUnreachable) != c.isCause || strings.Contains(found[0].Text, "other.test") {
			t.Errorf("an attempt %s: got %+v, want it as the cause: %t, and without its name", name, found, c.isCause)
		}
	}
}

func TestAPodCanHaveAnAddressOfAnotherNodesCIDR(t *testing.T) {
	w := newWatched()
	w.objects[0].(*corev1.Node).Spec.PodCIDRs = []string{"10.244.0.0/24"}
	p, server := w.pod("app"), w.pod("db")
	server.Namespace, server.Spec.NodeName, server.Status.PodIPs = "data", "n2", []corev1.PodIP{{IP: "10.244.0.99"}}
	w.dial(p, "", "10.244.0.99:80", graph.Refused, time.Now())
	w.expectAdvice(t, p, "nothing listens on that port there", true)
}

func TestOnlyALineAboutAnUnresolvedNameMakesItACause(t *testing.T) {
	for line, isCause := range map[string]bool{"fatal: invalid IP in ALLOW_LIST": false, "fatal: bad address 'collector'": true} {
		w, now := newWatched(), time.Now()
		w.dial(w.killedPod("app"), "collector", "", graph.NameNotFound, now)
		w.log = now.Format(time.RFC3339Nano) + " " + line + "\n"
		if found := checkProblems(t, w.serve(t)).Problems; len(found) != 1 || (found[0].Code == catalog.NameNotResolved) != isCause {
			t.Errorf("%s: got %+v, want the name as the cause: %t", line, found, isCause)
		}
	}
}

// The variable of the pod api names the broken Service db, but no connection to it is recorded. That rules db out only
// if the record is complete.
func TestOnlyACompleteRecordShowsThatAServiceIsUnused(t *testing.T) {
	for _, incomplete := range []bool{false, true} {
		w, now := newWatched(), time.Now()
		w.service("api", 8080)
		p := w.pod("app")
		w.failRequests(p, catalog.BackendErrors, now, now)
		w.dial(p, "api", "10.96.0.9:80", graph.Established, now)
		server := w.objects[slices.IndexFunc(w.objects, func(o api.Object) bool { return o.GetName() == "api" })].(*corev1.Pod)
		server.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "DB", Value: "db:5432"}}
		w.objects = append(w.objects, &corev1.Service{ObjectMeta: meta("team", "db")})
		w.activity["api"] = &messages.PodActivity{Incomplete: incomplete}
		w.log = now.Format(time.RFC3339Nano) + " ERROR db is down\n"
		w.expectAdvice(t, p, "names db", incomplete)
	}
}

func TestReplicasAndTheirDatabaseAreOneProblem(t *testing.T) {
	w := newWatched()
	db := w.workload("db", why.Stuck("Test", "crashes"))
	svc := &corev1.Service{ObjectMeta: meta("team", "db"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.5", Ports: []corev1.ServicePort{{Port: 5432}}}}
	w.says[api.KeyOf(svc)] = why.For(why.Stuck(catalog.NoReadyEndpoints, "is down"), why.Object(db))
	web := &appsv1.ReplicaSet{ObjectMeta: meta("team", "web"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(2))}}
	front := &corev1.Service{ObjectMeta: meta("team", "web")}
	w.objects = append(w.objects, svc, web, front)
	for _, o := range []api.Object{web, front} {
		w.says[api.KeyOf(o)] = why.Stuck("Test", "is down")
	}
	for _, name := range []string{"web-1", "web-2"} {
		p := w.killedPod(name)
		setController(p, web, "ReplicaSet")
		w.says[api.KeyOf(p)] = why.Waiting("Test", "is not ready")
		w.dial(p, "db", "10.96.0.5:5432", graph.Refused, time.Now())
		for _, o := range []api.Object{web, front} {
			why.For(w.says[api.KeyOf(o)], why.Object(api.KeyOf(p)))
		}
	}
	if found := checkProblems(t, w.serve(t), api.KeyOf(front)).Problems; len(found) != 1 || found[0].Object != db {
		t.Errorf("got %+v, want only the database", found)
	}
}

// A failed lookup is quick, so it explains no timeout. A full accept queue does, and the server's takes precedence.
func TestTimeoutsLeadToTheAcceptQueue(t *testing.T) {
	w, now := newWatched(), time.Now()
	w.service("api", 8080)
	p := w.pod("app")
	w.failRequests(p, catalog.BackendTimeout, now.Add(-time.Minute), now)
	w.dial(p, "collector", "", graph.NameNotFound, now)
	w.dial(p, "api", "10.96.0.9:80", graph.Established, now)
	w.activity["app"].Listeners = []*messages.PodListener{{Address: "[::]:8080", Queued: 9}}
	w.expectAdvice(t, p, "pod app has not accepted 9", true)
	w.activity["api"] = &messages.PodActivity{Listeners: w.activity["app"].Listeners}
	w.expectAdvice(t, p, "pod api has not accepted 9", true)
}

// app connects to api, and api to db. The refusal by db counts only if it coincides with app's failed request.
func TestFailedRequestsAreFollowedThroughAReadyServer(t *testing.T) {
	for offset, want := range map[time.Duration]bool{0: true, 5 * time.Second: false} {
		w, at := newWatched(), time.Now().Add(-time.Minute)
		w.service("api", 8080)
		w.objects = append(w.objects, &corev1.Service{ObjectMeta: meta("team", "db"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.5"}})
		p := w.pod("app")
		w.failRequests(p, catalog.BackendErrors, at, at)
		w.dial(p, "api", "10.96.0.9:80", graph.Established, at)
		w.dial(&corev1.Pod{ObjectMeta: meta("team", "api")}, "db", "10.96.0.5:5432", graph.Refused, at.Add(offset))
		w.expectAdvice(t, p, "pod api cannot connect to db:5432", want)
		app, err := w.serve(t).App(t.Context(), api.KeyOf(p))
		if err != nil || slices.ContainsFunc(app.Edges, func(e graph.Edge) bool { return e.To.Name == "db" && e.Failing }) != want {
			t.Errorf("got %v, %v; want a failing edge to db: %t", app, err, want)
		}
	}
}

// The activity lists writes outside the PVC. Below the PVC's mount, they are in a VOLUME of the image and get lost.
// Elsewhere, they matter only if the PVC stays empty.
func TestDataOutsideAVolume(t *testing.T) {
	w := newWatched()
	p := w.pod("app")
	w.activity["app"] = &messages.PodActivity{Directories: []*messages.WrittenDirectory{{Container: "c", Path: "/db/data", Files: 2}}}
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "v"}}}}
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/db"}}
	w.expectAdvice(t, p, "loses /db/data", true)
	p.Spec.Containers[0].VolumeMounts[0].MountPath = "/data"
	w.expectAdvice(t, p, "/db/data", false)
	w.observe(p, why.Waiting(catalog.VolumeEmpty, "is empty"))
	w.expectAdvice(t, p, "outside any volume to /db/data (2 files", true)
}

// dialerActivity is that of the pod "dialer" in [serve].
var dialerActivity = &messages.PodActivity{Connections: []*messages.PodConnection{
	{Host: "db", Result: graph.NameNotFound, LastSeen: timestamppb.New(time.Now().Add(time.Hour))}, // so that no text has an age
	{Address: "10.96.0.5:81", Result: graph.Refused, LastSeen: timestamppb.New(time.Now().Add(time.Hour))},
}}

// The user of serve (inquiry_test.go) can read the given resources, and only in the namespace team.
func TestConnectionsRevealNothingThatAUserCannotRead(t *testing.T) {
	p := newWatched().pod("dialer")
	foreign := &corev1.Service{ObjectMeta: meta("other", "db"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.5"}}
	explain := func(permissions string, objects ...api.Object) string {
		return fmt.Sprint(serve(t, strings.Fields(permissions), nil, objects...).GetReason(t.Context(), &messages.GetReason{Resource: "pods", Namespace: "team", Name: p.Name}))
	}
	alone, beside := explain("pods services pods/log", p), explain("pods services pods/log", p, foreign)
	if alone != beside || !strings.Contains(alone, "10.96.0.5:81") || !strings.Contains(alone, "another namespace") {
		t.Errorf("want the same hint with and without another namespace's Service:\n%s\n%s", alone, beside)
	}
	if got := explain("pods services", p); strings.Contains(got, "cannot") {
		t.Errorf("a user who cannot read logs sees connections: %s", got)
	}
}

// failTwoRoutes fails a request of another Ingress, and a second later, at last, one of the site's own.
func (s site) failTwoRoutes(last time.Time) {
	other := s.ingress.DeepCopy()
	other.ObjectMeta = meta("team", "other")
	s.objects = append(s.objects, other)
	var all []*messages.Observation
	for route, at := range map[*networkingv1.Ingress]time.Time{other: last.Add(-time.Second), s.ingress: last} {
		r := why.Relate(why.Of("path "+route.Name+".test/", why.Stuck(catalog.BackendErrors, "fails")), api.KeyOf(s.svc))
		r.Details.Requests = &messages.FailedRequests{Endpoint: s.app.Status.PodIP + ":8080", Failed: 3, Total: 3, LastStarted: timestamppb.New(at), LastEnded: timestamppb.New(at)}
		all = append(all, why.Observation(api.KeyOf(route), "", r))
	}
	s.observer = func(context.Context) ([]*messages.Observation, error) { return all, nil }
}

func TestARouteNamesItsOwnRequests(t *testing.T) {
	s := newSite()
	s.failTwoRoutes(time.Now())
	s.expectAdvice(t, s.ingress, "path web.test/", true)
}

func TestAMissingRecordOfConnectionsIsNoted(t *testing.T) {
	s := newSite()
	s.failRequests()
	s.expectAdvice(t, s.app, "unknown connections", true)
	s.activity["web"] = &messages.PodActivity{}
	s.expectAdvice(t, s.app, "unknown connections", false)
}

// web calls api, whose connection to the crashing db is refused. expectEverywhere (outcome_test.go) checks that the
// explanation, the list and the only problem agree on the severity and on the root cause's code.
func TestThreeTiersLeadToTheDatabase(t *testing.T) {
	const twoErrors = "nc: can't connect to remote host (10.96.0.5): Connection refused|ERROR backend failed"
	for name, c := range map[string]struct {
		offset  time.Duration // of the last attempt from the last reported request
		log     string
		isCause bool
	}{
		"silent":          {isCause: true},
		"general error":   {log: twoErrors, isCause: true},
		"busy":            {offset: time.Second, log: twoErrors, isCause: true},
		"unrelated error": {log: "ERROR cart is undefined"},
	} {
		t.Run(name, func(t *testing.T) {
			s, at := newSite(), time.Now().Add(-time.Second)
			s.svc.Spec.ClusterIP = "10.96.0.8"
			s.failTwoRoutes(at)
			s.service("api", 8080)
			db := s.pod("db")
			db.Namespace, db.Labels = "data", map[string]string{"tier": "db"}
			svc := &corev1.Service{ObjectMeta: meta("data", "db"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.5", Selector: db.Labels, Ports: []corev1.ServicePort{{Port: 5432}}}}
			s.objects = append(s.objects, svc)
			s.says[api.KeyOf(db)] = why.Stuck("Test", "crashes")
			s.says[api.KeyOf(svc)] = why.For(why.Stuck(catalog.NoReadyEndpoints, "is down"), why.Object(api.KeyOf(db)))
			s.dial(s.app, "api", "10.96.0.9:80", graph.Established, at)
			s.dial(&corev1.Pod{ObjectMeta: meta("team", "api")}, "db.data", "10.96.0.5:5432", graph.Refused, at.Add(c.offset))
			for line := range strings.SplitSeq(c.log, "|") {
				s.log += at.Format(time.RFC3339Nano) + " " + line + "\n"
			}
			s.expectAdvice(t, s.ingress, "pod db in the namespace data crashes", c.isCause)
			if !c.isCause {
				return
			}
			s.expectEverywhere(t, s.ingress, messages.Severity_SEVERITY_ERROR, "Test")
			app, err := s.serve(t).App(t.Context(), api.KeyOf(s.ingress))
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range app.Edges {
				if e.To.Name == "api" && e.From != api.KeyOf(s.svc) && !e.Failing {
					t.Errorf("the failing path lacks %v", e)
				}
			}
		})
	}
}
