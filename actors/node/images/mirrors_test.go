package images

import (
	"context"
	"errors"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// mirroredRuntime has one result for pulls with the node's mirror logins, and one for all others.
type mirroredRuntime struct {
	container.Runtime
	withSecret, withNodeLogins error
}

func (r mirroredRuntime) Pull(ctx context.Context, _ string, _ container.Auth, _ *container.Progress) (container.Image, error) {
	if _, ok := pod.MirrorLogins(ctx); ok {
		return container.Image{}, r.withNodeLogins
	}
	return container.Image{}, r.withSecret
}

func TestAMirrorThatRefusesASecretGetsTheNodesLogin(t *testing.T) {
	for name, c := range map[string]struct{ withSecret, withNodeLogins, want error }{
		"the mirror has the image": {pod.MirrorDeniedError{Err: container.ErrUnreachable}, nil, nil},
		"the tag is missing":       {pod.MirrorDeniedError{Err: container.ErrNotFound}, container.ErrDenied, container.ErrNotFound},
		"no mirror refused":        {container.ErrUnreachable, nil, container.ErrUnreachable},
	} {
		r := mirroredRuntime{withSecret: c.withSecret, withNodeLogins: c.withNodeLogins}
		p := &pull{name: "app:1", auths: []container.Auth{{Username: "ann", Password: "a"}}}
		_, err := runPull(t.Context(), r, nil, &pod.Keyring{}, p)
		if !errors.Is(err, c.want) || errors.Is(err, container.ErrDenied) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
