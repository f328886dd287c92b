package apiserver_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

const (
	attachmentCRDs  = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	tenantNetworks  = "/apis/k8s.cni.cncf.io/v1/namespaces/default/network-attachment-definitions"
	systemNetworks  = "/apis/k8s.cni.cncf.io/v1/namespaces/kube-system/network-attachment-definitions"
	tenantPods      = "/api/v1/namespaces/default/pods"
	tenantPolicies  = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
	macvlanConfig   = `{"cniVersion": "1.0.0", "type": "macvlan"}`
	denyAllPolicy   = `{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"generateName": "deny-"}, "spec": {"podSelector": {}}}`
	networkRejected = "does not exist, or the namespace default is not allowed to use it"
)

// attachmentCRD returns the CRD of NetworkAttachmentDefinitions, with the annotation that makes Troupe implement them.
// Until it is installed, a pod's request for networks causes only a warning.
func attachmentCRD(t *testing.T) string {
	return string(must.Get(yaml.YAMLToJSON(must.Get(os.ReadFile("../deploy/network-attachments.yaml"))(t)))(t))
}

func networkDefinition(name, config string) string {
	return fmt.Sprintf(`{"apiVersion": "k8s.cni.cncf.io/v1", "kind": "NetworkAttachmentDefinition", "metadata": {"name": %q}, "spec": {"config": %q}}`, name, config)
}

func annotationPatch(key, value string) string {
	return fmt.Sprintf(`{"metadata": {"annotations": {%q: %q}}}`, key, value)
}

func attachedPod(name, networks string) string {
	return strings.Replace(podJSON(name, ""), `"metadata":{`, fmt.Sprintf(`"metadata":{"annotations":{%q:%q},`, netattach.Annotation, networks), 1)
}

// startWithTenant starts a server on which the user "tenant" has a wildcard Role in the namespace default.
// expect sends a request as a user, or as root for "", and checks the response with its warnings.
func startWithTenant(t *testing.T) (s *apiservertest.Server, expect func(user, method, path, body string, code int, text string) string) {
	s = apiservertest.StartControl(t, echo{})
	rbac, do := s.Client("").RbacV1(), newRequester(t, s.HTTP())
	must.Get(rbac.Roles("default").Create(t.Context(), &rbacv1.Role{
		ObjectMeta: metav1.ObjectMeta{Name: "all"}, Rules: []rbacv1.PolicyRule{{Verbs: []string{"*"}, APIGroups: []string{"*"}, Resources: []string{"*"}}},
	}, createOptions))(t)
	must.Get(rbac.RoleBindings("default").Create(t.Context(), roleBinding("Role", "all", "tenant"), createOptions))(t)
	return s, func(user, method, path, body string, code int, text string) (got string) {
		t.Helper()
		var header []string
		if user != "" {
			header = []string{"Impersonate-User", user}
		}
		if method == http.MethodPatch {
			header = append(header, "Content-Type", mergePatch)
		}
		var gotCode int
		must.EventuallySucceed(t, time.Minute, path+" is served", func() error { // a new CRD is established asynchronously
			if gotCode, got = do(method, path, body, header...); gotCode == http.StatusNotFound {
				return errors.New(got)
			}
			return nil
		})
		if gotCode != code || !strings.Contains(got, text) {
			t.Fatalf("%s %s as %q: got %d %s, want %d %s", method, path, user, gotCode, got, code, text)
		}
		return got
	}
}

