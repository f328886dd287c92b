package imageresolver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Fetch has a node provide all images of a pod that is about to move there, with the pod's pull policies and
// imagePullSecrets. It works only on a server.
func (s *Service) Fetch(ctx context.Context, node string, p *corev1.Pod) error {
	hub := s.config.Hub()
	target := journal.GetOrSkip[*corev1.Node](hub, "", node)
	if target == nil {
		return fmt.Errorf("node %s does not exist", node)
	}
	var secrets []*corev1.Secret
	for _, ref := range p.Spec.ImagePullSecrets {
		if secret := journal.GetOrSkip[*corev1.Secret](hub, p.Namespace, ref.Name); secret != nil {
			secrets = append(secrets, secret)
		}
	}
	peers := s.config.Servers()
	maps.Copy(peers, s.config.Workers())
	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	for _, image := range imagesOf(p, target.Status.NodeInfo.Architecture) {
		image.Namespace, image.Secrets = p.Namespace, secrets
		switch _, err := s.call(ctx, peers, node, nodeRequest{Image: image}); {
		case errors.Is(err, errors.ErrUnsupported): // an older node pulls when the pod starts
			return nil
		case err != nil:
			return fmt.Errorf("image %s: %w", image.Name, err)
		}
	}
	return nil
}

// imagesOf returns the names and pull policies of the images that p needs to start on a node with an architecture.
func imagesOf(p *corev1.Pod, arch string) (images []pod.ProvideImage) {
	mounted := map[string]bool{}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		image := pod.ProvideImage{Name: dockercompat.PinnedImage(p.Annotations, c.Image, arch), Policy: c.ImagePullPolicy}
		if slices.Contains(dockercompat.PinnedImages(p.Annotations), image.Name) {
			image.Policy = corev1.PullNever // it must be a cluster image, which a node fetches under any policy
		}
		images = append(images, image)
		for _, m := range c.VolumeMounts {
			mounted[m.Name] = true
		}
	}
	for _, v := range p.Spec.Volumes {
		if v.Image != nil && mounted[v.Name] {
			images = append(images, pod.ProvideImage{Name: v.Image.Reference, Policy: v.Image.PullPolicy})
		}
	}
	return images
}
