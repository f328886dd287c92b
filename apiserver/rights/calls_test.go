package rights

import (
	"strconv"
	"testing"

	"k8s.io/apiserver/pkg/authentication/serviceaccount"
)

func TestTheServiceAccountsOfANamespaceShareTheirCalls(t *testing.T) {
	judge := New(Config{})
	var ends []func()
	for _, namespace := range []string{"shop", "blog"} {
		for i := range 10 * maxTenantCalls {
			end, err := judge.Viewer(t.Context(), serviceaccount.UserInfo(namespace, strconv.Itoa(i), "")).BeginCall()
			if (err == nil) != (i < maxTenantCalls) {
				t.Fatalf("call %d of %s: %v", i, namespace, err)
			}
			if err == nil {
				ends = append(ends, end)
			}
		}
	}
	for _, end := range ends {
		end()
	}
	if left := judge.calls.byUser.Total() + judge.calls.byTenant.Total(); left != 0 {
		t.Errorf("%d calls are still counted", left)
	}
}
