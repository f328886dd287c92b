package sdk_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// outside is a program in a module of its own, as a user writes it.
const outside = `package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/sdk"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	client, err := sdk.Dial(os.Args[1])
	if err != nil {
		return err
	}
	defer client.Close()
	v, err := client.Version(ctx)
	if err != nil {
		return err
	}
	maps := sdk.For[*corev1.ConfigMap](client).Namespace("default")
	if _, err := maps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "outside"}}, metav1.CreateOptions{}); err != nil {
		return err
	}
	cache := sdk.NewCache(maps, sdk.CacheOptions[*corev1.ConfigMap]{})
	go cache.Run(ctx)
	if err := cache.WaitSynced(ctx); err != nil {
		return err
	}
	_, err = maps.Get(ctx, "inside", metav1.GetOptions{})
	fmt.Println(v.Node, len(cache.List("default", labels.Everything())), errors.Is(err, sdk.ErrNotFound))
	return nil
}
`

// Go ignores the replace directives of a dependency, so the SDK must build without this repository's. The test
// publishes it to a module proxy in a directory, and installs it with "go get".
func TestTheSDKWorksInAModuleOutside(t *testing.T) {
	t.Parallel()
	s, _ := start(t)
	dir := t.TempDir()
	write := func(path, content string) {
		t.Helper()
		path = filepath.Join(dir, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	publish(t, filepath.Join(dir, "proxy"))
	write("m/main.go", outside)
	shared := goEnv(t, "GOMODCACHE")
	linkModuleCache(t, shared, filepath.Join(dir, "cache"), ".")
	proxies := []string{"file://" + filepath.Join(dir, "proxy"), "file://" + filepath.Join(shared, "cache", "download"), goEnv(t, "GOPROXY")}
	// With the caller's flags and -trimpath, the build cache already has the dependencies.
	env := append(os.Environ(), "GOPROXY="+strings.Join(proxies, ","), "GONOPROXY=none", "GOPRIVATE=", "GOSUMDB=off", "GOWORK=off",
		"GOFLAGS="+goEnv(t, "GOFLAGS")+" -mod=mod -trimpath -modcacherw", "CGO_ENABLED=0", "GOMODCACHE="+filepath.Join(dir, "cache"))
	run := func(name string, args ...string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		c := exec.CommandContext(ctx, name, args...)
		c.Dir, c.Env = filepath.Join(dir, "m"), env
		var stderr bytes.Buffer
		c.Stderr = &stderr
		out, err := c.Output()
		if err != nil {
			t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, stderr.String())
		}
		return string(out)
	}
	run("go", "mod", "init", "example.com/outside")
	run("go", "get", published.Path+"/sdk@"+published.Version)
	run("go", "build", "-o", "outside", ".")
	// The test server's node is n1, the cache holds the program's one ConfigMap, and "inside" is not found.
	if out := run(filepath.Join(dir, "m", "outside"), s.Socket); out != "n1 1 true\n" {
		t.Errorf("the program printed %q, want n1 1 true", out)
	}
	mod, err := os.ReadFile(filepath.Join(dir, "m", "go.mod"))
	if err != nil || strings.Contains(string(mod), "replace") {
		t.Errorf("go.mod: %v\n%s", err, mod)
	}
	// The SDK must not import large dependencies.
	deps := run("go", "list", "-deps", ".")
	for _, heavy := range []string{"k8s.io/client-go/", "k8s.io/apiserver/", "k8s.io/kubernetes/", published.Path + "/api\n", "github.com/asynkron/"} {
		if strings.Contains(deps, "\n"+heavy) {
			t.Errorf("the SDK depends on %s", heavy)
		}
	}
}

func goEnv(t *testing.T, name string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "env", name).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

var published = module.Version{Path: "github.com/troupe-sh/troupe", Version: "v0.999.0"}

// linkModuleCache fills dir in the private module cache with symbolic links into the shared one,
// so that no dependency is extracted again. It leaves out the directories of the published
// module, whose test version must never enter the shared cache.
func linkModuleCache(t *testing.T, shared, private, dir string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(shared, dir))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(private, dir), 0o755); err != nil {
		t.Fatal(err)
	}
	sources := filepath.Dir(published.Path)
	downloads := filepath.Join("cache", "download", sources)
	for _, entry := range entries {
		switch name := filepath.Join(dir, entry.Name()); {
		case name == sources || name == downloads:
		case strings.HasPrefix(sources, name+"/") || strings.HasPrefix(downloads, name+"/"):
			linkModuleCache(t, shared, private, name)
		default:
			if err := os.Symlink(filepath.Join(shared, name), filepath.Join(private, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// publish creates a module proxy with the repository's go.mod and the packages that the SDK can
// import. test/architecture checks that the rest of the repository is valid in a module archive.
func publish(t *testing.T, proxy string) {
	t.Helper()
	at := filepath.Join(proxy, published.Path, "@v")
	if err := os.MkdirAll(at, 0o755); err != nil {
		t.Fatal(err)
	}
	mod, err := os.ReadFile(repo.Path("go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	files := []zip.File{source{repo.Path("go.mod"), "go.mod"}}
	for _, dir := range []string{"sdk", "messages", "api/persistent", "api/podrestart", "api/rollouts", "internal/advice", "internal/backoff", "internal/backupkey", "internal/serverlist"} {
		err := fs.WalkDir(os.DirFS(repo.Path(".")), dir, func(name string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				files = append(files, source{repo.Path(name), name})
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	var archive bytes.Buffer
	if err := zip.Create(&archive, published, files); err != nil {
		t.Fatal(err)
	}
	info := fmt.Sprintf(`{"Version":%q,"Time":"2026-01-01T00:00:00Z"}`, published.Version)
	for suffix, content := range map[string][]byte{".mod": mod, ".zip": archive.Bytes(), ".info": []byte(info)} {
		if err := os.WriteFile(filepath.Join(at, published.Version+suffix), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// source is a file of the repository.
type source struct{ path, name string }

func (s source) Path() string                 { return s.name }
func (s source) Lstat() (fs.FileInfo, error)  { return os.Lstat(s.path) }
func (s source) Open() (io.ReadCloser, error) { return os.Open(s.path) }
