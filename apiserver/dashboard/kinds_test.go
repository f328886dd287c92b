package dashboard_test

import (
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/messages"
)

// busyWorld (world_test.go) is a fake cluster with the objects of addOtherKinds and several others. The namespace
// default has the healthy Deployment web and its only problem, the Deployment cart; its pods log "listening". shop has
// the crashing pod payments-0, and the node n3 is unreachable. shows requires its texts in order.

func named(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name}
}

// addOtherKinds adds a healthy object of each further kind that has a page of its own. The Deployment wiki sleeps: it
// is scaled to zero until a connection arrives.
func (w *world) addOtherKinds() {
	wiki, wikis := w.deployment("wiki", 2, 2)
	wiki.Annotations = map[string]string{sleep.AfterAnnotation: "5m", sleep.SinceAnnotation: "2026-01-02T03:04:05Z"}
	wikis.Annotations = map[string]string{sleep.SinceAnnotation: "2026-01-02T03:04:05Z"}
	wiki.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "pages", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "pages"}}}}
	w.why["deployments.apps/default/wiki"] = why.Done("is sleeping: it had no connection for 5m")
	service := &corev1.Service{ObjectMeta: named("default", "wiki"), Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, ClusterIP: "10.96.5.5", Selector: map[string]string{"app": "wiki"}, Ports: []corev1.ServicePort{{Port: 80, NodePort: 30080, Protocol: corev1.ProtocolTCP}},
	}}
	service.Annotations = map[string]string{sleep.ServiceAnnotation: "Sleeping 5m"}
	service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.80"}}
	ingress := &networkingv1.Ingress{ObjectMeta: named("default", "site"), Spec: networkingv1.IngressSpec{
		TLS: []networkingv1.IngressTLS{{Hosts: []string{"wiki.example.org"}, SecretName: "tls"}},
		Rules: []networkingv1.IngressRule{{Host: "wiki.example.org", IngressRuleValue: networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{
			{Path: "/docs", Backend: networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "wiki", Port: networkingv1.ServiceBackendPort{Number: 80}}}},
		}}}}},
	}}
	ingress.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: "192.0.2.1"}}
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: named("default", "pages"), Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pv-1"},
		Status: corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimBound, Capacity: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("2Gi")}},
	}
	w.volumes = []*messages.VolumeSummary{{
		Name: "pv-1", Claim: "default/pages", Node: "n2", Size: 2 << 30, Used: ptr.To(int64(512 << 20)), Warning: "all backups are on the same node",
		BackedUp: timestamppb.New(w.ago(5 * time.Hour).Time), CopyNode: "n1", Copied: timestamppb.New(w.ago(20 * time.Minute).Time),
	}}
	template := corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "registry.example/tool:3"}}}}
	job := &batchv1.Job{ObjectMeta: named("shop", "migrate"), Spec: batchv1.JobSpec{Template: template}, Status: batchv1.JobStatus{
		Succeeded: 1, CompletionTime: ptr.To(w.ago(45 * time.Minute)), StartTime: ptr.To(w.ago(time.Hour)),
		Conditions: []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue, LastTransitionTime: w.ago(45 * time.Minute)}},
	}}
	w.put(wiki, wikis, service, ingress, claim, job,
		&appsv1.StatefulSet{ObjectMeta: named("shop", "db"), Spec: appsv1.StatefulSetSpec{Replicas: ptr.To(int32(3)), Template: template}, Status: appsv1.StatefulSetStatus{ReadyReplicas: 3}},
		&appsv1.DaemonSet{ObjectMeta: named("shop", "shipper"), Spec: appsv1.DaemonSetSpec{Template: template}, Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: 2, NumberReady: 2}},
		&corev1.ReplicationController{ObjectMeta: named("shop", "legacy"), Spec: corev1.ReplicationControllerSpec{Replicas: ptr.To(int32(0)), Template: &template}},
		&batchv1.CronJob{
			ObjectMeta: named("shop", "nightly"), Status: batchv1.CronJobStatus{LastScheduleTime: ptr.To(w.ago(4 * time.Hour)), LastSuccessfulTime: ptr.To(w.ago(4 * time.Hour))},
			Spec: batchv1.CronJobSpec{Schedule: "@every 24h", JobTemplate: batchv1.JobTemplateSpec{Spec: job.Spec}},
		},
		&corev1.Event{
			ObjectMeta: named("default", "wiki.1"), InvolvedObject: corev1.ObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Namespace: "default", Name: "wiki", UID: wiki.UID},
			Type: corev1.EventTypeNormal, Reason: "Sleeping", Series: &corev1.EventSeries{Count: 4, LastObservedTime: metav1.NewMicroTime(w.ago(30 * time.Minute).Time)},
			Message: strings.Repeat("No connection arrived, so the workload stopped its containers. ", 4),
		})
}

