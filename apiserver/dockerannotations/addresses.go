package dockerannotations

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

func (c *checker) checkAddresses(s *corev1.Service) {
	c.checkChoice(dockercompat.AllPortsAnnotation, "true", "false")
	c.checkChoice(dockercompat.ClientAddressAnnotation, "true", "false")
	c.checkChoice(dockercompat.UnreadyFallbackAnnotation, "true", "false")
	if value := c.annotations[dockercompat.AllPortsAnnotation]; value == "true" && !dockercompat.ForwardsAllPorts(s) {
		c.reject(dockercompat.AllPortsAnnotation, value, "needs a Service of type ClusterIP that has a cluster IP and no external IPs")
	}
	switch name, ok := c.annotations[dockercompat.StableAddressAnnotation]; {
	case !ok:
	case len(validation.IsDNS1123Label(name)) > 0:
		c.reject(dockercompat.StableAddressAnnotation, name, "must be the name of a Service in the same namespace")
	case s.Spec.ClusterIP != corev1.ClusterIPNone:
		c.reject(dockercompat.StableAddressAnnotation, name, "applies only to a headless Service: remove the annotation")
	}
}
