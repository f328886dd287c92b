package convert

import (
	"cmp"
	"path"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// Only a cluster knows an image's VOLUMEs, so [Convert] omits them. This file adds one to a translated service,
// as if the Compose file listed it as an anonymous volume.

// AnonymousPVCName returns the name of the PVC for a service's anonymous volume, whether or not the file lists it.
func AnonymousPVCName(serviceName, target string) string { return uniqueName(serviceName + target) }

// UnmountedVolumes returns those of an image's VOLUMEs that neither the container nor its runtime mounts.
func UnmountedVolumes(c corev1.Container, volumes []string) []string {
	return slices.DeleteFunc(slices.Clone(volumes), func(target string) bool {
		top, _, _ := strings.Cut(strings.TrimPrefix(target, "/"), "/")
		isMounted := slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return path.Join("/", m.MountPath) == target })
		return isMounted || slices.Contains([]string{"dev", "proc", "sys"}, top)
	})
}

// SharesPVCs reports whether a pod must stay with others because of their PVCs.
func SharesPVCs(pod *corev1.PodTemplateSpec) bool { return pod.Labels[volumeGroupLabel] != "" }

// ImageVolumePVC returns the PVC for a VOLUME of a service's image. It takes the standby and failover settings of
// siblings, the pod's other PVCs, because they fail over together or not at all.
func ImageVolumePVC(p *project.Project, s *Service, target string, siblings []*unstructured.Unstructured, protections map[string]Protection) (*unstructured.Unstructured, error) {
	c := &converter{project: p, options: Options{Protections: protections}, pvcs: map[string]*pvc{}, owners: map[string]string{}}
	c.plan = Plan{Project: ProjectID(p.Name), Namespace: s.Workload.GetNamespace()}
	c.storage = readSettings(c.about("", ""), p.Extensions, storageKeys)
	owner := &service{converter: c, reporter: c.about("service", s.Name), pvcNames: sets.New[string]()}
	owner.extension = readSettings(owner.reporter, p.Services[s.Name].Extensions, serviceKeys)
	inherited := settings{storage: map[string]string{}}
	for _, sibling := range siblings {
		annotations := sibling.GetAnnotations()
		if standby := annotations[storageAnnotations["standby"]]; standby != "" {
			inherited.storage["standby"] = standby
			inherited.storage["failover"] = cmp.Or(annotations[FailoverAnnotation], volumepolicy.Never)
		}
	}
	owner.usePVC(owner.reporter, AnonymousPVCName(s.Name, target), inherited)
	c.addPVCs()
	if len(c.errors) > 0 {
		return nil, c.errors
	}
	return c.plan.Shared[0], nil
}

// MountImageVolume mounts the result of [ImageVolumePVC]. template is the decoded pod template of the service.
func MountImageVolume(s *Service, template *corev1.PodTemplateSpec, target string) error {
	name := AnonymousPVCName(s.Name, target)
	container := &template.Spec.Containers[0]
	container.VolumeMounts = append(container.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: target})
	template.Spec.Volumes = append(template.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: pvcSource(name)})
	filled := append(dockercompat.Split(template.Annotations[dockercompat.FillAnnotation]), name)
	template.Annotations[dockercompat.FillAnnotation] = strings.Join(filled, ",")
	encoded, err := runtime.DefaultUnstructuredConverter.ToUnstructured(template)
	if err != nil {
		return err
	}
	if s.Workload.GetKind() == "Deployment" { // an old and a new pod must not overlap
		recreate := map[string]any{"type": string(appsv1.RecreateDeploymentStrategyType)}
		if err := unstructured.SetNestedMap(s.Workload.Object, recreate, "spec", "strategy"); err != nil {
			return err
		}
	}
	return unstructured.SetNestedMap(s.Workload.Object, encoded, "spec", "template")
}
