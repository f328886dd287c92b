package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	deploymentutil "k8s.io/kubernetes/pkg/controller/deployment/util"

	"github.com/troupe-sh/troupe/internal/must"
)

const (
	fewPods  = 10
	manyPods = 100
)

// wholeNode gives the same work to each node of a nodeSet, and counts all its processes.
func wholeNode(b *bench) {
	s := startNodes(b, "whole-node-")
	few, many := b.scaled(fewPods), b.scaled(manyPods)
	s.each(func(n *node) {
		app := deployment("app", 0, confinedSpec())
		n.createDeployment("default", app)
		n.createService("default", app)
		n.scaleApp(few)
	})
	s.compare("whole node: pod created → Ready", 9, 0.11, func(n *node) time.Duration { return n.timePodStart(few) })
	s.compareIdle(idlePeriod{what: fmt.Sprint(few, " idle pods"), profile: "few-pods", pods: few, cpuLimit: 0.14, memoryLimit: 0.17})
	s.compare(fmt.Sprintf("  scaling from %d to %d pods", few, many), 1, 0, func(n *node) time.Duration { return n.scaleApp(many) })
	s.compareIdle(idlePeriod{what: fmt.Sprint(many, " idle pods"), profile: "many-pods", pods: many, memoryOnly: true, memoryLimit: 0.31})
	s.compare(fmt.Sprintf("  rolling update of %d pods", many), 3, 0.22, func(n *node) time.Duration {
		return n.patchApp(fmt.Sprintf(`{"spec": {"template": {"metadata": {"labels": {"version": "%d"}}}}}`, time.Now().UnixMilli()))
	})
	s.each(func(n *node) { n.scaleApp(few) })
	s.compareAPI(few)
}

// confinedSpec returns an idle pod with the seccomp filter that only Troupe would apply by default.
func confinedSpec() corev1.PodSpec {
	s := spec()
	s.SecurityContext = &corev1.PodSecurityContext{SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}}
	return s
}

// timePodStart starts one more pod beside those that are running, and removes it.
func (n *node) timePodStart(running int) time.Duration {
	// kubelet polls its containers each second, so the previous removal must not determine the phase.
	// Every node gets the pause, so that each starts from an idle host.
	time.Sleep(rand.N(time.Second))
	pod, took := n.createWith(confinedSpec())
	must.Succeed(n.b, n.api.Delete(context.Background(), pod.Name, metav1.DeleteOptions{}))
	n.awaitPodCount(running)
	return took
}

func (n *node) createDeployment(namespace string, app *appsv1.Deployment) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	_, err := n.client.AppsV1().Deployments(namespace).Create(ctx, app, metav1.CreateOptions{})
	must.Succeed(n.b, err)
}

func (n *node) createService(namespace string, app *appsv1.Deployment) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	_, err := n.client.CoreV1().Services(namespace).Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: app.Name},
		Spec:       corev1.ServiceSpec{Selector: app.Spec.Selector.MatchLabels, Ports: []corev1.ServicePort{{Port: 8080}}},
	}, metav1.CreateOptions{})
	must.Succeed(n.b, err)
}

func (n *node) scaleApp(pods int) time.Duration {
	return n.patchApp(fmt.Sprintf(`{"spec": {"replicas": %d}}`, pods))
}

// patchApp changes the Deployment, and returns the time until its rollout is complete, as "kubectl rollout status"
// defines that. It then waits for the old pods to go, so that they do not slow the other nodes.
func (n *node) patchApp(patch string) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), 5*waitTimeout)
	defer cancel()
	deployments := n.client.AppsV1().Deployments("default")
	from := time.Now()
	app, err := deployments.Patch(ctx, "app", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	must.Succeed(n.b, err)
	w, err := deployments.Watch(ctx, metav1.SingleObject(app.ObjectMeta))
	must.Succeed(n.b, err)
	defer w.Stop()
	for e := range w.ResultChan() {
		if d, ok := e.Object.(*appsv1.Deployment); ok && deploymentutil.DeploymentComplete(d, &d.Status) {
			took := time.Since(from)
			n.awaitPodCount(int(*d.Spec.Replicas))
			return took
		}
	}
	n.b.Fatalf("%s: the watch ended after %s, before the rollout of %s was complete", n.name, round(time.Since(from)), patch)
	return 0
}
