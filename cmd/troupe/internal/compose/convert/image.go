package convert

import (
	"cmp"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
)

func (s *service) setImage() {
	// No registry can ever serve another image under a name in the reserved domain "invalid".
	image := cmp.Or(s.config.Image, "compose.invalid/"+s.plan.Namespace+"/"+s.name+":latest")
	if _, err := reference.ParseAnyReference(image); err != nil {
		s.failf("image", "%q is not an image name; correct it, or set its variables", image)
	}
	s.container.Image = image
	s.container.ImagePullPolicy = s.pullPolicy()
	if s.config.Build != nil {
		s.plan.Builds = append(s.plan.Builds, Build{
			Service:  s.config.Name,
			Image:    image,
			Platform: s.config.Platform,
			Always:   s.config.PullPolicy == types.PullPolicyBuild,
			Config:   *s.config.Build,
		})
	}
	s.setPlatform()
}

// pullPolicy is never empty, because Kubernetes' default pulls "latest" at every start.
func (s *service) pullPolicy() corev1.PullPolicy {
	switch s.config.PullPolicy {
	case types.PullPolicyAlways:
		return corev1.PullAlways
	case types.PullPolicyNever:
		return corev1.PullNever
	}
	policy, interval, err := s.config.GetPullPolicy()
	if lacksInterval := policy == types.PullPolicyRefresh && interval == 0; lacksInterval || err != nil {
		s.warnf("pull_policy", "ignored; %s", useAnInterval)
	}
	return corev1.PullIfNotPresent
}

var architectureAliases = map[string]string{"x86_64": "amd64", "x86-64": "amd64", "aarch64": "arm64", "armhf": "arm"}

// setPlatform translates OS[/ARCHITECTURE[/VARIANT]], or an architecture alone.
func (s *service) setPlatform() {
	platform := strings.TrimPrefix(strings.ToLower(s.config.Platform), "linux/")
	switch first, _, _ := strings.Cut(platform, "/"); first {
	case "", "linux":
	case "windows", "darwin", "wasi":
		s.failf("platform", "nodes run only Linux containers; use a Linux image")
	default:
		s.pod.Spec.NodeSelector = map[string]string{corev1.LabelArchStable: cmp.Or(architectureAliases[first], first)}
	}
}
