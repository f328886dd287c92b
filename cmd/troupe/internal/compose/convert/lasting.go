package convert

import (
	"cmp"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// MakeLasting makes the pods of a service last and restart like Docker's containers. It is not part of [Convert],
// because it would replace the pods that an earlier version has started. hostname is the host name that the service
// has had so far, or "".
func MakeLasting(s *Service, hostname string) error {
	annotations := map[string]string{
		dockercompat.KeepFilesAnnotation: s.Workload.GetName(),
		dockercompat.RestartAnnotation:   dockercompat.RestartAlways,
		dockercompat.ResolverAnnotation:  "true",
	}
	if s.MayComplete {
		annotations[dockercompat.RestartAnnotation] = dockercompat.RestartOnFailure
	}
	if s.Workload.GetKind() == "Job" { // its containers do not restart
		delete(annotations, dockercompat.RestartAnnotation)
	}
	for name, value := range annotations {
		if err := unstructured.SetNestedField(s.Workload.Object, value, "spec", "template", "metadata", "annotations", name); err != nil {
			return err
		}
	}
	if !needsHostname(s.Workload) {
		return nil
	}
	// As in Docker, it differs from the service's name, which can resolve to another address.
	generated := s.Workload.GetName() + "-" + checksum(s.Workload.GetLabels()[ProjectLabel])[:6]
	return unstructured.SetNestedField(s.Workload.Object, cmp.Or(hostname, generated), "spec", "template", "spec", "hostname")
}

// needsHostname reports whether a workload has a single pod, whose host name would change with each replacement.
func needsHostname(workload *unstructured.Unstructured) bool {
	replicas, isDeployment, _ := unstructured.NestedInt64(workload.Object, "spec", "replicas")
	pod, _, _ := unstructured.NestedMap(workload.Object, "spec", "template", "spec")
	hasHostname := pod["hostnameOverride"] != nil || pod["hostNetwork"] != nil
	return isDeployment && replicas <= 1 && !hasHostname
}
