package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/lab"
)

// Its pod uses all the CPU that its limit allows: with twice the limit, the load doubles.
const scaled = `apiVersion: apps/v1
kind: Deployment
metadata: {name: work}
spec:
  selector: {matchLabels: {app: work}}
  template:
    metadata: {labels: {app: work}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: "troupe-test:1", args: [stress, --cpus, "1"], resources: {limits: {cpu: 100m}}}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: %s}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: work}
  maxReplicas: 2
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 120}}}]
`

// scaling measures how soon a load that doubles gets a second pod.
func scaling(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	name := "" // another in each round: what was recommended is remembered by it
	until := func(what string, so func(autoscalingv2.HorizontalPodAutoscalerStatus) bool) {
		lab.Eventually(b, patience, what, func() error {
			a, err := h.Client().AutoscalingV2().HorizontalPodAutoscalers("default").Get(context.Background(), name, metav1.GetOptions{})
			if err == nil && !so(a.Status) {
				err = fmt.Errorf("%+v", a.Status)
			}
			return err
		})
	}
	var worst time.Duration
	for round := range 3 {
		name = fmt.Sprint("round", round)
		h.TroupeIn(fmt.Sprintf(scaled, name), "apply", "-f", "-")
		until("one pod is enough", func(s autoscalingv2.HorizontalPodAutoscalerStatus) bool { return s.DesiredReplicas == 1 })
		pod := strings.TrimSpace(h.Troupe("get", "pods", "-o", "name"))
		time.Sleep(time.Duration(round) * 2 * time.Second) // at another moment between two of its looks
		from := time.Now()
		h.Troupe("patch", pod, "--subresource=resize", "-p", `{"spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "200m"}}}]}}`)
		until("two are wanted", func(s autoscalingv2.HorizontalPodAutoscalerStatus) bool { return s.DesiredReplicas == 2 })
		worst = max(worst, time.Since(from))
		h.TroupeIn(fmt.Sprintf(scaled, name), "delete", "--cascade=foreground", "-f", "-")
	}
	b.within("load doubles → scaled, worst of 3", worst, 15*time.Second)
}
