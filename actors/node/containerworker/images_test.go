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

// awaitingImage returns a state that has a sandbox and has requested its image.
func awaitingImage(t *testing.T, policy corev1.PullPolicy) *state {
	t.Helper()
	p := object("")
	p.Spec.Containers[0].ImagePullPolicy = policy
	s := fresh()
	s.run(pod.Run{Pod: p, Name: "c"}, noon)
	s.enter(pod.Enter{Number: 1})
	return s
}

func TestAPull(t *testing.T) {
	s := awaitingImage(t, corev1.PullIfNotPresent)
	todo := s.pullStarted(pod.ImagePulling{Name: "app:1", Lacking: []string{"a", "b"}}, noon)
	expect(t, "it is pulled", todo, "")
	if got := notes(todo); got != "Pulling FailedToRetrieveImagePullSecret" {
		t.Errorf("notes %s", got)
	}
	if got := statusLine(s); got != "#0 ContainerCreating" {
		t.Errorf("shows %s", got)
	}
	expect(t, "and takes long", s.imageRequestTimedOut(s.images.requestEpoch), "find app:1, wait 10s unanswered")
	found := pod.ImageFound{Name: "app:1", Asked: true, Took: 1234567 * time.Microsecond, Image: container.Image{ID: "sha256:1", Size: 99}}
	todo = s.imageFound(found, noon.Add(3*time.Second))
	expect(t, "it has come", todo, "launch u1.c.0")
	if got, want := todo[0].(containerEvent).message, `Successfully pulled image "app:1" in 1.234s (3s including waiting). Image size: 99 bytes.`; got != want {
		t.Errorf("says %s", got)
	}
	todo = s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	if got := notes(todo); got != "Created Started" {
		t.Errorf("notes %s", got)
	}
}

func TestAPullThatFails(t *testing.T) {
	s := awaitingImage(t, corev1.PullIfNotPresent)
	s.pullStarted(pod.ImagePulling{Name: "app:1"}, noon)
	refused := pod.ImageFound{Name: "app:1", Asked: true, Err: fmt.Errorf("pull app:1: %w", container.ErrDenied)}
	todo := s.imageFound(refused, noon)
	expect(t, "refused", todo, "report, wait 2s settled, wait 10s retry")
	if got := notes(todo); got != "Failed Failed" {
		t.Errorf("notes %s", got)
	}
	if got, want := s.status.State.Waiting.Message, "pull app:1: denied"; got != want || statusLine(s) != "#0 ErrImagePull" {
		t.Errorf("shows %s: %s", statusLine(s), got)
	}
	expect(t, "the same answer again", s.imageFound(refused, noon), "")
	todo = s.showBackOff(s.epoch)
	expect(t, "a while later", todo, "report")
	if got, want := s.status.State.Waiting.Message, `Back-off pulling image "app:1": ErrImagePull: pull app:1: denied`; got != want || statusLine(s) != "#0 ImagePullBackOff" || notes(todo) != "BackOff Failed" {
		t.Errorf("shows %s: %s, notes %s", statusLine(s), got, notes(todo))
	}
	for _, delay := range []string{"20s", "40s", "1m20s", "2m40s", "5m0s", "5m0s"} {
		expect(t, "again", s.retry(s.epoch), "find app:1, wait 10s unanswered")
		expect(t, "refused again", s.imageFound(refused, noon), "report, wait 2s settled, wait "+delay+" retry")
	}
	expect(t, "it has come by other ways", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "launch u1.c.0")
	s.setPhase(waiting)
	s.images.phase = missing
	s.ensureImages()
	expect(t, "the count begins anew", s.imageFound(refused, noon), "report, wait 2s settled, wait 10s retry")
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
	expect(t, "never", s.imageFound(pod.ImageFound{Name: "app:1", Err: container.ErrNotFound}, noon), "report")
	if got := statusLine(s); got != "#0 ErrImageNeverPull" {
		t.Errorf("shows %s", got)
	}
	expect(t, "loaded", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "launch u1.c.0")

	p := object("")
	p.Spec.Containers[0].Image = "not a name"
	s = fresh()
	todo := s.run(pod.Run{Pod: p, Name: "c"}, noon)
	expect(t, "no name", todo, "report, report")
	if got, want := s.status.State.Waiting.Message, `Failed to apply default image tag "not a name": couldn't parse image name "not a name": invalid reference format`; got != want || statusLine(s) != "#0 InvalidImageName" || notes(todo) != "InspectFailed Failed" {
		t.Errorf("shows %s: %s, notes %s", statusLine(s), got, notes(todo))
	}
	expect(t, "a better name", s.revise(pod.Revise{Pod: object("")}, noon), "find app:1, wait 10s unanswered")
	question := s.images.requestEpoch
	s.revise(pod.Revise{Pod: p}, noon)
	expect(t, "no name again, and the timer of the question before", s.imageRequestTimedOut(question), "")
}

