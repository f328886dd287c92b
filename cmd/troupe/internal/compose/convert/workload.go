package convert

import (
	"cmp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/sleep"
)

func (s *service) initPod() {
	s.pod = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: s.serviceLabels(), Annotations: map[string]string{}},
		Spec: corev1.PodSpec{
			Containers:                   []corev1.Container{{Name: s.name}},
			EnableServiceLinks:           new(false),
			AutomountServiceAccountToken: new(false),
		},
	}
	s.container = &s.pod.Spec.Containers[0]
	for _, name := range sortedKeys(s.config.Annotations) {
		if len(validation.IsQualifiedName(strings.ToLower(name))) > 0 {
			s.failf("annotations", "%q is not a valid name for a pod's annotation; rename or remove it", name)
		}
		s.pod.Annotations[name] = s.config.Annotations[name]
	}
}

// setUpdateOrder translates deploy.update_config.order.
func (s *service) setUpdateOrder() {
	if s.updateOrder() == "stop-first" {
		s.exclusive = true
	}
}

func (s *service) updateOrder() string {
	if s.config.Deploy == nil || s.config.Deploy.UpdateConfig == nil {
		return ""
	}
	return s.config.Deploy.UpdateConfig.Order
}

func (s *service) addWorkload() {
	s.checkRestart()
	s.checkSleep()
	if s.runsOnce() {
		s.result.Workload = s.manifest("batch/v1", "Job", s.job())
		return
	}
	s.pod.Annotations[dockercompat.KeepVolumesAnnotation] = s.name
	s.result.Workload = s.manifest("apps/v1", "Deployment", s.deployment())
	s.result.MayComplete = !alwaysRestarts(s.config)
}

func (s *service) deployment() *appsv1.Deployment {
	d := &appsv1.Deployment{ObjectMeta: s.metadata(""), Spec: appsv1.DeploymentSpec{
		Replicas: new(int32(s.config.GetScale())),
		Selector: &metav1.LabelSelector{MatchLabels: s.serviceLabels()},
		Template: s.pod,
		Strategy: appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType},
	}}
	if !s.exclusive {
		// Server-side apply would not remove defaulted parameters, which makes a later change to Recreate invalid.
		d.Spec.Strategy = appsv1.DeploymentStrategy{
			Type:          appsv1.RollingUpdateDeploymentStrategyType,
			RollingUpdate: &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(1)), MaxUnavailable: new(intstr.FromInt32(0))},
		}
	}
	if s.exclusive && s.updateOrder() == "start-first" {
		s.warnf("deploy.update_config.order", "the old pod stops first, because two cannot share a volume, a host port or a device; remove the key")
	}
	if s.sleeps() {
		d.Annotations = map[string]string{sleep.AfterAnnotation: s.extension.sleep}
	}
	return d
}

const defaultRetries = 6 // of a Job, as in Kubernetes

func (s *service) job() *batchv1.Job {
	replicas := new(int32(s.config.GetScale()))
	spec := batchv1.JobSpec{
		Completions:  replicas,
		Parallelism:  replicas,
		BackoffLimit: new(int32(0)),
		Template:     s.pod,
		// A pod that a drain evicts has not failed.
		PodFailurePolicy: &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
			Action:          batchv1.PodFailurePolicyActionIgnore,
			OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}},
		}}},
	}
	spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
	if policy := restartPolicyOf(s.config); policy.mode != "" && policy.mode != types.RestartPolicyNo {
		spec.BackoffLimit = new(cmp.Or(policy.retries, defaultRetries))
	}
	job := &batchv1.Job{ObjectMeta: s.metadata(""), Spec: spec}
	job.Annotations = map[string]string{ChecksumAnnotation: checksum(spec)}
	return job
}

func (s *service) sleeps() bool { return s.extension.sleep != "" }

// checkSleep rejects a service that its clients could not wake.
func (s *service) checkSleep() {
	const key = "x-troupe.sleep"
	ports := s.declaredPorts()
	switch {
	case !s.sleeps():
	case s.runsOnce():
		s.failf(key, "a service that runs once cannot sleep; remove the key")
	case len(ports) == 0:
		s.failf(key, "only a connection to a known port wakes the service; set x-troupe.port or expose")
	case slices.ContainsFunc(ports, func(p corev1.ServicePort) bool { return p.Protocol != corev1.ProtocolTCP }):
		s.failf(key, "only TCP connections wake a service; remove the key, or the ports of other protocols")
	case s.pod.Spec.HostNetwork, s.hasHostPorts():
		s.failf(key, "a connection to a host port wakes nothing; publish the ports without an address or network_mode")
	}
}
