package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	mixedNamespaces = 10
	mixedVolumeSize = "64Mi"
)

// appType describes similar apps of the mixed workload.
type appType struct {
	name                string
	apps, replicas      int
	readiness, liveness *corev1.Probe
	stateful            bool // a StatefulSet with a PVC for each pod
}

func (t appType) probes() []*corev1.Probe {
	return slices.DeleteFunc([]*corev1.Probe{t.readiness, t.liveness}, func(p *corev1.Probe) bool { return p == nil })
}

// The probes have Kubernetes' default period.
var (
	tcpProbe  = &corev1.Probe{PeriodSeconds: 10, ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(8080)}}}
	httpProbe = &corev1.Probe{PeriodSeconds: 10, ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt32(8080)}}}
)

// appTypes adds up to 25 apps with 100 pods, of which 20 have a volume and 50 have probes.
var appTypes = []appType{
	{name: "db", apps: 5, replicas: 4, stateful: true, readiness: tcpProbe, liveness: tcpProbe},
	{name: "web", apps: 5, replicas: 6, readiness: httpProbe, liveness: httpProbe},
	{name: "worker", apps: 5, replicas: 6},
	{name: "tool", apps: 10, replicas: 2},
}

// mixedWorkload is wholeNode for many different apps, each with a Service.
func mixedWorkload(b *bench) {
	s := startNodes(b, "mixed-")
	apps := b.mixedApps()
	pods := countPods(apps)
	s.prepareMixedApps(apps)
	s.compare(fmt.Sprintf("mixed workload: %d pods of %d apps created → Ready", pods, len(apps)), 1, 0, func(n *node) time.Duration {
		defer n.profile("start", "profile?seconds=10")()
		from := time.Now()
		n.startMixedApps(apps)
		return time.Since(from)
	})
	s.compareIdle(idlePeriod{what: "with probes but no traffic", profile: "heap", pods: pods})
	s.ours.profile("idle", "profile?seconds=20")() // after the period, because profiling takes CPU time
}

// mixedApps returns the type of each app.
func (b *bench) mixedApps() (apps []appType) {
	for _, t := range appTypes {
		t.replicas = b.scaled(t.replicas)
		apps = append(apps, slices.Repeat([]appType{t}, b.scaled(t.apps))...)
	}
	return apps
}

func countPods(apps []appType) (pods int) {
	for _, t := range apps {
		pods += t.replicas
	}
	return pods
}

// prepareMixedApps creates the namespaces and volumes that the apps need.
func (s nodeSet) prepareMixedApps(apps []appType) {
	for _, t := range apps {
		if t.stateful {
			s.theirs.createHostVolumes(t.replicas)
		}
	}
	s.each((*node).createNamespaces)
}

// startMixedApps returns when all their pods are Ready.
func (n *node) startMixedApps(apps []appType) {
	for i, t := range apps {
		n.createMixedApp(i, t)
	}
	n.awaitReady(countPods(apps))
}

func mixedNamespace(app int) string { return fmt.Sprint("team", app%mixedNamespaces) }

// createNamespaces returns when the namespaces of the mixed workload accept pods.
func (n *node) createNamespaces() {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	for i := range mixedNamespaces {
		name := mixedNamespace(i)
		n.b.post(n.client, "/api/v1/namespaces", "metadata: {name: "+name+"}")
		lab.Eventually(n.b, waitTimeout, name+" has its default ServiceAccount", func() error {
			_, err := n.client.CoreV1().ServiceAccounts(name).Get(ctx, "default", metav1.GetOptions{})
			return err
		})
	}
}

// createHostVolumes creates PersistentVolumes for Kubernetes, which has no provisioner. The node has its own /var/lib.
func (n *node) createHostVolumes(count int) {
	for range count {
		n.b.post(n.client, "/api/v1/persistentvolumes", `metadata: {generateName: data-}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: `+mixedVolumeSize+`}
  hostPath: {path: /var/lib/volumes, type: DirectoryOrCreate}`)
	}
}

func (n *node) createMixedApp(i int, t appType) {
	pod := confinedSpec()
	c := &pod.Containers[0]
	c.Args = []string{"serve"}
	c.ReadinessProbe, c.LivenessProbe = t.readiness, t.liveness
	app := deployment(fmt.Sprint(t.name, i), int32(t.replicas), pod)
	n.createService(mixedNamespace(i), app)
	if t.stateful {
		n.createStatefulSet(mixedNamespace(i), app)
	} else {
		n.createDeployment(mixedNamespace(i), app)
	}
}

// createStatefulSet runs the pods of app with a PVC each.
func (n *node) createStatefulSet(namespace string, app *appsv1.Deployment) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	pvc := corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data"}}
	pvc.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	pvc.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(mixedVolumeSize)}
	template := app.Spec.Template.DeepCopy()
	template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: pvc.Name, MountPath: "/data"}}
	_, err := n.client.AppsV1().StatefulSets(namespace).Create(ctx, &appsv1.StatefulSet{
		ObjectMeta: app.ObjectMeta,
		Spec: appsv1.StatefulSetSpec{
			Replicas: app.Spec.Replicas, Selector: app.Spec.Selector, Template: *template, ServiceName: app.Name,
			PodManagementPolicy: appsv1.ParallelPodManagement, VolumeClaimTemplates: []corev1.PersistentVolumeClaim{pvc},
		},
	}, metav1.CreateOptions{})
	must.Succeed(n.b, err)
}

// awaitReady waits until that many pods, in all namespaces, have become Ready.
func (n *node) awaitReady(want int) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*waitTimeout)
	defer cancel()
	w, err := n.client.CoreV1().Pods("").Watch(ctx, metav1.ListOptions{ResourceVersion: "0"}) // starts with the existing pods
	must.Succeed(n.b, err)
	defer w.Stop()
	names := sets.New[string]()
	for e := range w.ResultChan() {
		if pod, ok := e.Object.(*corev1.Pod); ok && ready(pod) {
			names.Insert(pod.Name)
		}
		if names.Len() == want {
			return
		}
	}
	n.b.Fatalf("%s: the watch ended with %d of %d pods Ready: %v", n.name, names.Len(), want, sets.List(names))
}
