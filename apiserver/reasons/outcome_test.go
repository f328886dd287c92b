package reasons_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// The severity in "troupe why" follows the outcome for an app's users: a warning or error is a problem, and Info is
// only a hint. newWatched (problems_test.go) is a fake cluster with the node n1, whose pods listen only on 8080. says
// has the controllers' reports, and observe sets a measurement by the node. service adds a pod, a Service with port 80
// and its EndpointSlice, killedPod adds a pod that has just exited with 137, and dial records a connection attempt.

// site is an Ingress, a Service and a ReplicaSet, all named web, with one ready pod.
type site struct {
	*watched
	ingress *networkingv1.Ingress
	svc     *corev1.Service
	slice   *discoveryv1.EndpointSlice
	set     *appsv1.ReplicaSet
	app     *corev1.Pod
}

func newSite() site {
	w := newWatched()
	w.service("web", 8080)
	s := site{watched: w, app: w.objects[1].(*corev1.Pod), svc: w.objects[2].(*corev1.Service), slice: w.objects[3].(*discoveryv1.EndpointSlice)}
	s.svc.Spec.Selector = s.app.Labels
	s.slice.OwnerReferences = []metav1.OwnerReference{{UID: s.svc.UID}}
	s.set = &appsv1.ReplicaSet{ObjectMeta: meta("team", "web"), Status: appsv1.ReplicaSetStatus{Replicas: 1, AvailableReplicas: 1}}
	s.set.Spec.Replicas, s.set.Spec.Template.Labels = new(int32(1)), s.app.Labels
	setController(s.app, s.set, "ReplicaSet")
	s.ingress = &networkingv1.Ingress{ObjectMeta: meta("team", "web")}
	s.ingress.Spec.DefaultBackend = &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}}}
	s.ingress.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: "192.0.2.1"}}
	w.objects = append(w.objects, s.set, s.ingress)
	return s
}

// failRequests makes the ingress proxy report that the pod has answered all requests with 500.
func (s site) failRequests() (at time.Time) {
	at = time.Now()
	r := why.Relate(why.Of("path /", why.Stuck(catalog.BackendErrors, "fails")), api.KeyOf(s.svc))
	r.Details.Requests = &messages.FailedRequests{Endpoint: s.app.Status.PodIP + ":8080", Status: 500, Failed: 9, Total: 9}
	r.Details.Requests.LastStarted, r.Details.Requests.LastEnded = why.Time(at), why.Time(at)
	s.observer = func(context.Context) ([]*messages.Observation, error) {
		return []*messages.Observation{why.Observation(api.KeyOf(s.ingress), "", r)}, nil
	}
	return at
}

// expectEverywhere checks that the explanation of o, the list and the only problem have one severity and root cause.
func (w *watched) expectEverywhere(t *testing.T, o api.Object, severity messages.Severity, code string) *messages.Reason {
	t.Helper()
	s, key := w.serve(t), api.KeyOf(o)
	r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
	if err != nil || r.Severity != severity || rootcause.Of(r).Code != code {
		t.Fatalf("got %v, %v; want %s %s", r, err, severity, code)
	}
	list, err := s.ListReasons(t.Context(), &messages.ListReasons{})
	rows := slices.DeleteFunc(slices.Clone(list.GetReasons()), func(row *messages.Reason) bool { return !rule.IsProblem(row) })
	if err != nil || len(rows) > 1 || (len(rows) == 1) != rule.IsProblem(r) {
		t.Errorf("the list is %v, %v", list, err)
	}
	found := checkProblems(t, s).Problems
	agrees := len(found) == 0
	if rule.IsProblem(r) {
		agrees = len(found) == 1 && found[0].Severity == severity && found[0].Code == code
	}
	if !agrees {
		t.Errorf("the problems are %+v", found)
	}
	return r
}

