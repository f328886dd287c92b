package compose

import (
	"slices"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// A key that could fail the build, and would not change the pushed image, gets a warning instead of a flag.
func TestBuildKeysDependOnTheEngine(t *testing.T) {
	config := types.BuildConfig{Context: "src", Provenance: "true", SBOM: "true", CacheFrom: []string{"web:1"}}
	for engine, want := range map[string]struct{ args, ignored []string }{
		"docker": {[]string{"docker", "build", "--file=Dockerfile", "--cache-from=web:1", "--", "src"}, []string{"provenance", "sbom"}},
		"podman": {[]string{"podman", "build", "--file=Dockerfile", "--", "src"}, []string{"cache_from", "provenance", "sbom"}},
	} {
		b := build{convert.Build{Config: config}, engine}
		cmd := b.command(t.Context(), &types.Project{})
		if !slices.Equal(cmd.Args, want.args) || !slices.Equal(b.ignoredKeys(), want.ignored) {
			t.Errorf("got %q, ignoring %q; want %q", cmd.Args, b.ignoredKeys(), want)
		}
		// The program "docker" can be a wrapper for Podman.
		if !slices.Contains(cmd.Env, "BUILDAH_FORMAT=docker") {
			t.Errorf("%s: Podman would drop the image's HEALTHCHECK", engine)
		}
	}
}
