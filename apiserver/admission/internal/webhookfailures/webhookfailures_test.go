package webhookfailures

import (
	"errors"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/util/webhook"
)

// The cases are consecutive requests. The booleans tell whether the webhook is reported as failing right after the
// request, and a minute later. A single failure is soon forgotten, and a success for the same resource ends the report.
// The requests are 10 seconds (briefOutage) apart. One failure is reported for 30 seconds, and failures that span 10
// seconds for 5 minutes.
func TestWebhookFailuresEnd(t *testing.T) {
	failure := apierrors.NewInternalError(&webhook.ErrCallingWebhook{WebhookName: "a.example", Reason: errors.New("refused")})
	const mutatingHooks = "mutatingwebhookconfigurations.admissionregistration.k8s.io"
	var w Tracker
	now := time.Now()
	for _, c := range []struct {
		name, resource      string
		err                 error
		now, afterOneMinute bool
	}{
		{"a denial", "pods", errors.New("denied the request: " + failure.Error()), false, false},
		{"one failure", "pods", failure, true, false},
		{"lasting failures", "pods", failure, true, true},
		{"an unrelated write", "secrets", nil, true, true},
		{"a success", "pods", nil, false, false},
	} {
		now = now.Add(briefOutage)
		// The 1 is the revision of the cluster state, which does not matter here.
		w.Record(mutatingHooks, RequestClass{Resource: c.resource}, c.err, 1, now)
		if f := w.byWebhook[webhookID{mutatingHooks, "a.example"}]; f.isCurrent(now) != c.now || f.isCurrent(now.Add(time.Minute)) != c.afterOneMinute {
			t.Errorf("after %s: got %+v, want it reported now=%t, after one minute=%t", c.name, f, c.now, c.afterOneMinute)
		}
	}
}