func TestAWorkloadThatServesOnlyErrors(t *testing.T) {
	s := newSite()
	s.failRequests()
	for _, o := range []api.Object{s.ingress, s.svc, s.set, s.app} {
		r := s.expectEverywhere(t, o, rule.Error, catalog.BackendErrors)
		if strings.Count(flatten(r), "path /") != 1 || rootcause.Of(r).Details != nil {
			t.Errorf("want the failure once, without details: %v", r)
		}
	}
	app, err := s.serve(t).App(t.Context(), api.KeyOf(s.set))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []graph.Edge{
		{From: api.KeyOf(s.ingress), To: api.KeyOf(s.svc), Type: graph.RoutesTo, Failing: true},
		{From: api.KeyOf(s.set), To: api.KeyOf(s.app), Type: graph.Owns, Failing: true},
		{From: api.KeyOf(s.app), To: view.NodeKey("n1"), Type: graph.RunsOn},
	} {
		if !slices.Contains(app.Edges, want) {
			t.Errorf("%+v is not in %+v", want, app.Edges)
		}
	}
}

func TestTheGraphHasOnlyWhatItsUserCanRead(t *testing.T) {
	s := newSite()
	app, err := serve(t, []string{"pods", "services"}, nil, s.objects...).App(t.Context(), api.KeyOf(s.app))
	if err != nil || len(app.Nodes) != 2 || len(app.Edges) != 1 || app.Omitted != 0 {
		t.Errorf("got %+v, %v; want only the pod and its Service", app, err)
	}
}

// A suspicion is a sign of trouble that a working app can have too, such as denied API requests.
func TestASuspicionCountsOnlyBesideAFailure(t *testing.T) {
	s := newSite()
	s.observe(s.app, why.Warn(why.Stuck(catalog.APIRequestsForbidden, "is denied")))
	s.expectEverywhere(t, s.set, rule.Info, catalog.APIRequestsForbidden)
	s.says[api.KeyOf(s.app)] = why.Stuck("Test", "fails")
	if r := s.expectEverywhere(t, s.app, rule.Error, "Test"); r.Causes[0].Severity != rule.Warning {
		t.Errorf("got %v, want a warning as the cause", r)
	}
}

// A workload without pods is harmless until it fails to create them. In a terminating namespace, failures are expected.
func TestARouteWithoutABackend(t *testing.T) {
	s := newSite()
	s.objects = []api.Object{s.ingress, s.svc, s.set}
	s.says[api.KeyOf(s.svc)] = why.Waiting(catalog.WorkloadHasNoPods, "has no endpoints")
	s.expectEverywhere(t, s.ingress, rule.Info, catalog.WorkloadHasNoPods)

	s.says[api.KeyOf(s.set)] = why.Stuck(catalog.ReplicaFailure, "exceeds its quota")
	s.expectEverywhere(t, s.ingress, rule.Error, catalog.ReplicaFailure)

	clear(s.says)
	s.svc.Spec.Selector = nil
	if r := s.expectEverywhere(t, s.ingress, rule.Error, catalog.NoReadyEndpoints); rootcause.Of(r).Name != "backend web:80" {
		t.Errorf("the edge is not named: %v", r)
	}

	s.objects = append(s.objects, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "team", DeletionTimestamp: new(minutesAgo(0))}})
	s.expectEverywhere(t, s.ingress, rule.Info, catalog.NoReadyEndpoints)
}

func TestAServiceWithoutPodsIsAProblemIfItIsNeeded(t *testing.T) {
	for name, need := range map[string]func(site, *corev1.Service){
		"by a route":                       func(s site, _ *corev1.Service) { s.ingress.Spec.DefaultBackend.Service.Name = "old" },
		"from outside":                     func(_ site, svc *corev1.Service) { svc.Spec.Type = corev1.ServiceTypeNodePort },
		"for a namesake without a Service": func(s site, _ *corev1.Service) { s.pod("old").Spec.RestartPolicy = corev1.RestartPolicyAlways },
		"by a client of a pod with another Service": func(s site, svc *corev1.Service) {
			svc.Spec.Ports = []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(8080)}}
			s.app.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 8080}}
			s.dial(s.pod("worker"), "old", "10.96.0.7:80", graph.Refused, time.Now())
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, svc := newSite(), &corev1.Service{ObjectMeta: meta("team", "old"), Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "gone"}}}
			s.objects = append(s.objects, svc)
			s.says[api.KeyOf(svc)] = why.Stuck(catalog.NoPods, "has no endpoints")
			s.expectEverywhere(t, svc, rule.Info, catalog.NoPods)
			need(s, svc)
			s.expectEverywhere(t, svc, rule.Error, catalog.NoPods)
		})
	}
}

