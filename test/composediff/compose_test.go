//go:build integration && long

package composediff

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Each directory in testdata is a Compose project with a script that prints what its containers observe, and with that
// script's output under Docker Compose. All projects run on one real node, in a network namespace of its own.
func TestProjectsBehaveAsUnderDocker(t *testing.T) {
	projects, err := os.ReadDir("testdata")
	if err != nil {
		t.Fatal(err)
	}
	node := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t), Flags: []string{"--resolv-conf", os.DevNull}})
	node.Troupe("image", "load", buildImages(t))
	for _, project := range projects {
		t.Run(project.Name(), func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join("testdata", project.Name())
			want, err := os.ReadFile(filepath.Join(dir, "docker.txt"))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), observe(t, node, dir)); diff != "" {
				t.Errorf("the observations differ (-Docker +Troupe):\n%s", diff)
			}
		})
	}
}

// buildImages returns the path of an archive with the projects' images.
func buildImages(t *testing.T) string {
	t.Helper()
	archive, err := os.Create(filepath.Join(t.TempDir(), "images.tar"))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	build := exec.Command("./images")
	build.Stdout, build.Stderr = archive, t.Output()
	if err := build.Run(); err != nil {
		t.Fatalf("building the images: %v", err)
	}
	return archive.Name()
}

// observe runs the steps of the project in dir on the node, and returns what they print.
func observe(t *testing.T, node *lab.Host, dir string) string {
	t.Helper()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	var observations bytes.Buffer
	script := node.Command(ctx, "./observe", "troupe", dir)
	script.Stdout, script.Stderr = &observations, t.Output()
	script.WaitDelay = time.Second
	script.Env = append(os.Environ(), "PATH="+filepath.Join(root, "bin")+":"+os.Getenv("PATH"),
		"TROUPE_CREDENTIAL=", "TROUPE_SOCKET="+node.Socket, "ADDRESS="+node.Addr.String())
	if err := script.Run(); err != nil {
		t.Errorf("the steps failed: %v", err)
	}
	return observations.String()
}
