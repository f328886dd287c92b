package podworker

import (
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// resync delivers a listing of the runtime, and pod.Seen passes its part to a container's worker. stateWith
// (state_test.go) builds the pod worker's state from its phase and each container's role, name and state.
func TestResync(t *testing.T) {
	intact, stray := &container.Sandbox{ID: "u1", Ready: true}, []container.Container{{ID: "u1.x.0", Name: "x"}}
	for _, c := range []struct {
		name  string
		phase phase
		found pod.Found
		want  string
	}{
		{"an intact sandbox", active, pod.Found{Sandbox: intact}, "tell c pod.Seen"},
		{"a broken sandbox", active, pod.Found{Sandbox: &container.Sandbox{ID: "u1"}}, "tell c pod.Seen, inspectSandbox"},
		{"a missing sandbox", active, pod.Found{}, "tell c pod.Seen, inspectSandbox"},
		{"a container that is not in the spec", active, pod.Found{Sandbox: intact, Containers: stray}, "removeContainer, tell c pod.Seen"},
		{"nothing after the cleanup", cleanedUp, pod.Found{}, ""},
		{"leftovers after the cleanup", cleanedUp, pod.Found{Containers: stray}, "removeSandbox"},
	} {
		expectEffects(t, c.name, stateWith(c.phase, "main c started").resync(c.found, noon), c.want)
	}
}
