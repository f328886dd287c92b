package containerworker

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const imageRequestTimeout = 10 * time.Second // after this, a request to the images actor is presumed lost

// The reasons of a container that waits for an image that is not pulled.
const (
	reasonInvalidName = "InvalidImageName"
	reasonNeverPull   = "ErrImageNeverPull"
)

// imagePhase is the availability of a container's images.
type imagePhase uint8

const (
	missing   imagePhase = iota // an image may be missing, and no request is pending
	requested                   // waiting for the images actor
	present                     // all images are on the node
	pulled                      // like present, and the container's own image was pulled for this attempt
)

func (p imagePhase) String() string {
	return [...]string{"lacking", "asked", "present", "pulled"}[p]
}

// images tracks the images that a container needs. They are requested one at a time: image volumes first, then the
// container's own.
type images struct {
	phase     imagePhase
	mounted   map[string]bool // the image volumes that are present, by reference
	own       container.Image // set once all images are present
	ownName   string          // the name that own was requested for
	pulling   time.Time       // when the current pull began; zero if there is none
	failures  int             // failed pulls
	lastError error           // of the last failed pull
}

// allPresent reports whether all images are on the node.
func (i *images) allPresent() bool { return i.phase >= present }

// neededImage is the container's own image or that of an image volume.
type neededImage struct {
	image    string
	policy   corev1.PullPolicy
	isVolume bool
}

// event returns an Event about the image. That of a volume is about the pod, because containers can share it.
func (w neededImage) event(kind, reason, message string) effect {
	if w.isVolume {
		return podEvent{kind, reason, message}
	}
	return containerEvent{kind, reason, message}
}

// imageVolumes returns the images that the container mounts, in spec order.
func (s *state) imageVolumes() []neededImage {
	mounted := map[string]bool{}
	for _, m := range s.spec.VolumeMounts {
		mounted[m.Name] = true
	}
	var all []neededImage
	for _, v := range s.pod.Spec.Volumes {
		if v.Image != nil && mounted[v.Name] {
			all = append(all, neededImage{image: v.Image.Reference, policy: v.Image.PullPolicy, isVolume: true})
		}
	}
	return all
}

// nextImage returns the first missing image volume, or else the container's own image. It returns zero before
// pod.Run, when replies to a previous instance can arrive.
func (s *state) nextImage() neededImage {
	if s.spec == nil {
		return neededImage{}
	}
	for _, v := range s.imageVolumes() {
		if !s.images.mounted[v.image] {
			return v
		}
	}
	return neededImage{image: s.ownImage(), policy: s.spec.ImagePullPolicy}
}

// ownImage returns the name of the container's image on this node.
func (s *state) ownImage() string {
	return dockercompat.PinnedImage(s.pod.Annotations, s.spec.Image, runtime.GOARCH)
}

// ensureImages requests the next missing image, or tries to start the container if all are present.
func (s *state) ensureImages() []effect {
	if s.stopRequested() {
		return s.holdStopped()
	}
	s.reuseImage()
	if s.images.allPresent() {
		return s.tryStart()
	}
	want := s.nextImage()
	if _, err := container.ImageName(want.image); err != nil {
		return s.invalidImageName(want, err)
	}
	s.epoch++
	s.images.phase = requested
	return []effect{findImage{want.image, want.policy}, startTimer{imageRequestTimeout, unanswered{}}}
}

// imageRequestTimedOut repeats the request, even during a pull, because the images actor may have restarted.
func (s *state) imageRequestTimedOut() []effect {
	if s.phase != waiting || s.images.phase != requested {
		return nil
	}
	return s.ensureImages()
}

// invalidImageName reports the error, and waits for an update of the pod's image.
func (s *state) invalidImageName(want neededImage, err error) []effect {
	message := fmt.Sprintf("Failed to apply default image tag %q: %v", want.image, err)
	s.images.phase = missing
	s.setPhase(waiting)
	s.markWaiting(reasonInvalidName, message)
	return []effect{
		want.event(corev1.EventTypeWarning, "InspectFailed", message),
		containerEvent{corev1.EventTypeWarning, "Failed", "Error: InvalidImageName"},
		reportStatus{},
	}
}

// pullStarted records the Events for the start of a pull.
func (s *state) pullStarted(m pod.ImagePulling, now time.Time) []effect {
	want := s.nextImage()
	if s.phase != waiting || s.images.allPresent() || m.Name != want.image {
		return nil
	}
	s.images.pulling = now
	todo := []effect{want.event(corev1.EventTypeNormal, "Pulling", fmt.Sprintf("Pulling image %q", m.Name))}
	if len(m.Lacking) > 0 {
		todo = append(todo, podEvent{corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", fmt.Sprintf(
			"Unable to retrieve some image pull secrets (%s); attempting to pull the image may not succeed.", strings.Join(m.Lacking, ", "))})
	}
	return todo
}

