package main

import (
	"context"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

func deployment(name string, replicas int32, spec corev1.PodSpec) *appsv1.Deployment {
	return &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: appsv1.DeploymentSpec{
		Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}}, Spec: spec},
	}}
}

// rollout replaces 50 pods with maxSurge 5, maxUnavailable 0 and a readiness delay of one second. The theoretical
// minimum is ten waves of one second each.
func rollout(b *bench) {
	const replicas, surge = 50, 5
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	p := newPodBench(b, h)
	d := deployment("web", replicas, serving())
	d.Spec.Template.Spec.Containers[0].ReadinessProbe.InitialDelaySeconds = 1
	d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(surge)), MaxUnavailable: new(intstr.FromInt32(0))}
	_, err := p.client.AppsV1().Deployments("default").Create(context.Background(), d, metav1.CreateOptions{})
	must.Succeed(b, err)
	var took []time.Duration
	for round := range 3 {
		h.Troupe("rollout", "status", "deployment", "web", "--timeout=2m")
		until, stop := p.startWatch()
		d.Spec.Template.Labels["round"] = strconv.Itoa(round)
		from, fresh := time.Now(), map[string]bool{}
		_, err := p.client.AppsV1().Deployments("default").Update(context.Background(), d, metav1.UpdateOptions{})
		must.Succeed(b, err)
		took = append(took, until("all new pods are Ready", func(o *corev1.Pod, _ bool) bool {
			if ready(o) && o.Labels["round"] == strconv.Itoa(round) {
				fresh[o.Name] = true
			}
			return len(fresh) == replicas
		}).Sub(from))
		stop()
	}
	b.ratio("a rollout of 50 pods", took, "on paper", []time.Duration{replicas / surge * time.Second}, 1.2)
}
