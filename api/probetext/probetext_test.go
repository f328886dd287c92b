package probetext

import (
	"testing"

	"github.com/troupe-sh/troupe/api/catalog"
)

// "troupe why" classifies the messages of Killing and Unhealthy Events. The empty variant means no match, as for a
// container that is merely named "probe", an app's own output, or a probe of another kind than the one requested.
func TestKubeletsMessagesAreUnderstood(t *testing.T) {
	for message, want := range map[string]catalog.Variant{
		"Container c failed liveness probe, will be restarted": catalog.LivenessFailed,
		"Init container c failed startup probe":                catalog.StartupFailed,
		"FailedPostStartHook":                                  catalog.HookFailed,
		"Stopping container probe":                             "",
	} {
		if got := StopCause(message); got != want {
			t.Errorf("%s: got %q, want %q", message, got, want)
		}
	}
	for message, want := range map[string]catalog.Variant{
		"Liveness probe failed: HTTP probe failed with statuscode: 401": catalog.ProbeRejected,
		"Liveness probe failed: HTTP probe failed with statuscode: 503": catalog.ProbeServerError,
		"Liveness probe failed: connect: connection refused":            catalog.ProbeRefused,
		"Liveness probe failed: context deadline exceeded":              catalog.ProbeTimedOut,
		"Liveness probe failed: the app printed statuscode: 401":        "",
		"Startup probe failed: context deadline exceeded":               "",
	} {
		if result, _ := Result("Liveness", message); Classify(result) != want {
			t.Errorf("%s: got %q, want %q", message, Classify(result), want)
		}
	}
}
