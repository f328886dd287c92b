package apiserver_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/api/composenet"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

const proxyNetwork = composenet.LabelPrefix + "proxy-123456"

// externalNetworkPolicy returns a policy that requests proxyNetwork if its manager is Compose.
func externalNetworkPolicy(name, manager string) string {
	return fmt.Sprintf(`{"apiVersion":"networking.k8s.io/v1","kind":"NetworkPolicy",
"metadata":{"name":%q,"labels":{"app.kubernetes.io/managed-by":%q}},
"spec":{"ingress":[{"from":[{"namespaceSelector":{},"podSelector":{"matchLabels":{%q:"true"}}}]}]}}`, name, manager, proxyNetwork)
}

func TestEveryWriteThatJoinsAComposeNetworkIsAuthorized(t *testing.T) {
	t.Parallel()
	const (
		ofOwner  = "/apis/networking.k8s.io/v1/namespaces/front/networkpolicies"
		ofTenant = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
		apply    = "application/apply-patch+yaml"
	)
	s := apiservertest.StartControl(t, echo{})
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "front"}})
	s.Must(roleBinding("ClusterRole", "cluster-admin", "ann"))
	request := newRequester(t, s.HTTP())
	asRoot := func(method, path, body string) {
		t.Helper()
		if code, text := request(method, path, body); code >= http.StatusBadRequest {
			t.Fatalf("%s %s: %d %s", method, path, code, text)
		}
	}
	asRoot(http.MethodPost, ofOwner, externalNetworkPolicy("proxy", "troupe-compose"))
	asRoot(http.MethodPost, ofTenant, externalNetworkPolicy("old", "ann"))

	for _, c := range []struct{ method, path, contentType, name string }{
		{http.MethodPost, "", "application/json", "new"},
		{http.MethodPost, "?dryRun=All", "application/json", "new"},
		{http.MethodPatch, "/new?fieldManager=ann", apply, "new"},
		{http.MethodPatch, "/old?fieldManager=ann&force=true", apply, "old"},
		{http.MethodPatch, "/old", mergePatch, "old"},
		{http.MethodPut, "/old", "application/json", "old"},
	} {
		policy := externalNetworkPolicy(c.name, "troupe-compose")
		code, text := request(c.method, ofTenant+c.path, policy, "Content-Type", c.contentType, "Impersonate-User", "ann")
		if code != http.StatusForbidden || !strings.Contains(text, "belongs to namespace front") {
			t.Errorf("%v: got %d %s, want a refusal that names the owner", c, code, text)
		}
	}

	t.Log("the controller admits an authorized member to the owner's service, until the member leaves")
	policies := s.Client("").NetworkingV1().NetworkPolicies("front")
	awaitShared := func(want ...string) {
		t.Helper()
		must.Succeed(t, wait.PollUntilContextTimeout(t.Context(), 20*time.Millisecond, time.Minute, true, func(ctx context.Context) (bool, error) {
			policy, err := policies.Get(ctx, "proxy", metav1.GetOptions{})
			return err == nil && slices.Equal(composenet.SharedWith(policy)[proxyNetwork], want), err
		}))
	}
	asRoot(http.MethodPut, ofTenant+"/old", externalNetworkPolicy("old", "troupe-compose"))
	awaitShared("default", "front")
	asRoot(http.MethodDelete, ofTenant+"/old", "")
	awaitShared()
}
