package reasons_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/messages"
)

// newWatched (problems_test.go) is a fake cluster with the node n1. newSite (outcome_test.go) adds a healthy Ingress,
// Service, ReplicaSet (s.set) and pod (s.app), all named web. says has the controllers' reports, and observations are
// the node's measurements. expectEverywhere checks an object's severity and root cause in "troupe why", its list and
// the notifications. A hint has the severity Info.

// A Deployment manages only ReplicaSets, so its explanation cannot stand for a pod that it owns directly.
func TestAPodThatItsOwnerDoesNotManageIsListed(t *testing.T) {
	w, manager := newWatched(), &appsv1.Deployment{ObjectMeta: meta("team", "manager"), Spec: appsv1.DeploymentSpec{Replicas: new(int32)}}
	w.objects = append(w.objects, manager)
	p := w.pod("task")
	setController(p, manager, "Deployment")
	w.observe(p, why.Stuck("Test", "fails"))
	w.expectEverywhere(t, p, rule.Error, "Test")
}

func TestAnEmptySelectorValueNeedsItsLabel(t *testing.T) {
	s := newSite()
	s.svc.Spec.Selector = map[string]string{"primary": ""}
	if graph.SelectsPod(s.svc, s.app) {
		t.Error("a pod without the label is selected")
	}
	s.app.Labels["primary"] = ""
	if !graph.SelectsPod(s.svc, s.app) {
		t.Error("a pod with the label is not selected")
	}
}

func TestAnEphemeralVolumeOfATemplateIsNoMissingPVC(t *testing.T) {
	s := newSite()
	s.set.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}}}
	app, err := s.serve(t).App(t.Context(), api.KeyOf(s.set))
	if err != nil || slices.ContainsFunc(app.Edges, func(e graph.Edge) bool { return e.Type == graph.Mounts }) {
		t.Errorf("got %+v, %v; want no mount", app, err)
	}
}

// serviceWithoutPods adds a Service whose selector matches nothing.
func (s site) serviceWithoutPods(name string) *corev1.Service {
	svc := &corev1.Service{ObjectMeta: meta("team", name), Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "gone"}}}
	s.objects = append(s.objects, svc)
	s.says[api.KeyOf(svc)] = why.Stuck(catalog.NoPods, "has no endpoints")
	return svc
}

// A Service without pods is a harmless leftover unless something needs it. The route must count although an explanation
// follows only 20 backends of an Ingress.
func TestTheLastOfManyBackendsIsNotLeftOver(t *testing.T) {
	s, paths := newSite(), &networkingv1.HTTPIngressRuleValue{}
	route := func(name string) {
		backend := s.ingress.Spec.DefaultBackend.DeepCopy()
		backend.Service.Name = name
		paths.Paths = append(paths.Paths, networkingv1.HTTPIngressPath{Path: "/" + name, PathType: new(networkingv1.PathTypePrefix), Backend: *backend})
	}
	for i := range 30 {
		s.service(fmt.Sprint("app", i), 8080)
		route(fmt.Sprint("app", i))
	}
	route("last")
	s.ingress.Spec.Rules = []networkingv1.IngressRule{{IngressRuleValue: networkingv1.IngressRuleValue{HTTP: paths}}}
	s.expectEverywhere(t, s.serviceWithoutPods("last"), rule.Error, catalog.NoPods)
}

func TestAnOldWarningLeavesALeftoverServiceAHint(t *testing.T) {
	s := newSite()
	svc := s.serviceWithoutPods("old")
	s.objects = append(s.objects, &corev1.Event{
		ObjectMeta: meta("team", "old.1"), InvolvedObject: corev1.ObjectReference{UID: svc.UID},
		Type: corev1.EventTypeWarning, Reason: "FailedToUpdateEndpointSlices", Message: "conflict", LastTimestamp: minutesAgo(40),
	})
	s.expectEverywhere(t, svc, rule.Info, catalog.NoPods)
}

// An explanation names only reconcile.Named (5) causes, and the failure is the sixth observation.
func TestMinorObservationsDoNotDisplaceAFailure(t *testing.T) {
	s := newSite()
	s.observer = func(context.Context) (all []*messages.Observation, _ error) {
		for i := range reconcile.Named {
			all = append(all, why.Observation(api.KeyOf(s.ingress), "", why.Of(fmt.Sprint("path /", i), why.Waiting(catalog.BackendErrors, "failed once"))))
		}
		return append(all, why.Observation(api.KeyOf(s.ingress), "", why.Of("path /shop", why.Stuck(catalog.BackendErrors, "fails")))), nil
	}
	s.expectEverywhere(t, s.ingress, rule.Error, catalog.BackendErrors)
}

// Missing metrics are normal for 2 minutes (metricsDelay).
func TestAnAutoscalerWaitsForItsFirstMetrics(t *testing.T) {
	w, hpa := newWatched(), &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: meta("team", "web")}
	hpa.Status.Conditions = []autoscalingv2.HorizontalPodAutoscalerCondition{{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionFalse, LastTransitionTime: minutesAgo(0)}}
	w.objects = append(w.objects, hpa)
	w.expectEverywhere(t, hpa, rule.Info, catalog.ConditionFailed)
	hpa.Status.Conditions[0].LastTransitionTime = minutesAgo(3)
	w.expectEverywhere(t, hpa, rule.Warning, catalog.ConditionFailed)
	hpa.Status.Conditions[0].Reason = "FailedGetResourceMetric" // as for pods without requests
	w.expectEverywhere(t, hpa, rule.Info, catalog.ConditionFailed)
}

// An older agent identifies its DNS server only by the component's path, host/dns.
func TestTheFailedDNSServerOfAnOlderNode(t *testing.T) {
	s := newSite()
	s.app.Spec.DNSPolicy = corev1.DNSClusterFirst
	s.observer = func(context.Context) ([]*messages.Observation, error) {
		return []*messages.Observation{why.Observation(api.Key{Resource: "nodes", Name: "n1"}, "", why.Of("host/dns", why.Stuck("Test", "fails")))}, nil
	}
	check, err := s.serve(t).CheckConnection(t.Context(), &messages.CheckConnection{Namespace: "team", Pod: s.app.Name, Host: "web"})
	if err != nil || check.Steps[len(check.Steps)-1].Code != "Test" {
		t.Errorf("got %v, %v; want the DNS server's failure", check, err)
	}
}
