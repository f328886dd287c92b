package reasons_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/messages"
)

// serve (inquiry_test.go) returns the server of "troupe why". It takes the resources that the user can read, the
// controllers' reports by object name, and the objects. flatten joins a reason and its causes with " | ".

func completeDeployment(name string) *appsv1.Deployment {
	d := &appsv1.Deployment{ObjectMeta: meta("team", name), Status: appsv1.DeploymentStatus{Replicas: 1, UpdatedReplicas: 1, AvailableReplicas: 1}}
	d.Spec.Replicas, d.Spec.Template.Labels = new(int32(1)), d.Labels
	return d
}

// To sleep is to scale to zero while idle. It needs a Service that the controller has marked, and nodes that can hold
// connections until a pod is ready. The controller always reports a failure here, but the list queries it only if the
// objects show an obstacle.
func TestAWorkloadThatCannotSleepIsListed(t *testing.T) {
	web := completeDeployment("web")
	web.Annotations = map[string]string{sleep.AfterAnnotation: "5m"}
	marked := &corev1.Service{ObjectMeta: meta("team", "front"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.5", Selector: web.Labels}}
	marked.Annotations = map[string]string{sleep.ServiceAnnotation: "Awake 5m0s"}
	marked.Spec.Ports = []corev1.ServicePort{{Port: 80}}
	broken := &corev1.Node{ObjectMeta: meta("", "n2")}
	broken.Annotations = map[string]string{sleep.NodeAnnotation: sleep.Report{Error: "no module"}.String()}
	for _, c := range []struct {
		name    string
		objects []api.Object
		listed  bool
	}{
		{"without a marked Service", []api.Object{web}, true},
		{"with a node that cannot hold connections", []api.Object{web, marked, broken}, true},
		{"with neither obstacle", []api.Object{web, marked}, false},
		{"without the annotation", []api.Object{completeDeployment("web"), marked, broken}, false},
	} {
		s := serve(t, []string{"*"}, map[string]*messages.Reason{"web": why.Stuck("Test", "cannot scale to zero")}, c.objects...)
		list, err := s.ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"})
		if err != nil || strings.Contains(list.String(), "cannot scale to zero") != c.listed {
			t.Errorf("%s: unexpected list %v, %v", c.name, list, err)
		}
	}
}

// Troupe can roll a failed rollout back automatically. "last output" quotes a log, so it needs pods/log.
// RollbackSkipped is outdated once the workload is healthy, or a later ScalingReplicaSet event shows a new rollout.
func TestRollbackWarnings(t *testing.T) {
	web := completeDeployment("web")
	set := &appsv1.StatefulSet{ObjectMeta: meta("team", "db"), Spec: appsv1.StatefulSetSpec{Replicas: new(int32(0))}}
	warning := func(about api.Object, reason, message string) api.Object {
		return &corev1.Event{
			ObjectMeta: meta("team", about.GetName()+".1"), Type: corev1.EventTypeWarning, Reason: reason, Message: message,
			LastTimestamp: metav1.NewTime(time.Now().Add(-time.Minute)), InvolvedObject: corev1.ObjectReference{UID: about.GetUID()},
		}
	}
	fixed := completeDeployment("fixed")
	scaled := &corev1.Event{
		ObjectMeta: meta("team", "fixed.2"), Type: corev1.EventTypeNormal, Reason: "ScalingReplicaSet",
		LastTimestamp: metav1.Now(), InvolvedObject: corev1.ObjectReference{UID: fixed.UID},
	}
	objects := []api.Object{
		set, warning(set, "RolledBack", "Restored; last output: key"),
		web, warning(web, "RollbackSkipped", "Not rolling back"),
		fixed, warning(fixed, "RollbackSkipped", "Not rolling back"), scaled,
	}
	withoutLogs := []string{"deployments", "statefulsets", "pods", "events"}
	for _, c := range []struct {
		name  string
		about api.Object
		can   []string
		says  *messages.Reason
		want  string
	}{
		{
			"log lines with pods/log", set,
			[]string{"*"},
			why.Stuck("Test", "was rolled back%s", phrase.LastOutput("key")),
			"db was rolled back; last output: key | event RolledBack reports: Restored; last output: key",
		},
		{"log lines without pods/log", set, withoutLogs, why.Stuck("Test", "was rolled back%s", phrase.LastOutput("key")), "db was rolled back | event RolledBack reports: Restored"},
		{"a skipped rollback", web, withoutLogs, why.Stuck("Test", "is rolling out"), "web is rolling out | event RollbackSkipped reports: Not rolling back"},
		{"a skipped rollback during the next rollout", fixed, withoutLogs, why.Stuck("Test", "is rolling out"), "fixed is rolling out"},
		{"a skipped rollback after the correction", web, withoutLogs, why.Done("is ready"), "web is ready"},
	} {
		key := api.KeyOf(c.about)
		s := serve(t, c.can, map[string]*messages.Reason{key.Name: c.says}, objects...)
		r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
		if err != nil || !strings.HasSuffix(flatten(r), c.want) {
			t.Errorf("%s: %v, %v; want %s", c.name, r, err, c.want)
		}
	}
}
