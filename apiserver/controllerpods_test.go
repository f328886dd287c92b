package apiserver_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	hooksv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// admissionCase is a namespace's admission setup and a pod that is created there.
type admissionCase struct {
	name       string
	enforce    string // Pod Security level
	mutation   string // JSON patch, as CEL
	validation string // CEL
	webhook    string // path of a mutating webhook; see startWebhookServer
	quota      string // requests.cpu
	limitRange bool
	spec       string // YAML, merged into a plain pod's spec
	want       string // part of the result
}

const (
	addHostNetwork = `JSONPatch{op: "add", path: "/spec/hostNetwork", value: true}`
	addRestricted  = `JSONPatch{op: "add", path: "/spec/containers/0/securityContext", value: Object.spec.containers.securityContext{
		runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: Object.spec.containers.securityContext.capabilities{drop: ["ALL"]},
		seccompProfile: Object.spec.containers.securityContext.seccompProfile{type: "RuntimeDefault"}}}`
	spreadByLabel = `{topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {}, matchLabelKeys: [app]}],
		affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {}, matchLabelKeys: [app]}]}}}`
)

// The cases without policies, webhooks and quotas come first: the first such object in the cluster turns off the reuse
// of one result for a whole batch. limitRange sets a default CPU request of 100m, which fits a quota of 1 and exceeds
// one of 50m. The webhook /privileged makes the container privileged, and /refuse denies with "USER may not"
// (webhooks_test.go).
var admissionCases = []admissionCase{
	{name: "plain", want: "serviceAccountName: default"},
	{name: "pod-security", enforce: "restricted", want: `violates PodSecurity "restricted:latest"`},
	{name: "limit-range", limitRange: true, want: "qosClass: Burstable"},
	{name: "match-label-keys", spec: spreadByLabel, want: "operator: In"},
	{name: "policy-breaks-pod-security", enforce: "baseline", mutation: addHostNetwork, want: "hostNetwork=true"},
	{name: "policy-satisfies-pod-security", enforce: "restricted", mutation: addRestricted, want: "runAsNonRoot: true"},
	{name: "policy-makes-invalid", mutation: `JSONPatch{op: "add", path: "/spec/hostname", value: "_"}`, want: "spec.hostname: Invalid value"},
	{name: "policy-adds-bad-hook", mutation: `JSONPatch{op: "add", path: "/metadata/annotations", value: {"troupe.sh/before-backup": "[1"}}`, want: "troupe.sh/before-backup]: Invalid value"},
	{name: "policy-sees-submitted-pod", mutation: `JSONPatch{op: "add", path: "/spec/hostname", value: has(object.status.phase) ? "prepared" : "submitted"}`, want: "hostname: submitted"},
	{name: "validation-sees-mutation", mutation: addHostNetwork, validation: "!has(object.spec.hostNetwork)", want: "failed expression"},
	{name: "validation-sees-identity", validation: `!(has(object.metadata.name) && has(object.metadata.uid) && "system:authenticated" in request.userInfo.groups)`, want: "failed expression"},
	{name: "webhook-breaks-pod-security", enforce: "baseline", webhook: "/privileged", want: "must not set securityContext.privileged"},
	{name: "webhook-refuses", webhook: "/refuse", want: "replicaset-controller may not"},
	{name: "quota-fits", limitRange: true, quota: "1", want: "cpu: 100m"},
	{name: "quota-exceeded", limitRange: true, quota: "50m", want: "exceeded quota"},
	{name: "quota-after-pod-security", enforce: "baseline", mutation: addHostNetwork, limitRange: true, quota: "50m", want: "hostNetwork=true"},
}

// Troupe's ReplicaSet controller does not write through the REST API. Its pods and errors must equal those that
// Kubernetes' controller would get there, which a dry run under that controller's name provides.
func TestADeploymentsPodIsAdmittedLikeABarePod(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, echo{})
	root := s.Client("")
	controller := impersonate(t, s, "system:serviceaccount:kube-system:replicaset-controller")
	for _, c := range admissionCases {
		t.Run(c.name, func(t *testing.T) {
			c.install(t, s)
			template := corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web"}}, Spec: pod("").Spec}
			if err := yaml.UnmarshalStrict([]byte(c.spec), &template.Spec); err != nil {
				t.Fatal(err)
			}
			var bare string
			must.EventuallySucceed(t, time.Minute, "the rules apply to a bare pod", func() error { // policies and webhooks load asynchronously
				p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: "web-", Labels: template.Labels}, Spec: template.Spec}
				p, err := controller.CoreV1().Pods(c.name).Create(t.Context(), p, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
				if err != nil {
					bare = randomSuffix.ReplaceAllString(err.Error(), "$1")
				} else {
					bare = admissionResult(t, p)
				}
				if !strings.Contains(bare, c.want) {
					return errors.New(bare)
				}
				return nil
			})
			must.Get(root.AppsV1().Deployments(c.name).Create(t.Context(), &appsv1.Deployment{
				ObjectMeta: metav1.ObjectMeta{Name: "web"},
				Spec:       appsv1.DeploymentSpec{Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template},
			}, createOptions))(t)
			for _, got := range resultsOfReplicaSet(t, root, c.name, 2) {
				if diff := cmp.Diff(bare, got); diff != "" {
					t.Errorf("-bare +Deployment's:\n%s", diff)
				}
			}
		})
	}
}

