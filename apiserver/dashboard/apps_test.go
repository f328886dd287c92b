package dashboard_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	extensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/internal/must"
)

// busyWorld (world_test.go) is a fake cluster, w.addTier (app_test.go) adds a Deployment with its Service, and
// w.addStore an Ingress for Services. shows requires its texts in order, and text strips the markup.

// The Job migrate has completed. The tenant can read neither Services, Ingresses nor PVCs.
func TestTheOverviewListsAppsAfterTheProblems(t *testing.T) {
	w := busyWorld(t)
	page := text(w.get("").Body.String())
	shows(t, page, "5 problems", "Apps", "cart default Warning cart 2 of 8 3h ago Map",
		"wiki default Sleeping https://wiki.example.org/docs http://192.0.2.80 wiki 0 of 2 3h ago 5h ago Map", "payments-0 shop CrashLoopBackOff")
	omits(t, page, "migrate", "web-5d9f8c7b6")
	page = text(w.getAs(w.grant("dev", "default", "pods", "deployments"), "").Body.String())
	shows(t, page, "wiki default Sleeping wiki 0 of 2 3h ago Map")
	omits(t, page, "shop")
}

// The Deployment db joins wiki's PVC, which has a backup, with a PVC of which Troupe knows no backup.
func TestAnAppHasTheWorstStateTheLatestChangeAndTheOldestBackupOfItsWorkloads(t *testing.T) {
	w := busyWorld(t)
	front, _ := w.deployment("front", 1, 1)
	db, _ := w.deployment("db", 1, 0)
	front.Labels = map[string]string{composelabels.Project: "blog"}
	db.Labels = front.Labels
	front.ManagedFields = []metav1.ManagedFieldsEntry{{Time: new(w.ago(150 * time.Minute))}, {Subresource: "status", Time: new(w.ago(0))}}
	for _, name := range []string{"pages", "rows"} {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		db.Spec.Template.Spec.Volumes = append(db.Spec.Template.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	w.put(front, db, &corev1.PersistentVolumeClaim{ObjectMeta: named("default", "rows")})
	w.why["deployments.apps/default/db"] = why.Stuck("Test", "has no pods")
	shows(t, text(w.get("").Body.String()), "blog default Stuck db 0 of 1 front 1 of 1 15", "m ago not backed up Map")
	db.Status.Conditions = []appsv1.DeploymentCondition{{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionTrue, LastUpdateTime: w.ago(40 * time.Minute)}}
	w.put(db)
	shows(t, text(w.get("").Body.String()), "front 1 of 1 4", "m ago not backed up Map")
}

func TestASharedRouteFailsOnlyTheAppsThatItsProblemConcerns(t *testing.T) {
	w := newWorld(t)
	w.addTier("front", 1, "")
	w.addTier("orders", 1, "panic\n")
	w.addStore("front", "orders")
	shows(t, text(w.get("").Body.String()), "front default Ready http://store.example.org/front front", "orders default Stuck")
	w.why["ingresses.networking.k8s.io/default/store"] = why.Stuck("Test", "has no certificate")
	shows(t, text(w.get("").Body.String()), "front default Stuck")
}

// addGatewayObject adds an object named site, and the CRD of its kind.
func (w *world) addGatewayObject(resource, kind, spec string) {
	names := extensionsv1.CustomResourceDefinitionNames{Kind: kind, Singular: strings.ToLower(kind), Plural: strings.ToLower(kind) + "s"}
	w.put(&extensionsv1.CustomResourceDefinition{
		ObjectMeta: named("", resource),
		Spec:       extensionsv1.CustomResourceDefinitionSpec{Group: gatewayapi.Group, Names: names, Scope: "Namespaced", Versions: []extensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true}}},
		Status:     extensionsv1.CustomResourceDefinitionStatus{AcceptedNames: names, Conditions: []extensionsv1.CustomResourceDefinitionCondition{{Type: "Established", Status: "True"}}},
	})
	o := &api.Custom{Resource: resource}
	manifest := "{apiVersion: " + gatewayapi.Group + "/v1, kind: " + kind + ", metadata: {namespace: default, name: site}, spec: " + spec + "}"
	must.Succeed(w.t, yaml.Unmarshal([]byte(manifest), &o.Object))
	w.put(o)
}

func TestTheURLsOfAnApp(t *testing.T) {
	w := newWorld(t)
	w.addTier("web", 1, "")
	w.addGatewayObject(gatewayapi.Gateways, "Gateway", `{listeners: [{name: a, protocol: HTTP, port: 80}, {name: b, protocol: HTTPS, port: 8443, hostname: "*.example.org"}]}`)
	w.addGatewayObject(gatewayapi.HTTPRoutes, "HTTPRoute", `{parentRefs: [{name: site}], hostnames: [a.example.org, b.example.net, "*.example.com"], rules: [{backendRefs: [{name: web, port: 80}]}]}`)
	ingress, service := &networkingv1.Ingress{ObjectMeta: named("default", "any-host")}, &corev1.Service{ObjectMeta: named("default", "sql")}
	must.Succeed(t, yaml.Unmarshal([]byte(`{spec: {rules: [{http: {paths: [{path: "/api(/|$)(.*)", backend: {service: {name: web}}}]}}]}, status: {loadBalancer: {ingress: [{ip: "2001:db8::1"}]}}}`), ingress))
	must.Succeed(t, yaml.Unmarshal([]byte(`{spec: {selector: {app: web}, externalIPs: [192.0.2.5], ports: [{port: 5432}, {port: 8080, targetPort: 80}]}}`), service))
	w.put(ingress, service)
	shows(t, w.get("").Body.String(), `id="apps"`, "http://*.example.com</span>", "http://[2001:db8::1]/api</a>",
		`href="http://b.example.net"`, `href="https://a.example.org:8443"`, ">192.0.2.5:5432</span>", `href="http://192.0.2.5:8080"`)
}

func TestAnExternalNameIsNotAPublishedURL(t *testing.T) {
	w := newWorld(t)
	w.put(&corev1.Service{ObjectMeta: named("default", "mail"), Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeExternalName, ExternalName: "mail.example.org", Ports: []corev1.ServicePort{{Port: 443}},
	}})
	page := w.get("object?of=services/default/mail").Body.String()
	shows(t, page, "mail.example.org")
	omits(t, page, "https://mail.example.org")
}
