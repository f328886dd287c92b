package rules

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/rolledback"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// unsettledStatus selects the objects whose status shows that they wait for something. Their actors know for what.
func unsettledStatus(v view.View, o api.Object) []rule.Finding {
	if changing := o.GetDeletionTimestamp() != nil || rolledback.Is(o); changing || graph.HasWorkload(o) {
		return rule.ExamineIf(changing)
	}
	switch o := o.(type) {
	case *corev1.Node:
		return rule.ExamineIf(o.Spec.Unschedulable || !nodecondition.IsReady(o))
	case *batchv1.Job:
		return rule.ExamineIf(!judge.JobHas(o, batchv1.JobComplete) && !judge.JobHas(o, batchv1.JobSuspended))
	case *corev1.Service:
		return rule.ExamineIf(lacksEndpoints(v, o))
	}
	return rule.ExamineIf(judge.LacksReplicas(o))
}

const autoscalers = "horizontalpodautoscalers.autoscaling"

// metricsDelay is how long an autoscaler normally lacks the metrics of new pods.
const metricsDelay = 2 * time.Minute

// noUtilizationReasons are those of an autoscaler whose pods lack resource requests, or are not ready.
var noUtilizationReasons = []string{"FailedGetResourceMetric", "FailedGetContainerResourceMetric"}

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

func failedConditions(v view.View, o api.Object) []rule.Finding {
	c := failedCondition(o)
	if c == nil || v.Reason.State != rule.Done {
		return nil
	}
	r := why.Stuck(catalog.ConditionFailed, "has the condition %s=%s: %s", c.Type, c.Status, cmp.Or(c.Message, c.Reason, "no reason is given"))
	if c.Type == "ScalingActive" { // the autoscaler's target keeps its replicas
		awaitsMetrics := v.Now.Sub(c.LastTransitionTime.Time).Abs() < metricsDelay
		if awaitsMetrics || slices.Contains(noUtilizationReasons, c.Reason) {
			judge.Limit(rule.Info, r)
			return rule.Causes(rule.Notice, why.Of("its status", r))
		}
		why.Warn(r)
	}
	return rule.Restate(v.Reason, since(c.LastTransitionTime.Time, r))
}

func since(t time.Time, r *messages.Reason) *messages.Reason { return why.Since(r, t, time.Time{}) }

// about makes an object the subject of r.
func about(key api.Key, r *messages.Reason) *messages.Reason {
	r.Resource, r.Namespace, r.Name = key.Resource, key.Namespace, key.Name
	return r
}

func first[T any](n int, all []T) []T { return all[:min(len(all), n)] }