// Nothing listens on port 90, which matters only once the Ingress uses it. A crashing container is the better
// explanation.
func TestAClosedPort(t *testing.T) {
	s := newSite()
	s.svc.Spec.Ports = append(s.svc.Spec.Ports, corev1.ServicePort{Name: "metrics", Port: 90, Protocol: corev1.ProtocolTCP})
	s.slice.Ports = append(s.slice.Ports, discoveryv1.EndpointPort{Name: new("metrics"), Port: new(int32(90))})
	s.expectEverywhere(t, s.svc, rule.Info, catalog.NotListening)

	s.ingress.Spec.DefaultBackend.Service.Port.Number = 90
	s.expectEverywhere(t, s.ingress, rule.Error, catalog.NotListening)

	c := &s.app.Status.ContainerStatuses[0]
	c.RestartCount, c.State.Running.StartedAt = 4, minutesAgo(0)
	c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 137, StartedAt: minutesAgo(1), FinishedAt: minutesAgo(0)}
	s.expectEverywhere(t, s.ingress, rule.Error, catalog.ContainerRestarted)
}

func TestAnUndeclaredPortNameIsAProblemIfItIsNeeded(t *testing.T) {
	s := newSite()
	s.svc.Spec.Ports = append(s.svc.Spec.Ports, corev1.ServicePort{Name: "metrics", Port: 90, Protocol: corev1.ProtocolTCP})
	s.says[api.KeyOf(s.svc)] = why.Stuck(catalog.TargetPortMissing, "has a problem")
	s.expectEverywhere(t, s.ingress, rule.Info, catalog.TargetPortMissing)
	s.svc.Spec.Type = corev1.ServiceTypeLoadBalancer // without an address
	s.expectEverywhere(t, s.svc, rule.Error, catalog.TargetPortMissing)
	s.svc.Spec.Type = corev1.ServiceTypeClusterIP
	s.ingress.Spec.DefaultBackend.Service.Port.Number = 90
	s.expectEverywhere(t, s.ingress, rule.Error, catalog.TargetPortMissing)
}

func TestAnotherControllersRouteToAMissingPort(t *testing.T) {
	s := newSite()
	s.ingress.Spec.IngressClassName = new("other")
	s.ingress.Spec.DefaultBackend.Service.Port.Number = 90
	s.expectEverywhere(t, s.ingress, rule.Error, catalog.NoReadyEndpoints)
}

// The ingress proxy on the pod's own node can connect despite the policy. Without the route, the Service has no such
// client.
func TestAPolicyThatAdmitsOnlyTheLocalProxy(t *testing.T) {
	s, deny := newSite(), &networkingv1.NetworkPolicy{ObjectMeta: meta("team", "deny")}
	deny.Spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
	s.objects = append(s.objects, deny)
	s.expectEverywhere(t, s.ingress, rule.Info, catalog.IngressDenied)
	s.ingress.Spec.DefaultBackend = nil
	s.dial(s.pod("client"), "web", "10.96.0.9:80", graph.NoResponse, time.Now())
	s.expectEverywhere(t, s.svc, rule.Error, catalog.IngressDenied)
}

