package containerworker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The container worker requests its image ("find") from the images actor, and repeats an "unanswered" request. In the
// reply, Asked means that a registry was contacted. After a failure, the timer "settled" turns ErrImagePull into
// ImagePullBackOff. That takes 2 s, a request times out after 10 s, and the pull back-off doubles from 10 s to 5
// minutes. The pod (state_test.go) has one container, c, with the image app:1. "launch u1.c.0" starts its attempt 0,
// "report" sends its status, and "#0" is its restart count.

// awaitingImage returns a state that has a sandbox and has requested its image.
func awaitingImage(t *testing.T, policy corev1.PullPolicy) *state {
	t.Helper()
	p := podWithPolicy("")
	p.Spec.Containers[0].ImagePullPolicy = policy
	s := idleState()
	s.run(pod.Run{Pod: p, Name: "c"}, noon)
	s.enter(pod.Enter{Number: 1})
	return s
}

// Lacking lists the pull Secrets that do not exist.
func TestAPull(t *testing.T) {
	s := awaitingImage(t, corev1.PullIfNotPresent)
	effects := s.pullStarted(pod.ImagePulling{Name: "app:1", Lacking: []string{"a", "b"}}, noon)
	expectEffects(t, "it is pulled", effects, "")
	if got, want := eventReasons(effects), "Pulling FailedToRetrieveImagePullSecret"; got != want {
		t.Errorf("got the Events %q, want %q", got, want)
	}
	if got, want := statusLine(s), "#0 ContainerCreating"; got != want {
		t.Errorf("got the status %q, want %q", got, want)
	}
	expectEffects(t, "and takes long", s.imageRequestTimedOut(), "find app:1, wait 10s unanswered")
	found := pod.ImageFound{Name: "app:1", Asked: true, Took: 1234567 * time.Microsecond, Image: container.Image{ID: "sha256:1", Size: 99}}
	effects = s.imageFound(found, noon.Add(3*time.Second))
	expectEffects(t, "pulled", effects, "launch u1.c.0")
	if got, want := effects[0].(containerEvent).message, `Successfully pulled image "app:1" in 1.234s (3s including waiting). Image size: 99 bytes.`; got != want {
		t.Errorf("unexpected Event message %s", got)
	}
	effects = s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	if got, want := eventReasons(effects), "Created Started"; got != want {
		t.Errorf("got the Events %q, want %q", got, want)
	}
}

// As in kubelet, a failed pull records two Failed Events: one with the cause, and "Error: ErrImagePull". The back-off
// records BackOff, and Failed with "Error: ImagePullBackOff".
func TestAPullThatFails(t *testing.T) {
	s := awaitingImage(t, corev1.PullIfNotPresent)
	s.pullStarted(pod.ImagePulling{Name: "app:1"}, noon)
	refused := pod.ImageFound{Name: "app:1", Asked: true, Err: fmt.Errorf("pull app:1: %w", container.ErrDenied)}
	effects := s.imageFound(refused, noon)
	expectEffects(t, "refused", effects, "report, wait 2s settled, wait 10s retry")
	if got, want := eventReasons(effects), "Failed Failed"; got != want {
		t.Errorf("got the Events %q, want %q", got, want)
	}
	if got, want := s.status.State.Waiting.Message, "pull app:1: denied"; got != want || statusLine(s) != "#0 ErrImagePull" {
		t.Errorf("got the status %s: %s", statusLine(s), got)
	}
	expectEffects(t, "the same answer again", s.imageFound(refused, noon), "")
	effects = s.showBackOff(s.epoch)
	expectEffects(t, "a while later", effects, "report")
	if got, want := s.status.State.Waiting.Message, `Back-off pulling image "app:1": ErrImagePull: pull app:1: denied`; got != want || statusLine(s) != "#0 ImagePullBackOff" || eventReasons(effects) != "BackOff Failed" {
		t.Errorf("got the status %s: %s, Events %s", statusLine(s), got, eventReasons(effects))
	}
	for _, delay := range []string{"20s", "40s", "1m20s", "2m40s", "5m0s", "5m0s"} {
		expectEffects(t, "again", s.retry(s.epoch), "find app:1, wait 10s unanswered")
		expectEffects(t, "refused again", s.imageFound(refused, noon), "report, wait 2s settled, wait "+delay+" retry")
	}
	expectEffects(t, "loaded by other means", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "launch u1.c.0")
	s.setPhase(waiting)
	s.images.phase = missing
	s.ensureImages()
	expectEffects(t, "the back-off has reset", s.imageFound(refused, noon), "report, wait 2s settled, wait 10s retry")
}

func TestAnUnreachableRegistrySuggestsImageLoad(t *testing.T) {
	s := awaitingImage(t, corev1.PullIfNotPresent)
	s.imageFound(pod.ImageFound{Name: "app:1", Asked: true, Err: container.ErrUnreachable}, noon)
	if got := s.status.State.Waiting.Message; !strings.Contains(got, "troupe image load") {
		t.Errorf("got %q, want advice to load the image", got)
	}
}

