package kubescheme

import (
	"fmt"
	"regexp"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/kubernetes/pkg/apis/autoscaling"
	conversionsv1 "k8s.io/kubernetes/pkg/apis/autoscaling/v1"

	"github.com/troupe-sh/troupe/api/quantity"
)

// autoscalerQuantities matches the names of all quantities in a HorizontalPodAutoscaler.
var autoscalerQuantities = regexp.MustCompile(`(?i)(value|tolerance)$`)

// guardAutoscalerAnnotations rejects unsafe quantities in the annotations that carry newer fields in
// autoscaling/v1. The conversion parses them, so no check of a request's body sees them.
func guardAutoscalerAnnotations(scheme *runtime.Scheme) error {
	convert := func(from, to any, scope conversion.Scope) error {
		in, out := from.(*autoscalingv1.HorizontalPodAutoscaler), to.(*autoscaling.HorizontalPodAutoscaler)
		for _, key := range []string{autoscaling.MetricSpecsAnnotation, autoscaling.MetricStatusesAnnotation, autoscaling.BehaviorSpecsAnnotation} {
			if err := quantity.Fields(autoscalerQuantities, in.Annotations[key]); err != nil {
				return fmt.Errorf("annotation %s: %w", key, err)
			}
		}
		return conversionsv1.Convert_v1_HorizontalPodAutoscaler_To_autoscaling_HorizontalPodAutoscaler(in, out, scope)
	}
	return scheme.AddConversionFunc((*autoscalingv1.HorizontalPodAutoscaler)(nil), (*autoscaling.HorizontalPodAutoscaler)(nil), convert)
}