// A Job is assumed to make progress for an hour, or until its deadline if it has one.
func TestARunThatOutlastsItsInterval(t *testing.T) {
	w, job := newWatched(), &batchv1.Job{ObjectMeta: meta("team", "sync-1")}
	cron := &batchv1.CronJob{
		ObjectMeta: meta("team", "sync"), Spec: batchv1.CronJobSpec{Schedule: "* * * * *", ConcurrencyPolicy: batchv1.ForbidConcurrent},
		Status: batchv1.CronJobStatus{LastScheduleTime: new(minutesAgo(5)), Active: []corev1.ObjectReference{{Name: job.Name}}},
	}
	w.objects = append(w.objects, cron, job)
	w.says[api.KeyOf(cron)] = why.For(why.Done("is waiting"), why.Object(api.KeyOf(job)))
	w.says[api.KeyOf(job)] = why.Waiting(catalog.JobRunning, "is running")
	job.CreationTimestamp = minutesAgo(5)
	w.expectEverywhere(t, cron, rule.Info, catalog.RunMissed)
	job.CreationTimestamp = minutesAgo(90)
	w.expectEverywhere(t, cron, rule.Warning, catalog.RunMissed)
	job.Spec.ActiveDeadlineSeconds = new(int64(7200))
	w.expectEverywhere(t, cron, rule.Info, catalog.RunMissed)
}

// Failed attempts are normal for a Job, and become a warning after an hour. age is in minutes.
func TestAJobThatRetries(t *testing.T) {
	w, job := newWatched(), &batchv1.Job{ObjectMeta: meta("team", "import")}
	p := w.killedPod("import-1")
	setController(p, job, "Job")
	p.Status.Phase = corev1.PodFailed
	p.Spec.InitContainers = []corev1.Container{{Name: "sidecar", RestartPolicy: new(corev1.ContainerRestartPolicyAlways)}}
	p.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "sidecar", State: p.Status.ContainerStatuses[0].State}}
	w.objects = append(w.objects, job)
	w.says[api.KeyOf(job)] = why.Waiting(catalog.JobRunning, "is running")
	job.Status.Failed = 5
	for age, want := range map[int]messages.Severity{10: rule.Info, 90: rule.Warning} {
		job.Status.StartTime = new(minutesAgo(age))
		if r := w.expectEverywhere(t, job, want, catalog.ContainerFailed); strings.Contains(flatten(r), "sidecar") {
			t.Errorf("the stopped sidecar is a cause: %v", r)
		}
	}
}

// The list has 50 rows, so 31 of the 81 workloads are only counted in More.
func TestHintsDoNotDisplaceAProblem(t *testing.T) {
	w := newWatched()
	for i := range 80 {
		w.workload(fmt.Sprint("app", i), why.Waiting(catalog.Starting, "is starting"))
	}
	broken := w.workload("zebra", why.Stuck("Test", "fails"))
	list, err := w.serve(t).ListReasons(t.Context(), &messages.ListReasons{})
	if err != nil || len(list.Reasons) != 50 || list.More != 31 || why.KeyOf(list.Reasons[0]) != broken {
		t.Errorf("got %v, %v", list, err)
	}
}

// An IP address as externalName is a hint on a healthy object. Those do not count in More, which makes --exit-code
// fail.
func TestOmittedHintsLeaveAListComplete(t *testing.T) {
	w := newWatched()
	for i := range 60 {
		svc := &corev1.Service{ObjectMeta: meta("team", fmt.Sprint("alias", i)), Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "192.0.2.1"}}
		w.objects = append(w.objects, svc)
	}
	list, err := w.serve(t).ListReasons(t.Context(), &messages.ListReasons{})
	if err != nil || len(list.Reasons) != 50 || list.More != 0 {
		t.Errorf("got %d rows and %d more, %v; want 50 and 0", len(list.GetReasons()), list.GetMore(), err)
	}
}