// A NetworkAttachmentDefinition makes nodes run CNI plugins, so even a wildcard Role cannot write one. A pod can use
// another namespace's network only once it is shared, and the error does not reveal whether it exists.
func TestOnlyAdministratorsDefineAndShareNetworks(t *testing.T) {
	t.Parallel()
	const post, patch, created, forbidden = http.MethodPost, http.MethodPatch, http.StatusCreated, http.StatusForbidden
	s, expect := startWithTenant(t)
	expect("tenant", post, tenantPods, attachedPod("old", "gone"), created, "has no effect")
	expect("", post, attachmentCRDs, attachmentCRD(t), created, "")
	if !features.IsEnabled(s.Journal.Hub(), features.NetworkAttachments) {
		t.Error("the cluster does not require the feature of its agents")
	}
	expect("tenant", patch, tenantPods+"/old", annotationPatch("other", "change"), http.StatusOK, "")

	expect("tenant", post, tenantNetworks, networkDefinition("own", macvlanConfig), forbidden, "ask a cluster administrator")
	expect("", post, tenantNetworks, networkDefinition("own", `{"cniVersion": "1.0.0", "type": "../sh"}`), http.StatusUnprocessableEntity, "spec.config")
	expect("", post, tenantNetworks, networkDefinition("own", macvlanConfig), created, "")
	expect("tenant", patch, tenantNetworks+"/own", annotationPatch(netattach.ShareAnnotation, "*"), forbidden, "ask a cluster administrator")
	expect("tenant", http.MethodDelete, tenantNetworks+"/own", "", forbidden, "ask a cluster administrator")
	expect("tenant", http.MethodDelete, tenantNetworks, "", forbidden, "ask a cluster administrator")

	expect("", post, systemNetworks, networkDefinition("lan", macvlanConfig), created, "")
	expect("tenant", post, tenantPods, attachedPod("a", "own"), created, "")
	expect("tenant", post, tenantPods, attachedPod("b", "kube-system/lan"), forbidden, networkRejected)
	expect("tenant", post, tenantPods, attachedPod("b", "kube-system/missing"), forbidden, networkRejected)
	expect("tenant", patch, tenantPods+"/a", annotationPatch(netattach.Annotation, "kube-system/lan"), forbidden, networkRejected)
	expect("tenant", patch, tenantPods+"/a/status", annotationPatch(netattach.Annotation, "kube-system/lan"), forbidden, networkRejected)

	deployment := fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": {"a": "b"}},
		"template": {"metadata": {"labels": {"a": "b"}, "annotations": {%q: "kube-system/lan"}}, "spec": {"containers": [{"name": "c", "image": "x"}]}}}}`, netattach.Annotation)
	expect("tenant", post, "/apis/apps/v1/namespaces/default/deployments", deployment, created, "the pods of this template will be rejected")
	must.EventuallySucceed(t, time.Minute, "the ReplicaSet's pod is rejected", func() error {
		sets := must.Get(s.Client("").AppsV1().ReplicaSets("default").List(t.Context(), metav1.ListOptions{}))(t).Items
		if len(sets) == 0 || !strings.Contains(fmt.Sprint(sets[0].Status.Conditions), networkRejected) {
			return fmt.Errorf("%d ReplicaSets without that condition", len(sets))
		}
		return nil
	})

	expect("", patch, systemNetworks+"/lan", annotationPatch(netattach.ShareAnnotation, "default"), http.StatusOK, "")
	expect("tenant", patch, tenantPods+"/a", annotationPatch(netattach.Annotation, "kube-system/lan"), http.StatusOK, "re-create the pod")
	expect("tenant", post, tenantPolicies, denyAllPolicy, created, "do not filter the traffic of additional pod interfaces")
	expect("tenant", post, tenantPods, attachedPod("b", "kube-system/lan"), created, "do not filter the traffic of additional pod interfaces")
}

// Without Troupe's annotation, the CRD belongs to a program such as Multus. Troupe takes it over only when no unchecked
// definitions remain. "299 - " starts a Warning header.
func TestTheNetworksOfAnotherProgramAreLeftAlone(t *testing.T) {
	t.Parallel()
	_, expect := startWithTenant(t)
	expect("", http.MethodPost, attachmentCRDs, strings.Replace(attachmentCRD(t), netattach.EnableAnnotation, "example.org/other", 1), http.StatusCreated, "")
	expect("tenant", http.MethodPost, tenantNetworks, networkDefinition("own", "anything"), http.StatusCreated, "")
	if got := expect("tenant", http.MethodPost, tenantPods, attachedPod("a", "kube-system/missing"), http.StatusCreated, ""); strings.Contains(got, "299 - ") {
		t.Errorf("the response has a warning: %s", got)
	}
	crd, enable := attachmentCRDs+"/"+netattach.Resource, annotationPatch(netattach.EnableAnnotation, "true")
	expect("", http.MethodPatch, crd, enable, http.StatusForbidden, "any user may have written")
	expect("tenant", http.MethodDelete, tenantNetworks+"/own", "", http.StatusOK, "")
	expect("", http.MethodPatch, crd, enable, http.StatusOK, "")
}

// Nodes report their network mode, and any obstacle to enforcement, in annotations. The cluster starts without nodes.
func TestANetworkPolicyWarnsOfNodesThatDoNotEnforceIt(t *testing.T) {
	t.Parallel()
	s, expect := startWithTenant(t)
	if got := expect("tenant", http.MethodPost, tenantPolicies, denyAllPolicy, http.StatusCreated, ""); strings.Contains(got, "299 - ") {
		t.Errorf("the response has a warning: %s", got)
	}
	for name, mode := range map[string]clusternet.Node{"other": {CNI: true, NoNetworkPolicies: true}, "lan": {CNI: true}} {
		s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{clusternet.Annotation: mode.String(), policyset.ProblemAnnotation: "it has macvlan"}}})
	}
	expect("tenant", http.MethodPost, tenantPolicies, denyAllPolicy, http.StatusCreated, "Troupe does not enforce NetworkPolicies on node other (--network-policies=false)")
	expect("tenant", http.MethodPost, tenantPolicies, denyAllPolicy, http.StatusCreated, "cannot be enforced on node lan, where running pods stay unfiltered and new pods that a policy selects do not start: it has macvlan")
}

// The file's second document is a ClusterRole that is aggregated to view. ann has view only in the namespace default.
func TestViewersReadTheDefinitionsOfTheirNamespace(t *testing.T) {
	t.Parallel()
	s, expect := startWithTenant(t)
	_, role, _ := strings.Cut(string(must.Get(os.ReadFile("../deploy/network-attachments.yaml"))(t)), "\n---\n")
	expect("", http.MethodPost, attachmentCRDs, attachmentCRD(t), http.StatusCreated, "")
	expect("", http.MethodPost, "/apis/rbac.authorization.k8s.io/v1/clusterroles", string(must.Get(yaml.YAMLToJSON([]byte(role)))(t)), http.StatusCreated, "")
	expect("", http.MethodPost, tenantNetworks, networkDefinition("own", macvlanConfig), http.StatusCreated, "")
	must.Get(s.Client("").RbacV1().RoleBindings("default").Create(t.Context(), roleBinding("ClusterRole", "view", "ann"), createOptions))(t)
	do := newRequester(t, s.HTTP())
	must.EventuallySucceed(t, time.Minute, "the role is aggregated", func() error {
		if code, got := do(http.MethodGet, tenantNetworks, "", "Impersonate-User", "ann"); code != http.StatusOK || !strings.Contains(got, "macvlan") {
			return errors.New(got)
		}
		return nil
	})
	expect("ann", http.MethodGet, systemNetworks, "", http.StatusForbidden, "")
}
