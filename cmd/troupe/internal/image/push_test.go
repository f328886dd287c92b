//go:build unix

package image

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/cmd/internal/imagearchive"
)

// The source is an archive file or the name of a local image. Without --from, docker is tried first, and then podman.
// Shell scripts replace both: docker always fails, and podman has only web:latest.
func TestImagePushExportsFromDockerOrPodman(t *testing.T) {
	dir := t.TempDir()
	image, err := random.Image(100, 1)
	if err == nil {
		err = tarball.WriteToFile(filepath.Join(dir, "web.tar"), name.MustParseReference("localhost/web:latest"), image)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	check := func(from, source, want string) {
		t.Helper()
		archive, err := (&imagePush{from: from}).open(t.Context(), source)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(archive.Images[0].Names)
			archive.Close()
		}
		if !strings.Contains(got, want) {
			t.Errorf("--from %q %s: got %s, want %s", from, source, got, want)
		}
	}
	check("", "web", "neither docker nor podman")
	for engine, script := range map[string]string{
		"docker": `echo "Cannot connect to the Docker daemon" >&2; exit 1`,
		"podman": `[ "$*" = "save web:latest" ] || { echo "image not known" >&2; exit 125; }; exec /bin/cat "$PATH/web.tar"`,
	} {
		if err := os.WriteFile(filepath.Join(dir, engine), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	check("", "web", "[localhost/web:latest]")
	check("docker", "web", "docker save: Cannot connect")
	check("", "other:1", "docker save: Cannot connect to the Docker daemon\npodman save: image not known")
	check("", filepath.Join(dir, "web.tar"), "[localhost/web:latest]")
	check("", "missing.tar.gz", "no such file")
	check("", "--output=x", "invalid reference format")
	// The engine's own message must not hide that its output could not be stored.
	t.Setenv("TMPDIR", filepath.Join(dir, "missing"))
	check("docker", "web", "set TMPDIR")
}

// The nodes are amd64 and arm64, and name is the flag --name. want is "[NAMES]ARCHITECTURE" for each selected image, or
// a part of the error.
func TestImagePushSelectsTheArchitecturesOfTheNodes(t *testing.T) {
	image := func(arch string, names ...string) imagearchive.Image {
		return imagearchive.Image{OS: "linux", Arch: arch, Names: names}
	}
	for _, c := range []struct {
		images     []imagearchive.Image
		name, want string
	}{
		{[]imagearchive.Image{image("s390x", "a"), image("amd64", "a"), image("amd64", "a"), image("arm64", "a")}, "b", "[b]amd64[b]arm64;"},
		{[]imagearchive.Image{image("amd64", "a"), image("amd64", "b")}, "", "[a]amd64[b]amd64;"},
		{[]imagearchive.Image{image("amd64", "a"), image("amd64", "b")}, "c", "several images"},
		{[]imagearchive.Image{image("amd64"), image("amd64")}, "c", "several images"},
		{[]imagearchive.Image{image("amd64")}, "", "--name"},
		{[]imagearchive.Image{image("s390x", "a")}, "", "--platform linux/amd64"},
	} {
		selected, err := selectImages(c.images, c.name, []string{"amd64", "arm64"})
		got := ""
		for _, i := range selected {
			got += fmt.Sprint(i.Names) + i.Arch
		}
		if got = fmt.Sprint(got, ";", err); !strings.Contains(got, c.want) {
			t.Errorf("%v as %q: got %s, want %s", c.images, c.name, got, c.want)
		}
	}
}

func TestImagePushProgress(t *testing.T) {
	for terminal, want := range map[bool]string{
		true:  "\rpushing [============>           ]  50%  1M of 2M",
		false: "pushing web:1: 1 of 3 layers, 2M\n",
	} {
		var out bytes.Buffer
		p := &pushProgress{out: &out, terminal: terminal, name: "web:1"}
		// One of three layers must be sent, with 2 MB. On a terminal, end erases the bar with spaces.
		p.begin(1, 3, 2_000_000)
		_, _ = p.Write(make([]byte, 1_000_000))
		p.end()
		if got := out.String(); !strings.Contains(got, want) || strings.HasSuffix(got, "  \r") != terminal {
			t.Errorf("terminal %t: %q", terminal, got)
		}
	}
}
