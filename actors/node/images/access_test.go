package images

import (
	"errors"
	"testing"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A pod must not bypass the pull credentials of a private image on the node by naming its ID. Pulled records, for
// each name, the credentials with which it was pulled. An imported name needs none.
func TestAnImageIDNeedsTheCredentialsOfOneOfItsNames(t *testing.T) {
	const id, name, other = "sha256:0123", "registry.test/app:1", "registry.test/copy:1"
	ann, bob := container.Auth{Username: "ann", Password: "a"}, container.Auth{Username: "bob", Password: "b"}
	private := map[string][]string{name: {ann.Fingerprint()}}
	for what, c := range map[string]struct {
		image container.Image
		auths []container.Auth
		want  bool
	}{
		"no credentials":          {container.Image{Names: []string{name}, Pulled: private}, nil, false},
		"other credentials":       {container.Image{Names: []string{name}, Pulled: private}, []container.Auth{bob}, false},
		"the same credentials":    {container.Image{Names: []string{name}, Pulled: private}, []container.Auth{bob, ann}, true},
		"a public image":          {container.Image{Names: []string{name}, Pulled: map[string][]string{name: {container.Anyone}}}, nil, true},
		"also imported":           {container.Image{Names: []string{name, other}, Pulled: private}, nil, true},
		"imported without a name": {container.Image{}, nil, true},
	} {
		if c.image.ID = id; usable(&request{name: id, auths: c.auths}, c.image) != c.want {
			t.Errorf("%s: usable is %t", what, !c.want)
		}
	}
}

func TestAnImageIDIsNeverPulled(t *testing.T) {
	runWithSlowSources(t, func(k *actortest.Kit, sources *slowSources, _ *state) {
		id := digest.FromString("config").String()
		sources.present = container.Image{ID: id, Names: []string{"registry.test/app:1"}, Pulled: map[string][]string{"registry.test/app:1": {"owner"}}}
		k.TellFrom("pod", findImage(id, corev1.PullIfNotPresent))
		if got := k.Messages("pod"); len(got) != 1 || !errors.Is(got[0].(pod.ImageFound).Err, errPullByID) {
			t.Errorf("got %+v, want one reply with errPullByID", got)
		}
		if started, _ := sources.takePulls(); started != "" {
			t.Errorf("started %q, want no pull", started)
		}
	})
}
