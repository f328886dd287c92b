// Package dockerannotations validates the annotations of package dockercompat.
package dockerannotations

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	psadmission "k8s.io/pod-security-admission/admission"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// Used reports whether o or its pod template has one of the annotations.
func Used(o api.Object) bool {
	switch o := o.(type) {
	case *corev1.Service:
		return o.Annotations[dockercompat.AliasesAnnotation] != ""
	case *corev1.PersistentVolumeClaim:
		return o.Annotations[dockercompat.ThinAnnotation] == "true"
	}
	all := podAnnotations(o)
	return all[dockercompat.FillAnnotation] != "" || all[dockercompat.HealthcheckAnnotation] != "" ||
		all[dockercompat.UserAnnotation] != "" || all[dockercompat.KeepVolumesAnnotation] != ""
}

func podAnnotations(o api.Object) map[string]string {
	if spec, _ := api.PodSpecOf(o); spec == nil {
		return nil
	}
	meta, _, _ := psadmission.DefaultPodSpecExtractor{}.ExtractPodSpec(o) // fails only without a pod template
	return meta.Annotations
}

// Check validates the annotations of o or its pod template.
func Check(o api.Object) field.ErrorList {
	c := checker{path: "metadata", annotations: o.GetAnnotations()}
	switch o := o.(type) {
	case *corev1.Service:
		c.checkAliases(o)
		c.checkAddresses(o)
	case *corev1.PersistentVolumeClaim:
		c.checkChoice(dockercompat.ThinAnnotation, "true", "false")
	default:
		if spec, path := api.PodSpecOf(o); spec != nil {
			c = checker{path: strings.TrimSuffix(path, "spec") + "metadata", annotations: podAnnotations(o)}
			c.checkVolumes(o, spec)
			c.checkFileOwners(spec)
			c.checkContainers(spec)
			c.checkImageDigests()
			c.checkChoice(dockercompat.ResolverAnnotation, "true", "false")
			c.checkChoice(dockercompat.StoppedAnnotation, "true", "false")
			c.checkChoice(dockercompat.RestartAnnotation, dockercompat.RestartAlways, dockercompat.RestartOnFailure)
		}
	}
	return c.errs
}

// checker collects the errors in the annotations of the metadata at path.
type checker struct {
	path        string
	annotations map[string]string
	errs        field.ErrorList
}

func (c *checker) reject(key string, value any, detail string) {
	const maxErrors = 10
	if len(c.errs) < maxErrors {
		c.errs = append(c.errs, field.Invalid(field.NewPath(c.path, "annotations").Key(key), value, detail))
	}
}

func (c *checker) checkChoice(key, first, second string) {
	if value, ok := c.annotations[key]; ok && value != first && value != second {
		c.reject(key, value, fmt.Sprintf("must be %q or %q", first, second))
	}
}

func (c *checker) checkAliases(s *corev1.Service) {
	names := dockercompat.Split(c.annotations[dockercompat.AliasesAnnotation])
	if len(names) > dockercompat.MaxAliases {
		c.reject(dockercompat.AliasesAnnotation, len(names), fmt.Sprintf("must have at most %d names", dockercompat.MaxAliases))
	}
	for _, name := range names {
		switch {
		case !dockercompat.ValidAlias(name):
			c.reject(dockercompat.AliasesAnnotation, name, fmt.Sprintf("must be a DNS name of at most %d letters, digits, '-', '_' and '.', with 1 to 63 in each label", dockercompat.MaxAliasLength))
		case s.Spec.Type == corev1.ServiceTypeExternalName:
			c.reject(dockercompat.AliasesAnnotation, name, "an ExternalName Service cannot have aliases: remove the annotation")
		}
	}
}

func (c *checker) checkVolumes(o api.Object, spec *corev1.PodSpec) {
	writableClaims := map[string]bool{}
	for _, v := range spec.Volumes {
		writableClaims[v.Name] = v.Ephemeral != nil || v.PersistentVolumeClaim != nil && !v.PersistentVolumeClaim.ReadOnly
	}
	if set, ok := o.(*appsv1.StatefulSet); ok {
		for _, claim := range set.Spec.VolumeClaimTemplates {
			writableClaims[claim.Name] = true
		}
	}
	for _, name := range dockercompat.Split(c.annotations[dockercompat.FillAnnotation]) {
		switch {
		case !writableClaims[name]:
			c.reject(dockercompat.FillAnnotation, name, "must be the name of one of the pod's volumes that is a writable PVC")
		case spec.SecurityContext != nil && spec.SecurityContext.FSGroup != nil:
			c.reject(dockercompat.FillAnnotation, name, "fsGroup would change the owners that the volume gets from the image: use supplementalGroups instead")
		}
	}
}

func (c *checker) checkFileOwners(spec *corev1.PodSpec) {
	for _, entry := range dockercompat.Split(c.annotations[dockercompat.FileOwnersAnnotation]) {
		owner, valid := dockercompat.ParseFileOwner(entry)
		hasFiles := func(v corev1.Volume) bool { return v.Name == owner.Volume && (v.Secret != nil || v.ConfigMap != nil) }
		if !valid || !slices.ContainsFunc(spec.Volumes, hasFiles) {
			c.reject(dockercompat.FileOwnersAnnotation, entry, "must be VOLUME=UID:GID:MODE with a mode such as 0600, for one of the pod's secret or configMap volumes")
		}
	}
}

var userPattern = regexp.MustCompile(`^[^\s:=]{1,256}(:[^\s:=]{1,256})?$`)

func (c *checker) checkContainers(spec *corev1.PodSpec) {
	isRegular := map[string]bool{}
	for i, container := range slices.Concat(spec.Containers, spec.InitContainers) {
		isRegular[container.Name] = i < len(spec.Containers)
	}
	for _, key := range []string{dockercompat.HealthcheckAnnotation, dockercompat.KeepVolumesAnnotation, dockercompat.KeepFilesAnnotation} {
		for _, name := range dockercompat.Split(c.annotations[key]) {
			if !isRegular[name] {
				c.reject(key, name, "must be the name of one of the pod's containers, other than an init container")
			}
		}
	}
	for _, entry := range dockercompat.Split(c.annotations[dockercompat.UserAnnotation]) {
		name, user, _ := strings.Cut(entry, "=")
		if _, exists := isRegular[name]; !exists || !userPattern.MatchString(user) {
			c.reject(dockercompat.UserAnnotation, entry, "must be CONTAINER=USER or CONTAINER=USER:GROUP, for one of the pod's containers")
		}
	}
}
