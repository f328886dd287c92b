package convert

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/composelabels"
)

// setEnvironment stores all variables in a Secret, because any of them can be a password. Kubernetes expands
// nothing in such values. compose-go has already merged env_file into the environment.
func (s *service) setEnvironment() {
	data := map[string][]byte{}
	for _, name := range sortedKeys(s.config.Environment) {
		switch value := s.config.Environment[name]; {
		case value == nil: // inherited from a variable that is not set
		case len(validation.IsConfigMapKey(name)) == 0:
			data[name] = []byte(*value)
		case len(validation.IsRelaxedEnvVarName(name)) == 0:
			// A name such as "Logging:Level" needs another key, in a Secret that envFrom does not import.
			key := uniqueName("variable " + name)
			s.files[key] = []byte(*value)
			from := &corev1.SecretKeySelector{LocalObjectReference: corev1.LocalObjectReference{Name: s.name + FilesSuffix}, Key: key}
			s.container.Env = append(s.container.Env, corev1.EnvVar{Name: name, ValueFrom: &corev1.EnvVarSource{SecretKeyRef: from}})
		default:
			s.failf("environment", `%q is not a valid name; use printable ASCII characters other than "="`, name)
		}
	}
	if len(data) > 0 {
		s.addSecret(composelabels.EnvSuffix, data)
		secret := corev1.LocalObjectReference{Name: s.name + composelabels.EnvSuffix}
		s.container.EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: secret}}}
	}
}
