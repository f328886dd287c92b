package liveness

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// There are four timeouts. silence (by default 4s, at least 2s) is how long a node may miss heartbeats. unreachable and
// notReady (30s) are how long pods stay on a node with that taint. lease (15s, or 90s at another site) is how long a
// node may run at-most-once pods without a response from the leader.

// A Node's annotations override the cluster's failure timeouts (Patience). Describe lists the result with the source
// of each override, and is empty if there is none. An upgrade raises shorter timeouts to its own, up to five minutes.
func TestTimeoutsOfANode(t *testing.T) {
	cluster := Patience{Unreachable: 10 * time.Minute}
	for want, annotations := range map[string]map[string]string{
		"": nil,
		"silence 4s, unreachable 10m, notReady 30s, lease 1m30s (the default at another site)": {OtherSiteAnnotation: "true"},
		"silence 4s, unreachable 1h (set by troupe.sh/failure-unreachable), notReady 30s, lease 20s (set by troupe.sh/failure-lease)": {
			OtherSiteAnnotation: "true", UnreachableAnnotation: "1h", LeaseAnnotation: "20s",
		},
		"silence 4s (troupe.sh/failure-silence is invalid), unreachable 10m, notReady 2m (set by troupe.sh/failure-not-ready), lease 15s": {
			SilenceAnnotation: "1s", NotReadyAnnotation: "120s",
		},
		"silence 2m (set by troupe.sh/failure-silence), unreachable 10m, notReady 1m (while the node is being upgraded), lease 1m (while the node is being upgraded)": {
			SilenceAnnotation: "2m", UpgradeAnnotation: "1m",
		},
		"silence 5m (while the node is being upgraded), unreachable 10m, notReady 5m (while the node is being upgraded), lease 5m (while the node is being upgraded)": {
			UpgradeAnnotation: "24h",
		},
	} {
		if got := cluster.Describe(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: annotations}}); got != want {
			t.Errorf("%v: %q, want %q", annotations, got, want)
		}
	}
}

// An invalid value that is already stored must not block other updates of the Node, or its own removal.
func TestOnlyChangedTimeoutsAreValidated(t *testing.T) {
	for _, value := range []string{"", "30", "soon", "-1m", "4s", "6m"} {
		invalid := map[string]string{LeaseAnnotation: value}
		if errs := ValidateTimeouts(nil, invalid); len(errs) != 1 || !strings.Contains(errs[0].Error(), "between 5s and 5m,") {
			t.Errorf("unexpected validation result for %q: %v", value, errs)
		}
		if errs := append(ValidateTimeouts(invalid, invalid), ValidateTimeouts(invalid, nil)...); len(errs) > 0 {
			t.Errorf("%q is kept or removed: %v", value, errs)
		}
	}
}
