package reasons

import (
	"cmp"
	"encoding/json"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

const autoscalers = "horizontalpodautoscalers.autoscaling"

// The condition types that report a failure by being False, and by being True.
var (
	healthConditions  = []string{"Ready", "Available", "Synced", "AbleToScale", "ScalingActive", "Established", "NamesAccepted"}
	failureConditions = []string{"Failed", "Degraded", "Stalled"}
)

// failedCondition returns the first status condition that reports a failure, or nil. It covers
// custom resources and the built-in kinds whose conditions no actor explains.
func failedCondition(o api.Object) *metav1.Condition {
	var source any = o
	if custom, ok := o.(*api.Custom); ok {
		source = map[string]any{"status": custom.Object["status"]}
	} else if !slices.Contains([]string{autoscalers, api.APIServices, api.Definitions}, api.KeyOf(o).Resource) {
		return nil
	}
	var parsed struct {
		Status struct {
			Conditions []metav1.Condition `json:"conditions"`
		} `json:"status"`
	}
	// Each kind has its own Go type for conditions, so convert through JSON.
	text, err := json.Marshal(source)
	if err != nil {
		return nil
	}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return nil // a status of another shape
	}
	for _, c := range parsed.Status.Conditions {
		// An autoscaler reports ScalingDisabled while its target is scaled to zero, which is not a failure.
		unhealthy := c.Status == metav1.ConditionFalse && slices.Contains(healthConditions, c.Type) && c.Reason != "ScalingDisabled"
		hasFailed := c.Status == metav1.ConditionTrue && slices.Contains(failureConditions, c.Type)
		if unhealthy || hasFailed {
			return &c
		}
	}
	return nil
}

// refineConditions marks an otherwise healthy reason as stuck if a status condition of o reports a failure.
func refineConditions(r *messages.Reason, o api.Object) {
	if r.State != stateDone {
		return
	}
	if c := failedCondition(o); c != nil {
		why.SetState(r, stateStuck, "ConditionFailed")
		why.SetText(r, phrase.Format("has the condition %s=%s: %s", c.Type, c.Status, cmp.Or(c.Message, c.Reason, "no reason is given")))
		r.Since = why.Time(c.LastTransitionTime.Time)
	}
}