// imageFound handles the images actor's reply, or its later notice that a missing image has appeared.
// Here and in the functions below, setPhase(waiting) leaves the phase as it is. It starts a new epoch, which
// invalidates pending retry timers, and drops a back-off status that was about to be shown.
func (s *state) imageFound(m pod.ImageFound, now time.Time) []effect {
	want := s.nextImage()
	staleError := m.Err != nil && s.images.phase != requested
	if s.phase != waiting || s.images.allPresent() || m.Name != want.image || staleError {
		return nil
	}
	began := s.images.pulling
	s.images.phase, s.images.pulling = missing, time.Time{}
	switch {
	case m.Err == nil:
		return s.imageReady(want, m, now.Sub(began))
	case isTransient(m.Err):
		s.setPhase(waiting)
		return []effect{s.retryRuntime(retry{s.epoch})}
	case m.Asked: // a pull was attempted
		return s.pullFailed(want, m)
	case !errors.Is(m.Err, container.ErrNotFound):
		s.setPhase(waiting)
		message := fmt.Sprintf("Failed to inspect image %q: %v", m.Name, m.Err)
		s.markWaiting("ImageInspectError", message)
		return []effect{want.event(corev1.EventTypeWarning, "InspectFailed", message), reportStatus{}, startTimer{s.backoffDelay(s.start.failures + 1), retry{s.epoch}}}
	}
	// The image is missing and no pull was attempted, so the policy is Never.
	message := fmt.Sprintf("Container image %q is not present with pull policy of Never", m.Name)
	s.setPhase(waiting)
	s.markWaiting(reasonNeverPull, message)
	return []effect{
		want.event(corev1.EventTypeWarning, "ErrImageNeverPull", message),
		containerEvent{corev1.EventTypeWarning, "Failed", "Error: ErrImageNeverPull"},
		reportStatus{},
	}
}

// imageReady continues once an image is present. waited includes the time in the pull queue.
func (s *state) imageReady(want neededImage, m pod.ImageFound, waited time.Duration) []effect {
	s.setPhase(waiting)
	var todo []effect
	if m.Asked { // the image was pulled
		todo = append(todo, want.event(corev1.EventTypeNormal, "Pulled", fmt.Sprintf(
			"Successfully pulled image %q in %v (%v including waiting). Image size: %v bytes.",
			m.Name, m.Took.Truncate(time.Millisecond), max(m.Took, waited).Truncate(time.Millisecond), m.Image.Size)))
	}
	if want.isVolume {
		todo = append(todo, s.volumeImageReady(m)...)
		return append(todo, s.ensureImages()...)
	}
	s.images.phase = present
	s.images.own, s.images.ownName = m.Image, m.Name
	s.images.failures = 0
	if m.Asked {
		// This keeps the start from recording the Event that the image was "already present".
		s.images.phase = pulled
	}
	return append(todo, s.tryStart()...)
}

// volumeImageReady records an image volume as present. It keeps the failure count, which all of the container's
// images share.
func (s *state) volumeImageReady(m pod.ImageFound) []effect {
	if s.images.mounted == nil {
		s.images.mounted = map[string]bool{}
	}
	s.images.mounted[m.Name] = true
	if m.Asked {
		return nil // imageReady has recorded the Event of the pull
	}
	return []effect{podEvent{corev1.EventTypeNormal, "Pulled", fmt.Sprintf("Container image %q already present on machine and can be accessed by the pod", m.Name)}}
}

const loadAdvice = "; without a registry, an administrator can load it with: troupe image load FILE"

// pullFailed backs off after a failed pull. The images actor sends a notice if the image appears meanwhile.
func (s *state) pullFailed(want neededImage, m pod.ImageFound) []effect {
	s.images.failures++
	why := m.Err.Error()
	if errors.Is(m.Err, container.ErrUnreachable) {
		why += loadAdvice
	}
	s.images.lastError = m.Err
	s.setPhase(waiting)
	s.markWaiting("ErrImagePull", why)
	s.nextWaiting = &corev1.ContainerStateWaiting{
		Reason:  "ImagePullBackOff",
		Message: fmt.Sprintf("Back-off pulling image %q: ErrImagePull: %s", m.Name, why),
	}
	return []effect{
		want.event(corev1.EventTypeWarning, "Failed", fmt.Sprintf("Failed to pull image %q: %s", m.Name, why)),
		containerEvent{corev1.EventTypeWarning, "Failed", "Error: ErrImagePull"},
		reportStatus{},
		startTimer{showFailureFor, settled{s.epoch}}, // then the status shows nextWaiting
		startTimer{s.backoffDelay(s.images.failures), retry{s.epoch}},
	}
}

// resetImages prepares the next attempt: a changed image, and those with the pull policy Always, are requested again.
func (s *state) resetImages() {
	if s.images.phase == pulled {
		s.images.phase = present
	}
	if s.spec.ImagePullPolicy == corev1.PullAlways || s.ownImage() != s.images.ownName {
		s.images.phase = missing
	}
	for _, v := range s.imageVolumes() {
		if v.policy == corev1.PullAlways {
			s.images.phase = missing
			delete(s.images.mounted, v.image)
		}
	}
}