// An explanation names only reconcile.Named (5) causes, and the broken backend is the sixth.
func TestIdleBackendsDoNotHideABrokenOne(t *testing.T) {
	s, paths := newSite(), &networkingv1.HTTPIngressRuleValue{}
	for i := range reconcile.Named + 1 {
		name := fmt.Sprint("app", i)
		s.service(name, 8080)
		backend := s.ingress.Spec.DefaultBackend.DeepCopy()
		backend.Service.Name = name
		paths.Paths = append(paths.Paths, networkingv1.HTTPIngressPath{Path: "/" + name, PathType: new(networkingv1.PathTypePrefix), Backend: *backend})
		s.says[api.Key{Resource: "services", Namespace: "team", Name: name}] = why.Waiting(catalog.WorkloadHasNoPods, "is scaled down")
	}
	s.says[api.Key{Resource: "services", Namespace: "team", Name: fmt.Sprint("app", reconcile.Named)}] = why.Stuck("Test", "fails")
	s.ingress.Spec.Rules = []networkingv1.IngressRule{{IngressRuleValue: networkingv1.IngressRuleValue{HTTP: paths}}}
	s.expectEverywhere(t, s.ingress, rule.Error, "Test")
}

func TestServicesWithoutEndpointsAreAsSevereAsTheirSharedPod(t *testing.T) {
	s, admin := newSite(), &corev1.Service{ObjectMeta: meta("team", "admin")}
	s.objects = append(s.objects, admin)
	s.says[api.KeyOf(s.ingress)] = why.Waiting("Test", "waits")
	for _, key := range []api.Key{api.KeyOf(s.svc), api.KeyOf(admin)} {
		s.says[key] = why.For(why.Stuck(catalog.NoReadyEndpoints, "has no ready endpoint"), why.Object(api.KeyOf(s.app)))
		why.For(s.says[api.KeyOf(s.ingress)], why.Object(key))
	}
	s.says[api.KeyOf(s.app)] = why.Waiting(catalog.Starting, "is starting")
	s.expectEverywhere(t, s.ingress, rule.Info, catalog.Starting)
	s.says[api.KeyOf(s.app)] = why.Warn(why.Waiting(catalog.ContainerRestarted, "was restarted"))
	s.expectEverywhere(t, s.ingress, rule.Warning, catalog.ContainerRestarted)
}

func TestALeftoverServiceStaysAHint(t *testing.T) {
	for name, change := range map[string]func(site){
		"while a Job runs": func(s site) {
			setController(s.pod("old-cleanup"), &batchv1.Job{ObjectMeta: meta("team", "old")}, "Job")
		},
		"among workers":                       func(s site) { s.objects = []api.Object{s.pod("old-worker")} },
		"with a client of its removed server": func(s site) { s.dial(s.app, "old", "10.96.0.7:80", graph.Refused, time.Now()) },
		"with its Warning event": func(s site) {
			s.objects = append(s.objects, &corev1.Event{
				ObjectMeta: meta("team", "old.1"), Type: corev1.EventTypeWarning, Reason: catalog.NoPods, Message: "compare the selector",
				LastTimestamp: minutesAgo(0), InvolvedObject: corev1.ObjectReference{UID: meta("team", "old").UID},
			})
		},
		"while the app sleeps": func(s site) { s.objects = []api.Object{s.svc, s.set} },
	} {
		t.Run(name, func(t *testing.T) {
			s, svc := newSite(), &corev1.Service{ObjectMeta: meta("team", "old"), Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "gone"}}}
			change(s)
			s.objects = append(s.objects, svc)
			s.says[api.KeyOf(svc)] = why.Stuck(catalog.NoPods, "has no endpoints")
			s.expectEverywhere(t, svc, rule.Info, catalog.NoPods)
		})
	}
}

// firstFailure adds a running Job, whose pod has not ended although its container has failed.
func (w *watched) firstFailure(policy corev1.RestartPolicy) (*batchv1.Job, *corev1.Pod) {
	job, p := &batchv1.Job{ObjectMeta: meta("team", "import")}, w.killedPod("import-1")
	setController(p, job, "Job")
	p.Spec.RestartPolicy, p.Status.Conditions[0].Status = policy, corev1.ConditionFalse
	w.objects = append(w.objects, job)
	w.says[api.KeyOf(job)] = why.Waiting(catalog.JobRunning, "is running")
	return job, p
}