func TestPullAlwaysPullsForEachAttempt(t *testing.T) {
	for policy, again := range map[corev1.PullPolicy]string{
		corev1.PullAlways:       "report, find app:1, wait 10s unanswered",
		corev1.PullIfNotPresent: "report, launch u1.c.1",
	} {
		s := awaitingImage(t, policy)
		s.imageFound(pod.ImageFound{Name: "app:1", Asked: true}, noon)
		s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
		expect(t, string(policy), s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), again)
		if policy == corev1.PullIfNotPresent {
			todo := s.launched(launched{id: "u1.c.1", created: true, observed: fact(1, container.Running)}, noon)
			if got := notes(todo); got != "Pulled Created Started" {
				t.Errorf("notes %s", got)
			}
		}
	}
}

func volumeOf(name, image string, policy corev1.PullPolicy) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: image, PullPolicy: policy}}}
}

func here(name string) pod.ImageFound {
	return pod.ImageFound{Name: name, Image: container.Image{ID: "sha256:" + name}}
}

// Image volumes are requested first, and the container's status shows the wait.
func TestImageVolumes(t *testing.T) {
	p := object(corev1.RestartPolicyAlways)
	p.Spec.Volumes = []corev1.Volume{
		volumeOf("tools", "tools:1", corev1.PullIfNotPresent),
		volumeOf("others", "others:1", corev1.PullIfNotPresent),
		volumeOf("same", "app:1", corev1.PullAlways),
	}
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "same", MountPath: "/a"}, {Name: "tools", MountPath: "/b"}}
	s := fresh()
	expect(t, "begins", s.run(pod.Run{Pod: p, Name: "c"}, noon), "report, find tools:1, wait 10s unanswered")
	s.enter(pod.Enter{Number: 1})

	s.pullStarted(pod.ImagePulling{Name: "tools:1"}, noon)
	todo := s.imageFound(pod.ImageFound{Name: "tools:1", Asked: true, Err: container.ErrDenied}, noon)
	expect(t, "not to be had", todo, "report, wait 2s settled, wait 10s retry")
	if got := statusLine(s) + ", " + notes(todo); got != "#0 ErrImagePull, Failed Failed" {
		t.Errorf("not to be had: %s", got)
	}
	if _, ofPod := todo[0].(podEvent); !ofPod {
		t.Errorf("what became of a volume's image is told of %T", todo[0])
	}
	todo = s.showBackOff(s.epoch)
	if n, ok := todo[1].(podEvent); !ok || n.message != `Back-off pulling image "tools:1"` || statusLine(s) != "#0 ImagePullBackOff" {
		t.Errorf("then: %s, %v", statusLine(s), todo[1])
	}

	expect(t, "asks again", s.retry(s.epoch), "find tools:1, wait 10s unanswered")
	expect(t, "it comes", s.imageFound(here("tools:1"), noon), "find app:1, wait 10s unanswered")
	expect(t, "the next", s.imageFound(here("app:1"), noon), "find app:1, wait 10s unanswered")
	expect(t, "its own fails", s.imageFound(pod.ImageFound{Name: "app:1", Asked: true, Err: container.ErrDenied}, noon), "report, wait 2s settled, wait 20s retry")
	expect(t, "what is always pulled is", s.retry(s.epoch), "find app:1, wait 10s unanswered")
	s.imageFound(here("app:1"), noon)
	expect(t, "its own comes", s.imageFound(here("app:1"), noon), "launch u1.c.0")

	// One of the images was removed meanwhile.
	s.launched(launched{id: s.id(), err: container.ErrNotFound}, noon)
	if got := s.nextImage(); got.image != "tools:1" {
		t.Errorf("asks for %+v", got)
	}
}

// A reply to a previous instance can arrive before pod.Run.
func TestImageRepliesBeforeRunAreIgnored(t *testing.T) {
	s := &state{}
	if todo := s.imageFound(pod.ImageFound{Name: "app:1"}, noon); todo != nil {
		t.Errorf("an image that is there: %v", todo)
	}
	if todo := s.pullStarted(pod.ImagePulling{Name: "app:1"}, noon); todo != nil {
		t.Errorf("one that is pulled: %v", todo)
	}
}
