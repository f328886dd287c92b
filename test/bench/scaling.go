package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// The pod uses all the CPU that its limit allows, so doubling the limit doubles the load.
const (
	scaled = `metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      nodeName: localhost
      hostNetwork: true
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: "troupe-test:1", args: [stress, --cpus, "1"], resources: {limits: {cpu: 100m}}}]
`
	scaler = `metadata: {name: %[1]s}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: %[1]s}
  maxReplicas: 2
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 120}}}]
`
)

// scaling measures how soon a HorizontalPodAutoscaler requests a second pod after the load doubles.
func scaling(b *bench) {
	k := startKubernetes(b, builtKubernetes(b), "node", lab.Image(b, "troupe-test"))
	k.serveMetrics(b)
	theirs := timeScaleUps(b, k.client)
	k.stop()
	h := lab.Start(b, lab.Options{Name: "localhost", Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	ours := timeScaleUps(b, h.Client())
	span := func(all []time.Duration) string {
		return fmt.Sprintf("%.1f to %.1fs", slices.Min(all).Seconds(), slices.Max(all).Seconds())
	}
	b.add(figure{
		what: "load doubles → scaled, 3 tries", ours: span(ours), baseline: "Kubernetes " + span(theirs),
		ratio: fmt.Sprintf("%.2f", slices.Max(ours).Seconds()/slices.Max(theirs).Seconds()), limit: "≤ 15s", missed: slices.Max(ours) > 15*time.Second,
	})
}

func timeScaleUps(b *bench, c *kubernetes.Clientset) (took []time.Duration) {
	ctx, names := context.Background(), []string{"one", "two", "three"}
	wants := func(name string, pods int32) {
		lab.Promptly(b, 2*waitTimeout, fmt.Sprintf("%d pods of %s are wanted", pods, name), func() error {
			time.Sleep(50 * time.Millisecond)
			a, err := c.AutoscalingV2().HorizontalPodAutoscalers("default").Get(ctx, name, metav1.GetOptions{})
			if err == nil && a.Status.DesiredReplicas != pods {
				err = fmt.Errorf("%+v", a.Status)
			}
			return err
		})
	}
	for _, name := range names {
		b.post(c, "/apis/apps/v1/namespaces/default/deployments", fmt.Sprintf(scaled, name))
		b.post(c, "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers", fmt.Sprintf(scaler, name))
	}
	for round, name := range names {
		wants(name, 1)
		pods, err := c.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=" + name})
		must.Succeed(b, err)
		time.Sleep(time.Duration(round) * 7 * time.Second) // vary the phase within the autoscalers' periods of 5 s and 15 s
		from := time.Now()
		_, err = c.CoreV1().Pods("default").Patch(ctx, pods.Items[0].Name, types.StrategicMergePatchType,
			[]byte(`{"spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "200m"}}}]}}`), metav1.PatchOptions{}, "resize")
		must.Succeed(b, err)
		wants(name, 2)
		took = append(took, time.Since(from))
		must.Succeed(b, c.AppsV1().Deployments("default").Delete(ctx, name, metav1.DeleteOptions{}))
	}
	return took
}
