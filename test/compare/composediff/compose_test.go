//go:build integration && long

package composediff

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

const (
	// rebootProject is the only project that may call restart_engine. It has a node to itself.
	rebootProject = "life-engine"
	// rebootRequest is the line that restart_engine prints before it waits for a line on its standard input.
	rebootRequest = "reboot the node"
)

// Each directory in testdata is a Compose project with a script that prints what its containers observe, and with that
// script's output under Docker Compose. The projects share one real node, in a network namespace of its own.
func TestProjectsBehaveAsUnderDocker(t *testing.T) {
	projects, err := os.ReadDir("testdata")
	if err != nil {
		t.Fatal(err)
	}
	projects = harness.Select(t, projects, os.DirEntry.Name)
	images := buildImages(t)
	shared := startNode(t, images)
	for _, project := range projects {
		t.Run(project.Name(), func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join("testdata", project.Name())
			want := expectedObservations(t, dir)
			node := shared
			if project.Name() == rebootProject {
				node = startNode(t, images)
			}
			if diff := cmp.Diff(want, observe(t, node, dir)); diff != "" {
				t.Errorf("the observations differ (-docker.txt with differences.txt applied, +Troupe):\n%s", diff)
			}
		})
	}
}

// startNode starts a node and loads the archive images.
func startNode(t *testing.T, images string) *lab.Host {
	t.Helper()
	node := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t), Flags: []string{"--resolv-conf", os.DevNull}})
	node.Troupe("image", "load", images)
	return node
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

// observe runs the steps of the project in dir on the node, and returns the lines that they print.
func observe(t *testing.T, node *lab.Host, dir string) []string {
	t.Helper()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	script := node.Command(ctx, "./observe", "troupe", dir)
	if filepath.Base(dir) == rebootProject {
		// The node's network namespace does not survive a reboot.
		script = exec.CommandContext(ctx, "unshare", "--net", "./observe", "troupe", dir)
	}
	script.Stderr = t.Output()
	script.WaitDelay = time.Second
	script.Env = append(os.Environ(), "PATH="+filepath.Join(root, "bin")+":"+os.Getenv("PATH"),
		"TROUPE_CREDENTIAL=", "TROUPE_SOCKET="+node.Socket, "ADDRESS="+node.Addr.String())
	stdin, err := script.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := script.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := script.Start(); err != nil {
		t.Fatal(err)
	}
	var observations []string
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if lines.Text() == rebootRequest {
			node.Reboot()
			node.Up()
			fmt.Fprintln(stdin)
			continue
		}
		t.Log("observed:", lines.Text())
		observations = append(observations, lines.Text())
	}
	if err := script.Wait(); err != nil {
		t.Errorf("the steps failed: %v", err)
	}
	return observations
}