func TestImagesThatCannotBePulled(t *testing.T) {
	s := awaitingImage(t, corev1.PullNever)
	expectEffects(t, "never", s.imageFound(pod.ImageFound{Name: "app:1", Err: container.ErrNotFound}, noon), "report")
	if got, want := statusLine(s), "#0 ErrImageNeverPull"; got != want {
		t.Errorf("got the status %q, want %q", got, want)
	}
	expectEffects(t, "loaded", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "launch u1.c.0")

	p := podWithPolicy("")
	p.Spec.Containers[0].Image = "not a name"
	s = idleState()
	effects := s.run(pod.Run{Pod: p, Name: "c"}, noon)
	// The first report has the initial status, and the second the error.
	expectEffects(t, "an invalid name", effects, "report, report")
	if got, want := s.status.State.Waiting.Message, `Failed to apply default image tag "not a name": couldn't parse image name "not a name": invalid reference format`; got != want || statusLine(s) != "#0 InvalidImageName" || eventReasons(effects) != "InspectFailed Failed" {
		t.Errorf("got the status %s: %s, Events %s", statusLine(s), got, eventReasons(effects))
	}
	expectEffects(t, "a valid name", s.revise(pod.Revise{Pod: podWithPolicy("")}, noon), "find app:1, wait 10s unanswered")
	s.revise(pod.Revise{Pod: p}, noon)
	expectEffects(t, "invalid again, with the previous request's timer", s.imageRequestTimedOut(), "")
}

func TestPullAlwaysPullsForEachAttempt(t *testing.T) {
	for policy, again := range map[corev1.PullPolicy]string{
		corev1.PullAlways:       "report, find app:1, wait 10s unanswered",
		corev1.PullIfNotPresent: "report, launch u1.c.1",
	} {
		s := awaitingImage(t, policy)
		s.imageFound(pod.ImageFound{Name: "app:1", Asked: true}, noon)
		s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
		expectEffects(t, string(policy), s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), again)
		if policy == corev1.PullIfNotPresent {
			effects := s.launched(launched{id: "u1.c.1", created: true, observed: fact(1, container.Running)}, noon)
			if got, want := eventReasons(effects), "Pulled Created Started"; got != want {
				t.Errorf("got the Events %q, want %q", got, want)
			}
		}
	}
}

func volumeOf(name, image string, policy corev1.PullPolicy) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: image, PullPolicy: policy}}}
}

func presentImage(name string) pod.ImageFound {
	return pod.ImageFound{Name: name, Image: container.Image{ID: "sha256:" + name}}
}

// Image volumes are requested first, and the container's status shows the wait. The volume "others" is not mounted, so
// its image is never requested. app:1 is requested twice: for the volume "same", and for the container.
func TestImageVolumes(t *testing.T) {
	p := podWithPolicy(corev1.RestartPolicyAlways)
	p.Spec.Volumes = []corev1.Volume{
		volumeOf("tools", "tools:1", corev1.PullIfNotPresent),
		volumeOf("others", "others:1", corev1.PullIfNotPresent),
		volumeOf("same", "app:1", corev1.PullAlways),
	}
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "same", MountPath: "/a"}, {Name: "tools", MountPath: "/b"}}
	s := idleState()
	expectEffects(t, "begins", s.run(pod.Run{Pod: p, Name: "c"}, noon), "report, find tools:1, wait 10s unanswered")
	s.enter(pod.Enter{Number: 1})

	s.pullStarted(pod.ImagePulling{Name: "tools:1"}, noon)
	effects := s.imageFound(pod.ImageFound{Name: "tools:1", Asked: true, Err: container.ErrDenied}, noon)
	expectEffects(t, "denied", effects, "report, wait 2s settled, wait 10s retry")
	if got, want := statusLine(s)+", "+eventReasons(effects), "#0 ErrImagePull, Failed Failed"; got != want {
		t.Errorf("after a denied pull: %q, want %q", got, want)
	}
	if _, ofPod := effects[0].(podEvent); !ofPod {
		t.Errorf("got %T for a volume's image, want a podEvent", effects[0])
	}
	effects = s.showBackOff(s.epoch)
	if n, ok := effects[1].(podEvent); !ok || n.message != `Back-off pulling image "tools:1"` || statusLine(s) != "#0 ImagePullBackOff" {
		t.Errorf("then: %s, %v", statusLine(s), effects[1])
	}

	expectEffects(t, "asks again", s.retry(s.epoch), "find tools:1, wait 10s unanswered")
	expectEffects(t, "the first volume's image arrives", s.imageFound(presentImage("tools:1"), noon), "find app:1, wait 10s unanswered")
	expectEffects(t, "the next", s.imageFound(presentImage("app:1"), noon), "find app:1, wait 10s unanswered")
	// All images share one back-off, which a volume's image does not reset. This second failure therefore waits 20 s.
	expectEffects(t, "the container's image fails", s.imageFound(pod.ImageFound{Name: "app:1", Asked: true, Err: container.ErrDenied}, noon), "report, wait 2s settled, wait 20s retry")
	expectEffects(t, "the PullAlways volume is requested again", s.retry(s.epoch), "find app:1, wait 10s unanswered")
	s.imageFound(presentImage("app:1"), noon)
	expectEffects(t, "the container's image arrives", s.imageFound(presentImage("app:1"), noon), "launch u1.c.0")

	// One of the images was removed meanwhile.
	s.launched(launched{id: s.id(), err: container.ErrNotFound}, noon)
	if got := s.nextImage(); got.image != "tools:1" {
		t.Errorf("the next request is %+v, want tools:1", got)
	}
}

// A reply to a previous instance can arrive before pod.Run.
func TestImageRepliesBeforeRunAreIgnored(t *testing.T) {
	s := &state{}
	if effects := s.imageFound(pod.ImageFound{Name: "app:1"}, noon); effects != nil {
		t.Errorf("an image that is there: %v", effects)
	}
	if effects := s.pullStarted(pod.ImagePulling{Name: "app:1"}, noon); effects != nil {
		t.Errorf("one that is pulled: %v", effects)
	}
}
