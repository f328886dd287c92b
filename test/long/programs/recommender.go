package main

import (
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/internal/must"
)

// memoryHog is a Deployment that uses memory without requesting any, and its VerticalPodAutoscaler.
const memoryHog = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: hungry}
spec:
  selector: {matchLabels: {app: hungry}}
  template:
    metadata: {labels: {app: hungry}}
    spec:
      nodeSelector: {kubernetes.io/hostname: %s}
      containers: [{name: hungry, image: "troupe-test:1", args: [memory, %s]}]
---
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: hungry}
spec:
  targetRef: {apiVersion: apps/v1, kind: Deployment, name: hungry}
  updatePolicy: {updateMode: "Off"}
`

// recommender checks that the VerticalPodAutoscaler recommender learns a pod's usage from the agents' built-in
// metrics.
func recommender(s site) {
	held := resource.MustParse("400Mi") // well above the 250Mi that it recommends without metrics
	m := s.module("current", "k8s.io/autoscaler/vertical-pod-autoscaler")
	s.Troupe("apply", "-f", m.file("deploy/vpa-v1-crd-gen.yaml"), "-f", m.file("deploy/vpa-rbac.yaml"), "-f", m.file("deploy/recommender-deployment.yaml"))
	s.rolledOut("kube-system", "deployment/vpa-recommender")
	s.apply(fmt.Sprintf(memoryHog, s.hosts[len(s.hosts)-1].Name, &held))
	s.rolledOut("default", "deployment/hungry")

	s.awaitResponse("what the pod holds is recommended", "/apis/autoscaling.k8s.io/v1/namespaces/default/verticalpodautoscalers/hungry", func(body []byte) error {
		var vpa struct {
			Status struct {
				Recommendation struct {
					ContainerRecommendations []struct{ Target corev1.ResourceList }
				}
			}
		}
		must.Succeed(s.t, json.Unmarshal(body, &vpa))
		for _, c := range vpa.Status.Recommendation.ContainerRecommendations {
			if got := c.Target.Memory().Value(); got >= held.Value() && got < 2*held.Value() {
				return nil
			}
		}
		return fmt.Errorf("want %s and a margin: %s", &held, body)
	})
}