// grant binds a new user to a role that can read resources in a namespace.
func (w *world) grant(name, namespace string, resources ...string) user.Info {
	w.put(
		&rbacv1.Role{ObjectMeta: named(namespace, name), Rules: []rbacv1.PolicyRule{{Verbs: []string{"get", "list"}, APIGroups: []string{"*"}, Resources: resources}}},
		&rbacv1.RoleBinding{ObjectMeta: named(namespace, name), RoleRef: rbacv1.RoleRef{Kind: "Role", Name: name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: name}}},
	)
	return &user.DefaultInfo{Name: name}
}

var markup = regexp.MustCompile(`(<[^>]*>|\s)+`)

// text returns the text of a page's main element.
func text(page string) string {
	_, main, _ := strings.Cut(page, "<main")
	return markup.ReplaceAllString(main, " ")
}

// The texts are table rows without their markup. The 12 pods of web use 0.9 cores and 1.0 GiB together.
func TestPagesOfEachKind(t *testing.T) {
	w := busyWorld(t)
	for path, want := range map[string][]string{
		"deployments.apps":            {"web default Ready 12 of 12 0.9 1.0 GiB registry.example/web:1", "wiki default Sleeping 0 of 2"},
		"deployments.apps?q=sleeping": {"Age App map wiki"},
		"replicasets.apps":            {"wiki-5d9f8c7b6 default Sleeping 0 of 2"},
		"statefulsets.apps":           {"StatefulSets", "db shop Ready 3 of 3 registry.example/tool:3"},
		"daemonsets.apps":             {"DaemonSets", "shipper shop Ready 2 of 2"},
		"replicationcontrollers":      {"legacy shop Scaled to zero 0 of 0"},
		"jobs.batch":                  {"migrate shop Complete 1 of 1 15m"},
		"cronjobs.batch":              {"nightly shop Scheduled @every 24h 0 4h ago 4h ago"},
		"services?q=192.0.2":          {"Age App map wiki default Sleeping none", "10.96.5.5 LoadBalancer 192.0.2.80 80:30080/TCP"},
		"ingresses.networking.k8s.io": {"Ingresses", "site default Ready wiki.example.org HTTPS 192.0.2.1 wiki"},
		"persistentvolumeclaims":      {"pages default Bound 512 MiB of 2.0 GiB 5h ago all backups are on the same node 20m ago on n1 n2"},

		"object?of=deployments.apps/default/wiki": {
			"wiki Sleeping deployment wiki is sleeping", "Ready pods 0 of 2", "Sleeps after 5m", "URLs https://wiki.example.org/docs http://192.0.2.80", "Routes site", "Services wiki", "PVCs pages",
		},
		"object?of=services/default/wiki":                    {"wiki Sleeping", "External addresses 192.0.2.80", "No endpoints while the workload sleeps"},
		"object?of=ingresses.networking.k8s.io/default/site": {"External addresses 192.0.2.1", "Routes", "wiki.example.org /docs wiki 80"},
		"object?of=persistentvolumeclaims/default/pages":     {"Usage 512 MiB of 2.0 GiB", "Last backup 5h ago", "Standby copy 20m ago on n1", "Node n2"},
	} {
		a := w.get(path)
		shows(t, text(a.Body.String()), want...)
		if resource, _, _ := strings.Cut(strings.TrimPrefix(path, "object?of="), "/"); !strings.Contains(a.Body.String(), `href="./`+strings.Split(resource, "?")[0]+`" aria-current`) {
			t.Errorf("%s: the menu does not mark its entry", path)
		}
	}
}

