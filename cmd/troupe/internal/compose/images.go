package compose

import (
	"context"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/podimage"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// This file decides which image each service runs next.

// resolvedImage is the image that a service runs after this command.
type resolvedImage struct {
	pin imagePin
	// volumes has the image's VOLUME paths, including those that the file lists.
	volumes []string
	// hasPod is set if one of the service's pods shows which image it has run.
	hasPod bool
	// outdatesPod is set if the service has no pin yet, and its pod has another image.
	outdatesPod bool
}

// maxImageQueries stays below the server's limit for one user.
const maxImageQueries = 4

// resolveImages fills [up.images], and has the nodes pull what they lack. A service gets no entry if the cluster
// cannot resolve its image, and it has no pin.
func (u *up) resolveImages(ctx context.Context, namespaceIsNew bool) error {
	u.images = map[string]resolvedImage{}
	u.imageErrors = map[string]error{}
	for _, s := range u.plan.Services {
		if pin := u.livePin(s); pin != nil {
			u.images[s.Name] = resolvedImage{pin: *pin, volumes: pin.Volumes}
		}
	}
	var mu sync.Mutex
	slots := make(chan struct{}, maxImageQueries)
	resolve := func(s convert.Service) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		image, err := u.resolveImage(ctx, s, namespaceIsNew)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			return u.handleImageError(s, err)
		}
		u.images[s.Name] = image
		delete(u.imageErrors, s.Name)
		return nil
	}
	services := filter(u.plan.Services, func(s convert.Service) bool { return !slices.Contains(u.leftAlone, s.Name) })
	if err := concurrently(services, resolve); err != nil {
		return err
	}
	// One service's pull can move the tag of another. A migration and its app must get the same image.
	return concurrently(filter(services, u.disagreesOnImage), resolve)
}

// hasNewImage reports whether the tag of a service without a pin has moved. A service without pods, such as a
// one-shot service after a drain, follows the others with that tag.
func (u *up) hasNewImage(s *convert.Service) bool {
	own := u.images[s.Name]
	if own.hasPod {
		return own.outdatesPod
	}
	for _, other := range u.images {
		if other.pin.Name == own.pin.Name && other.outdatesPod {
			return true
		}
	}
	return false
}

func (u *up) disagreesOnImage(s convert.Service) bool {
	own := u.images[s.Name].pin
	for _, other := range u.images {
		if other.pin.Name == own.Name && other.pin.Digest != own.Digest {
			return true
		}
	}
	return false
}

func (u *up) resolveImage(ctx context.Context, s convert.Service, namespaceIsNew bool) (resolvedImage, error) {
	pod, imageID, err := u.latestStartedPod(ctx, s)
	if err != nil {
		return resolvedImage{}, err
	}
	request := podimage.Request{Replaces: pod.Name}
	request.Policy, request.MaxAge = u.pullPolicyOf(s)
	// A container's status has REPOSITORY@DIGEST for an image from a registry, and otherwise the image's ID.
	_, digest, fromRegistry := strings.Cut(imageID, "@")
	runsByTag := slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.Image == plannedImage(s) })
	if pin := u.livePin(s); pin != nil {
		request.Current = &pin.Image
	} else if runsByTag && fromRegistry {
		request.Current = &podimage.Image{Digest: digest, Tagged: pod.CreationTimestamp.UTC()}
	} else {
		request.Current = u.latestPinned(plannedImage(s))
	}
	image, err := u.queryImage(ctx, s, request, namespaceIsNew)
	if err != nil {
		return resolvedImage{}, err
	}
	isTag := len(image.IDs) > 0
	podHasImage := slices.Contains(image.IDs, imageID) || fromRegistry && image.Digest == digest
	return resolvedImage{
		pin:         imagePin{Name: plannedImage(s), Image: *image},
		volumes:     image.Volumes,
		hasPod:      imageID != "",
		outdatesPod: isTag && runsByTag && !podHasImage,
	}, nil
}

// latestStartedPod returns the newest pod of a service that has had a container, and that container's imageID. Both
// are empty if there is none.
func (t *target) latestStartedPod(ctx context.Context, s convert.Service) (latest corev1.Pod, imageID string, _ error) {
	pods, err := t.kube.CoreV1().Pods(t.namespace).List(ctx, t.selectorOf(s.Workload))
	if err != nil {
		return latest, "", err
	}
	for _, p := range pods.Items {
		for _, c := range p.Status.ContainerStatuses {
			hasStarted := c.Name == s.Workload.GetName() && c.ImageID != ""
			if hasStarted && p.CreationTimestamp.After(latest.CreationTimestamp.Time) {
				latest, imageID = p, c.ImageID
			}
		}
	}
	return latest, imageID, nil
}