// The running proxy keeps the pod from ending, so the Job never replaces it.
func TestAJobThatCannotRetry(t *testing.T) {
	w := newWatched()
	job, p := w.firstFailure(corev1.RestartPolicyNever)
	p.Status.ContainerStatuses = append(p.Status.ContainerStatuses, corev1.ContainerStatus{Name: "proxy", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}})
	w.expectEverywhere(t, job, rule.Warning, catalog.ContainerFailed)
}

func TestAJobThatRetriesAConnection(t *testing.T) {
	w := newWatched()
	job, p := w.firstFailure(corev1.RestartPolicyOnFailure)
	at := p.Status.ContainerStatuses[0].State.Terminated.FinishedAt.Time
	w.log = at.Format(time.RFC3339Nano) + " db.test: connection refused\n"
	w.dial(p, "db.test", "192.0.2.1:5432", graph.Refused, at)
	w.expectEverywhere(t, job, rule.Info, catalog.DependencyUnreachable)
}

// A known problem stays undecided, instead of resolved, until the proxy that saw it responds again.
func TestASilentProxyIsNoRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite()
		s.failRequests()
		server, key := s.serve(t), api.KeyOf(s.set)
		checkProblems(t, server)
		timeout := errors.New("timeout")
		for _, err := range []error{timeout, timeout, nil} {
			s.observer = func(context.Context) ([]*messages.Observation, error) { return nil, err }
			time.Sleep(time.Minute)
			if got := checkProblems(t, server, key).Undecided[key]; got != (err != nil) {
				t.Errorf("with the error %v, undecided is %t", err, got)
			}
		}
	})
}

// minutes is the length of the run, and serves tells whether a Service selects the pod. An exit with code 0 after at
// least 2 seconds is taken for deliberate, but behind a Service the back-off is still an outage.
func TestTheBackOffAfterACleanExit(t *testing.T) {
	for name, c := range map[string]struct {
		minutes  int
		variant  catalog.Variant
		serves   bool
		severity messages.Severity
		code     string
	}{
		"of a worker":          {3, catalog.ExitedCleanly, false, rule.Info, catalog.ContainerRestarted},
		"of a server":          {3, catalog.ExitedCleanly, true, rule.Error, catalog.CrashLoopBackOff},
		"after a short run":    {1, catalog.ExitedCleanly, false, rule.Info, catalog.ContainerRestarted},
		"immediately":          {0, catalog.ExitedCleanly, false, rule.Error, catalog.CrashLoopBackOff},
		"after a failed probe": {3, catalog.LivenessFailed, false, rule.Error, catalog.CrashLoopBackOff},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite()
			if !c.serves {
				s.objects = []api.Object{s.set, s.app}
			}
			exit := &corev1.ContainerStateTerminated{StartedAt: minutesAgo(4 + c.minutes), FinishedAt: minutesAgo(4)}
			s.app.Spec.RestartPolicy = corev1.RestartPolicyAlways
			s.app.Status.ContainerStatuses[0] = corev1.ContainerStatus{Name: "c", RestartCount: 9, LastTerminationState: corev1.ContainerState{Terminated: exit}}
			s.app.Status.Conditions[0].Status, s.set.Status.AvailableReplicas = corev1.ConditionFalse, 0
			s.says[api.KeyOf(s.set)] = why.For(why.Waiting(catalog.PodsNotReady, "lacks a pod"), why.Object(api.KeyOf(s.app)))
			s.says[api.KeyOf(s.app)] = inBackOff(c.variant)
			s.expectEverywhere(t, s.set, c.severity, c.code)
		})
	}
}

func inBackOff(variant catalog.Variant) *messages.Reason {
	return why.For(why.Waiting(catalog.NotReady, "is not ready"), why.OfContainer("c", why.As(variant, why.Stuck(catalog.CrashLoopBackOff, "has exited"))))
}