var randomSuffix = regexp.MustCompile(`(web-|kube-api-access-)[a-z0-9-]*`)

// admissionResult returns the parts of p that admission determines.
func admissionResult(t *testing.T, p *corev1.Pod) string {
	return randomSuffix.ReplaceAllString(string(must.Get(yaml.Marshal(corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Annotations: p.Annotations, Generation: p.Generation},
		Spec:       p.Spec, Status: corev1.PodStatus{Phase: p.Status.Phase, QOSClass: p.Status.QOSClass},
	}))(t)), "$1")
}

// resultsOfReplicaSet waits until the namespace's ReplicaSet has n pods or reports why it has not.
func resultsOfReplicaSet(t *testing.T, c *kubernetes.Clientset, namespace string, n int) (results []string) {
	must.EventuallySucceed(t, time.Minute, "the ReplicaSet creates pods or fails", func() error {
		for _, rs := range must.Get(c.AppsV1().ReplicaSets(namespace).List(t.Context(), metav1.ListOptions{}))(t).Items {
			if len(rs.Status.Conditions) > 0 {
				failure := rs.Status.Conditions[0]
				results = []string{randomSuffix.ReplaceAllString(strings.TrimPrefix(failure.Message, "Error creating: "), "$1")}
				if want := `"` + rs.Name + `-"`; strings.Contains(failure.Message, `"web-`) && !strings.Contains(failure.Message, want) {
					t.Errorf("the message changes with every attempt: %s", failure.Message)
				}
				return nil
			}
		}
		pods := must.Get(c.CoreV1().Pods(namespace).List(t.Context(), metav1.ListOptions{}))(t).Items
		if len(pods) != n {
			return fmt.Errorf("%d pods", len(pods))
		}
		if pods[0].UID == pods[1].UID || pods[0].CreationTimestamp.IsZero() {
			t.Errorf("identity of the pods: %+v and %+v", pods[0].ObjectMeta, pods[1].ObjectMeta)
		}
		for _, p := range pods {
			results = append(results, admissionResult(t, &p))
		}
		return nil
	})
	return results
}

// install creates the case's namespace and the rules that apply to it.
func (c admissionCase) install(t *testing.T, s *apiservertest.Server) {
	meta := metav1.ObjectMeta{Namespace: c.name, Name: c.name}
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: c.name}}
	if c.enforce != "" {
		namespace.Labels = map[string]string{"pod-security.kubernetes.io/enforce": c.enforce}
	}
	s.Must(namespace)
	store := func(o api.Object) { s.Change(command.Change{Op: command.Create, Key: api.KeyOf(o), Object: o}) }
	if c.limitRange {
		store(&corev1.LimitRange{ObjectMeta: meta, Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, DefaultRequest: cpuResources("100m")}}}})
	}
	if c.quota != "" {
		store(&corev1.ResourceQuota{ObjectMeta: meta, Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceRequestsCPU: resource.MustParse(c.quota)}}})
		must.EventuallySucceed(t, time.Minute, "the quota has a status", func() error {
			if q := must.Get(s.Client("").CoreV1().ResourceQuotas(c.name).Get(t.Context(), c.name, metav1.GetOptions{}))(t); len(q.Status.Used) == 0 {
				return errors.New("not counted yet")
			}
			return nil
		})
	}
	type object = map[string]any
	create := func(resource string, o object) {
		o["metadata"] = object{"name": c.name}
		if code, text := newRequester(t, s.HTTP())(http.MethodPost, "/apis/admissionregistration.k8s.io/v1/"+resource, string(must.Get(json.Marshal(o))(t))); code != http.StatusCreated {
			t.Fatalf("create %s: %s", resource, text)
		}
	}
	selector := object{"matchLabels": object{corev1.LabelMetadataName: c.name}}
	rules := []hooksv1.RuleWithOperations{{
		Operations: []hooksv1.OperationType{hooksv1.Create},
		Rule:       hooksv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}},
	}}
	match := object{"namespaceSelector": selector, "resourceRules": rules}
	if c.mutation != "" {
		mutation := object{"patchType": "JSONPatch", "jsonPatch": object{"expression": "[" + c.mutation + "]"}}
		create("mutatingadmissionpolicies", object{"spec": object{"matchConstraints": match, "reinvocationPolicy": "Never", "mutations": []object{mutation}}})
		create("mutatingadmissionpolicybindings", object{"spec": object{"policyName": c.name}})
	}
	if c.validation != "" {
		create("validatingadmissionpolicies", object{"spec": object{"matchConstraints": match, "validations": []object{{"expression": c.validation}}}})
		create("validatingadmissionpolicybindings", object{"spec": object{"policyName": c.name, "validationActions": []string{"Deny"}}})
	}
	if c.webhook != "" {
		url, ca := startWebhookServer(t)
		create("mutatingwebhookconfigurations", object{"webhooks": []object{{
			"name": "test.example.com", "clientConfig": object{"url": url + c.webhook, "caBundle": ca},
			"namespaceSelector": selector, "rules": rules, "sideEffects": "None", "admissionReviewVersions": []string{"v1"},
		}}})
	}
}
