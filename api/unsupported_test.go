package api_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/strategy"
)

// Among many supported fields, the spec has one that Troupe ignores (warned) and two that it rejects (refused). Exactly
// those must be reported, in a pod and in templates.
func TestUnsupported(t *testing.T) {
	// newPod (api_test.go) applies Kubernetes' defaults and validation. template has one nginx container.
	plain, err := newPod("default", template, owner)
	if err != nil {
		t.Fatal(err)
	}
	if warnings, errs := api.Unsupported(plain); len(warnings)+len(errs) > 0 {
		t.Errorf("a plain pod, filled in, gives %v %v", warnings, errs)
	}
	one := resource.NewQuantity(1, resource.BinarySI)
	p := &corev1.Pod{Spec: corev1.PodSpec{
		EphemeralContainers: []corev1.EphemeralContainer{{
			EphemeralContainerCommon: corev1.EphemeralContainerCommon{VolumeDevices: []corev1.VolumeDevice{{}}, SecurityContext: &corev1.SecurityContext{SELinuxOptions: &corev1.SELinuxOptions{}, WindowsOptions: &corev1.WindowsSecurityContextOptions{RunAsUserName: new("u")}}},
			TargetContainerName:      "x",
		}},
		InitContainers:        []corev1.Container{{Name: "init", RestartPolicy: ptr.To(corev1.ContainerRestartPolicyAlways), Resources: corev1.ResourceRequirements{Claims: []corev1.ResourceClaim{{Name: "r"}}}}},
		ServiceAccountName:    "default",
		PriorityClassName:     "high",
		HostUsers:             ptr.To(true),
		ActiveDeadlineSeconds: ptr.To(int64(5)),
		OS:                    &corev1.PodOS{Name: corev1.Linux},
		Volumes: []corev1.Volume{
			{Name: "a", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: one}}},
			{Name: "b", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{}}},
			{Name: "c", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{Secret: &corev1.SecretProjection{}}, {ServiceAccountToken: &corev1.ServiceAccountTokenProjection{}}}}}},
			{Name: "d", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory, SizeLimit: one}}},
		},
		Containers: []corev1.Container{
			{Name: "x", LivenessProbe: &corev1.Probe{}, Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceCPU: *one, corev1.ResourceEphemeralStorage: *one}}, Env: []corev1.EnvVar{{Name: "A", Value: "1"}, {Name: "B", ValueFrom: &corev1.EnvVarSource{FileKeyRef: &corev1.FileKeySelector{Key: "k"}}}, {Name: "C", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.name"}}}}},
			{Name: "y", Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceCPU: *one}}, EnvFrom: []corev1.EnvFromSource{{}}, Lifecycle: &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{}, PostStart: &corev1.LifecycleHandler{}}},
		},
	}}
	rc := &corev1.ReplicationController{Spec: corev1.ReplicationControllerSpec{Template: &corev1.PodTemplateSpec{Spec: p.Spec}}}

	warned := []string{"ephemeralContainers[0].securityContext.windowsOptions"}
	refused := []string{"containers[0].env[1].valueFrom.fileKeyRef"}
	for o, prefix := range map[api.Object]string{
		p: "spec.", rc: "spec.template.spec.",
		&appsv1.ReplicaSet{Spec: appsv1.ReplicaSetSpec{Template: *rc.Spec.Template}}: "spec.template.spec.",
		&appsv1.Deployment{Spec: appsv1.DeploymentSpec{Template: *rc.Spec.Template}}: "spec.template.spec.",
	} {
		warnings, errs := api.Unsupported(o)
		got, want := map[string]bool{}, map[string]bool{}
		for _, w := range warnings {
			at, _, _ := strings.Cut(w, ": ")
			got["warned "+at] = true
		}
		for _, e := range errs {
			got["refused "+e.Field] = true
		}
		for _, f := range warned {
			want["warned "+prefix+f] = true
		}
		for _, f := range refused {
			want["refused "+prefix+f] = true
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Error(d)
		}
	}
}

// Kubernetes disables the feature gate for stopSignal by default.
func TestAStopSignalIsNotDropped(t *testing.T) {
	podWithStopSignal := func(os *corev1.PodOS, s corev1.Signal) (*corev1.Pod, error) {
		p := &corev1.PodTemplateSpec{Spec: corev1.PodSpec{OS: os, Containers: []corev1.Container{{
			Name: "web", Image: "nginx", Lifecycle: &corev1.Lifecycle{StopSignal: &s},
		}}}}
		return newPod("default", p, owner)
	}
	linux := &corev1.PodOS{Name: corev1.Linux}
	p, err := podWithStopSignal(linux, corev1.SIGUSR1)
	if err != nil {
		t.Fatal(err)
	}
	if l := p.Spec.Containers[0].Lifecycle; l == nil || l.StopSignal == nil || *l.StopSignal != corev1.SIGUSR1 {
		t.Errorf("lifecycle %+v, want the stop signal SIGUSR1", l)
	}
	if warnings, errs := api.Unsupported(p); len(warnings)+len(errs) > 0 {
		t.Errorf("warnings %v, errors %v; want none", warnings, errs)
	}
	if _, err := podWithStopSignal(linux, "SIGWHAT"); err == nil {
		t.Error("an unknown signal was accepted")
	}
	if _, err := podWithStopSignal(nil, corev1.SIGUSR1); err == nil {
		t.Error("a stop signal was accepted without spec.os")
	}
}

func TestEphemeralContainersAreRejectedInNewPodsAndTemplates(t *testing.T) {
	p := template.DeepCopy()
	p.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon{
		Name: "look", Image: "busybox", ImagePullPolicy: corev1.PullIfNotPresent, TerminationMessagePolicy: corev1.TerminationMessageReadFile,
	}}}
	if _, err := newPod("default", p, owner); err == nil || !strings.Contains(err.Error(), "spec.ephemeralContainers: Forbidden: cannot be set on create") {
		t.Errorf("in a new pod: %v", err)
	}
	rc := &corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec:       corev1.ReplicationControllerSpec{Selector: p.Labels, Template: p},
	}
	if _, err := strategy.Prepare(rc); err == nil || !strings.Contains(err.Error(), "ephemeralContainers: Forbidden") {
		t.Errorf("in a template: %v", err)
	}
}
