package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
)

// autoscaler is a HorizontalPodAutoscaler for the Deployment of the same name, without a scale-down delay.
const autoscaler = `
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: %[1]s}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: %[1]s}
  maxReplicas: 5
  behavior: {scaleDown: {stabilizationWindowSeconds: 0}}
  metrics: [%[2]s]
`

const (
	customMetric = `{type: Object, object: {metric: {name: orders}, describedObject: {apiVersion: v1, kind: Service, name: custom},
    target: {type: AverageValue, averageValue: 10}}}`
	// The adapter always reports 42 for this metric, which results in three replicas.
	externalMetric = `{type: External, external: {metric: {name: my-external-metric, selector: {matchLabels: {foo: bar}}},
    target: {type: AverageValue, averageValue: 14}}}`
)

// adapter checks that the sample adapter of custom-metrics-apiserver drives autoscalers through
// custom.metrics.k8s.io and external.metrics.k8s.io.
func adapter(s site) {
	manifest, err := os.ReadFile(s.module("current", "sigs.k8s.io/custom-metrics-apiserver").file("test-adapter-deploy/testing-adapter.yaml"))
	must.Succeed(s.t, err)
	s.apply(strings.ReplaceAll(string(manifest), "REGISTRY", "kubernetes-sigs")) // as its Makefile does
	s.rolledOut("custom-metrics", "deployment/custom-metrics-apiserver")

	s.web("external", 1)
	s.web("custom", 1)
	s.apply(fmt.Sprintf(autoscaler, "external", externalMetric))
	s.apply(fmt.Sprintf(autoscaler, "custom", customMetric))
	s.await("deployment/external", "{.status.readyReplicas}", "3")

	client := s.Client().RESTClient()
	orders := proxy("custom-metrics", "custom-metrics-apiserver", "http", "/write-metrics/namespaces/default/services/custom/orders")
	for _, replicas := range []int{4, 2} {
		s.eventually("the adapter takes a value", func() error {
			return client.Post().RequestURI(orders).SetHeader("Content-Type", "application/json").
				Body([]byte(strconv.Itoa(10 * replicas))).Timeout(waitTimeout).Do(context.Background()).Error()
		})
		s.await("deployment/custom", "{.status.readyReplicas}", strconv.Itoa(replicas))
	}
}
