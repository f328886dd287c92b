//go:build integration && long

package churn_test

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/test/e2e"
)

// idLabel identifies a pod whose name a Job generates.
const idLabel = "id"

const sharedObjects = `
apiVersion: v1
kind: Service
metadata: {name: server}
spec: {selector: {app: server}, ports: [{port: 8080}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {greeting: hello}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
`

// variant is a kind of short pod. Each has its own network, a service account token and a log.
type variant struct {
	name     string
	script   string
	asJob    bool
	edit     func(*corev1.PodSpec)  // optional
	deleteAt func(*corev1.Pod) bool // the state in which the pod is deleted
}

var (
	succeeded = e2e.InPhase(corev1.PodSucceeded)
	plain     = variant{name: "plain", script: "true", deleteAt: succeeded}
	// Each of these runs once in ten pods, and the rest are plain.
	variants = []variant{
		{name: "job", script: "true", asJob: true, deleteAt: succeeded},
		{name: "failing", script: "false", deleteAt: e2e.InPhase(corev1.PodFailed)},
		{name: "server", script: "trap exit TERM; httpd -f -p 8080 & wait", edit: addProbe, deleteAt: e2e.IsReady},
		{name: "volumes", script: "tee /scratch/out /data/out </greeting", edit: addVolumes, deleteAt: succeeded},
	}
)

func variantOf(number int) variant {
	if i := number % 10; i < len(variants) {
		return variants[i]
	}
	return plain
}

func (v variant) template(id string) corev1.PodTemplateSpec {
	spec := corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever,
		Containers: []corev1.Container{{
			Name: "main", Image: "busybox", ImagePullPolicy: corev1.PullNever,
			Command: []string{"sh", "-c", "echo started; " + v.script},
		}},
	}
	if v.edit != nil {
		v.edit(&spec)
	}
	labels := map[string]string{"app": v.name, idLabel: id}
	return corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: spec}
}

func addProbe(spec *corev1.PodSpec) {
	spec.Containers[0].ReadinessProbe = &corev1.Probe{
		ProbeHandler:  corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(8080)}},
		PeriodSeconds: 1,
	}
}

func addVolumes(spec *corev1.PodSpec) {
	configMap := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "settings"}}
	spec.Volumes = []corev1.Volume{
		{Name: "settings", VolumeSource: corev1.VolumeSource{ConfigMap: configMap}},
		{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}},
	}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{
		{Name: "settings", MountPath: "/greeting", SubPath: "greeting"},
		{Name: "scratch", MountPath: "/scratch"},
		{Name: "data", MountPath: "/data"},
	}
}
