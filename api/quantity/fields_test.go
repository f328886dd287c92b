package quantity_test

import (
	"errors"
	"testing"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	"k8s.io/kubernetes/pkg/apis/autoscaling"

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/quantity"
)

func TestAnAutoscalersAnnotationsAreChecked(t *testing.T) {
	for _, c := range []struct {
		key, text string
		want      error
	}{
		{autoscaling.MetricSpecsAnnotation, `[{"pods": {"metricName": "1e-9999", "targetAverageValue": "5"}}]`, nil},
		{autoscaling.MetricSpecsAnnotation, `[{"pods": {"targetAverageValue": "1e-9999"}}]`, quantity.ErrEndless},
		{autoscaling.MetricStatusesAnnotation, `[{"PODS": {"CURRENTAVERAGEVALUE": 1e-9999}}]`, quantity.ErrEndless},
		{autoscaling.BehaviorSpecsAnnotation, `{"scaleUp": {"tolerance": "1e-9999"}}`, quantity.ErrEndless},
	} {
		var in autoscalingv1.HorizontalPodAutoscaler
		in.Annotations = map[string]string{c.key: c.text}
		if err := kubescheme.Scheme.Convert(&in, &autoscaling.HorizontalPodAutoscaler{}, nil); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.text, err, c.want)
		}
	}
}