// There are two events: wiki's from addOtherKinds, and a BackOff warning of payments-0, seen 31 times until 2 minutes
// ago.
func TestEvents(t *testing.T) {
	w := busyWorld(t)
	at := func(d time.Duration) string { return w.ago(d).UTC().Format("15:04:05 UTC") }
	shows(t, text(w.get("events").Body.String()), "Event Last seen Count Object Message",
		"BackOff Warning", "ago "+at(2*time.Minute)+" 31 payments-0 Pod in shop Back-off restarting failed container main",
		"Sleeping", "ago "+at(30*time.Minute)+" 4 wiki Deployment in default No connection arrived")
	for q, want := range map[string]int{"warning": 1, "ns:default": 1, "back-off pod": 1, "nothing": 0, "": 2} {
		if got := strings.Count(w.get("events?q="+escaped(q)).Body.String(), `<th role="rowheader"`); got != want {
			t.Errorf("%q: %d events, want %d", q, got, want)
		}
	}
}

func TestLogLinesInEventsNeedPermissionToReadLogs(t *testing.T) {
	w := busyWorld(t)
	w.put(&corev1.Event{
		ObjectMeta: named("default", "web.1"), Message: "rolled back; last output: wrong password",
		InvolvedObject: corev1.ObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Namespace: "default", Name: "web"},
	})
	shows(t, w.getAs(w.grant("dev", "default", "*"), "events").Body.String(), "wrong password")
	page := w.getAs(w.grant("auditor", "default", "pods", "events"), "events").Body.String()
	if shows(t, page, "rolled back"); strings.Contains(page, "wrong password") {
		t.Errorf("a user without pods/log sees the log line: %s", page)
	}
}

// A filter explains only 200 objects (maxTriaged). The stuck pod sorts after the 300 restarted ones, and must be among
// those 200.
func TestRestartedPodsDoNotHideAStuckOne(t *testing.T) {
	w := newWorld(t)
	d, r := w.deployment("web", 301, 300)
	w.put(w.node("n1", corev1.ConditionTrue), d, r, waits(w.pod("default", "web-last", "n1", r), "CrashLoopBackOff", "back-off", w.ago(time.Hour)))
	for i := range 300 {
		p := w.pod("default", "web-"+strconv.Itoa(i), "n1", r)
		p.Status.ContainerStatuses[0].RestartCount = 1
		w.put(p)
	}
	shows(t, w.get("pods?q=stuck").Body.String(), "web-last")
}

// A user with a role in the namespace default follows every link.
func TestAUserOfOneNamespaceSeesNothingElse(t *testing.T) {
	w := busyWorld(t)
	w.changes = nil // the fake history does not authorize
	dev := w.grant("dev", "default", "*")
	w.put(&corev1.Event{
		ObjectMeta: named("default", "site.1"), Message: "the address belongs to (in another namespace)",
		InvolvedObject: corev1.ObjectReference{Kind: "Service", Namespace: "default", Name: "web", UID: "s-web"},
	})
	pages := w.crawl(dev)
	shows(t, pages["events"], "belongs to (in another namespace)")
	shows(t, w.getAs(dev, "events?q=payments").Body.String(), "No matching events")
	for path, page := range pages {
		for _, foreign := range []string{"shop", "payments", ">n3<"} {
			if strings.Contains(page, foreign) {
				t.Errorf("%s reveals %q:\n%s", path, foreign, page)
			}
		}
	}
	shows(t, text(pages[""]), "1 problem", "cart")
	shows(t, text(pages["persistentvolumeclaims"]), "512 MiB of 2.0 GiB")
	shows(t, text(pages["logs?of=pods%2Fdefault%2Fweb-5d9f8c7b6-00000"]), "listening")
	for _, path := range []string{"logs?of=pods/shop/payments-0", "logs?of=pods/shop/gone", "logs?of=pods/shop/never", "object?of=jobs.batch/shop/migrate", "nodes", "actors"} {
		if a := w.getAs(dev, path); a.Code != http.StatusForbidden {
			t.Errorf("%s: status %d, want 403", path, a.Code)
		}
	}
	shows(t, w.getAs(dev, "events?q=ns:shop").Body.String(), "No matching events")
}
