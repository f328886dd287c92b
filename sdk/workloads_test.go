package sdk

import (
	"encoding/json"
	"errors"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// Each workload has generation 2, which its controller has observed, and wants two pods. A row's JSON overrides that.
func TestRolloutObstacle(t *testing.T) {
	const (
		base     = `{"metadata":{"generation":2},"spec":{"replicas":2},"status":{"observedGeneration":2,"replicas":2,"desiredNumberScheduled":2}}`
		timedOut = `"conditions":[{"type":"Progressing","reason":"ProgressDeadlineExceeded"}]`
	)
	for _, c := range []struct {
		object         Object
		json, obstacle string
		err            error
	}{
		{&appsv1.Deployment{}, `{"status":{"availableReplicas":2}}`, "0 of 2 pods are updated", nil},
		{&appsv1.Deployment{}, `{"status":{"replicas":3,"updatedReplicas":2,"availableReplicas":2}}`, "3 pods exist instead of 2", nil},
		{&appsv1.Deployment{}, `{"status":{"updatedReplicas":2,"availableReplicas":1}}`, "1 of 2 pods are available", nil},
		{&appsv1.Deployment{}, `{"status":{"updatedReplicas":2,"availableReplicas":2}}`, "", nil},
		{&appsv1.Deployment{}, `{"status":{` + timedOut + `}}`, "", ErrRolloutFailed},
		{&appsv1.Deployment{}, `{"status":{"observedGeneration":1,` + timedOut + `}}`, "the controller has not seen the latest change", nil},
		{&appsv1.StatefulSet{}, `{"status":{"updatedReplicas":1,"availableReplicas":2}}`, "1 of 2 pods are updated", nil},
		{&appsv1.StatefulSet{}, `{"spec":{"updateStrategy":{"rollingUpdate":{"partition":1}}},"status":{"updatedReplicas":1,"availableReplicas":2}}`, "", nil},
		{&appsv1.DaemonSet{}, `{"status":{"updatedNumberScheduled":2,"numberAvailable":2}}`, "", nil},
		{&appsv1.DaemonSet{}, `{"metadata":{"annotations":{"troupe.sh/rolled-back":"{\"generation\":2}"}}}`, "", ErrRolloutFailed},
		{&appsv1.DaemonSet{}, `{"metadata":{"annotations":{"troupe.sh/rolled-back":"{\"generation\":1}"}}}`, "0 of 2 pods are updated", nil},
		{&corev1.Pod{}, `{}`, "", ErrBadRequest},
	} {
		if err := errors.Join(json.Unmarshal([]byte(base), c.object), json.Unmarshal([]byte(c.json), c.object)); err != nil {
			t.Fatal(err)
		}
		if obstacle, err := rolloutObstacle("workload", c.object); obstacle != c.obstacle || !errors.Is(err, c.err) {
			t.Errorf("%T %s: got %q, %v; want %q, %v", c.object, c.json, obstacle, err, c.obstacle, c.err)
		}
	}
}
