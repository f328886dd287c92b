package admission

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/plugin/pkg/admission/serviceaccount"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// accountWait limits the wait for the default ServiceAccount of a new namespace.
const accountWait = 10 * time.Second

// defaultAccountsEnabled reports whether namespaces get a default ServiceAccount and the CA certificate. The
// controllers that create them also create kube-system, so that namespace shows that they run.
func defaultAccountsEnabled(s *journal.State) bool {
	_, ok := s.Get(api.Key{Resource: "namespaces", Name: metav1.NamespaceSystem})
	return ok
}

// waitForDefaultAccount waits for the default ServiceAccount if a new pod uses it. In a new namespace the account
// may not exist yet, and the pod must not start without a token.
func waitForDefaultAccount(ctx context.Context, hub *journal.Hub, a kadmission.Attributes) {
	pod, ok := a.GetObject().(*core.Pod)
	if !ok || a.GetOperation() != kadmission.Create || a.GetSubresource() != "" {
		return
	}
	if name := pod.Spec.ServiceAccountName; name != "" && name != serviceaccount.DefaultServiceAccountName {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, accountWait)
	defer cancel()
	accountKey := api.Key{Resource: "serviceaccounts", Namespace: a.GetNamespace(), Name: serviceaccount.DefaultServiceAccountName}
	// Until checks again whenever one of the two resources changes. If the account does not appear, the plugin reports it.
	_ = hub.Until(ctx, func(s *journal.State) bool {
		_, exists := s.Get(accountKey)
		return exists || isTerminating(s, a.GetNamespace())
	}, accountKey.Resource, "namespaces")
}

// isTerminating reports whether a namespace is being deleted, and so gets no new account.
func isTerminating(s *journal.State, namespace string) bool {
	ns := journal.GetOrSkip[*corev1.Namespace](s, "", namespace) // a stale replica can lack a new namespace
	return ns != nil && ns.DeletionTimestamp != nil
}
