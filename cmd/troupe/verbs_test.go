package main

import (
	"embed"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

var update = flag.Bool("update", false, "write the golden files")

// transcripts are embedded so that Go's test cache tracks them by content. It tracks a
// file that a test opens by path and modification time, which differ in every clone.
//
//go:embed testdata/verbs
var transcripts embed.FS

// TestVerbs runs the transcripts in testdata/verbs. Each is a shell session with its own API server. A
// line that starts with "$ " is a command. Its expected output follows: standard output, standard error
// prefixed with "! ", and any nonzero exit code. The archive's files exist from the start. Only
// transcripts named roll* have running controllers and pods that become ready.
func TestVerbs(t *testing.T) { replayTranscripts(t, "testdata/verbs") }

func replayTranscripts(t *testing.T, dir string) {
	files, err := fs.Glob(transcripts, dir+"/*.txtar")
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	bin := buildCLI(t)
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txtar"), func(t *testing.T) {
			t.Parallel()
			text, err := transcripts.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			a := txtar.Parse(text)
			output := newSession(t, bin, a.Files, strings.HasPrefix(filepath.Base(file), "roll")).replay(string(a.Comment))
			if output == string(a.Comment) {
				return
			}
			if *update {
				a.Comment = []byte(output)
				if err := os.WriteFile(file, txtar.Format(a), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			t.Errorf("%s (go test ./cmd/troupe -run TestVerbs -update writes it):\n%s", file, firstDifference(string(a.Comment), output))
		})
	}
}

// session is a shell.
type session struct {
	t       *testing.T
	dir     string
	env     []string
	timeout time.Duration // how long a read-only command is retried
}

// newSession starts an API server with one ready node, n1, and writes files to the shell's working directory.
func newSession(t *testing.T, bin string, files []txtar.File, withControllers bool) *session {
	t.Helper()
	start, timeout := apiservertest.Start, time.Duration(0)
	if withControllers {
		start, timeout = apiservertest.StartControl, time.Minute
	}
	s := start(t, containers(t))
	if withControllers {
		makeReady(t, s)
	}
	s.Must(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n1", Labels: map[string]string{"kubernetes.io/hostname": "n1"}},
		Status: corev1.NodeStatus{
			Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			Capacity:    corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("2"), corev1.ResourcePods: resource.MustParse("110")},
			Allocatable: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("2"), corev1.ResourcePods: resource.MustParse("110")},
		},
	})
	dir := t.TempDir()
	for _, f := range files {
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(f.Name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, f.Name), f.Data, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return &session{t, dir, append(os.Environ(), "TROUPE_SOCKET="+s.Socket,
		"PATH="+bin+":"+os.Getenv("PATH"), "HOME="+dir, "KUBECONFIG=", "LC_ALL=C", "TZ=UTC", "HTTP_PROXY=http://127.0.0.1:1"), timeout}
}

// makeReady marks each new pod ready, unless its image is broken. The pods are not bound to a node.
func makeReady(t *testing.T, s *apiservertest.Server) {
	t.Helper()
	pods := s.Client(runtime.ContentTypeProtobuf).CoreV1().Pods(metav1.NamespaceDefault)
	w, err := pods.Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	t.Cleanup(func() { w.Stop(); <-ended })
	go func() {
		defer close(ended)
		for e := range w.ResultChan() {
			pod, ok := e.Object.(*corev1.Pod)
			if !ok || e.Type != watch.Added || strings.HasPrefix(pod.Spec.Containers[0].Image, "broken") {
				continue
			}
			_, err := pods.Patch(t.Context(), pod.Name, types.MergePatchType, []byte(ready), metav1.PatchOptions{}, "status")
			if err != nil && !apierrors.IsNotFound(err) && t.Context().Err() == nil {
				t.Errorf("make pod %s ready: %v", pod.Name, err)
			}
		}
	}()
}

const ready = `{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}}`

// replay runs a transcript's commands and returns the transcript with the actual output.
func (s *session) replay(transcript string) string {
	var b strings.Builder
	rest := transcript
	for line := range strings.Lines(transcript) {
		rest = rest[len(line):]
		typed, ok := strings.CutPrefix(line, "$ ")
		switch {
		case ok:
			b.WriteString(line)
			b.WriteString(s.runUntilMatch(strings.TrimSuffix(typed, "\n"), rest[:outputEnd.FindStringIndex(rest)[0]]))
		case strings.HasPrefix(line, "# "):
			b.WriteString("\n" + line)
		}
	}
	return strings.TrimPrefix(b.String(), "\n")
}

var (
	outputEnd       = regexp.MustCompile(`(?m)^\$ |^\n# |\z`)
	readOnlyCommand = regexp.MustCompile(`^troupe (get|describe|why|history|rollout (history|status))\b`)
)

// runUntilMatch runs a command. It repeats a read-only command until the output matches, because controllers
// act after the previous command has returned.
func (s *session) runUntilMatch(line, want string) string {
	end := time.Now().Add(s.timeout)
	for {
		got := s.run(line)
		if got == want || !readOnlyCommand.MatchString(line) {
			return got
		}
		if !time.Now().Before(end) {
			s.timeout = min(s.timeout, 2*time.Second) // the test has failed, or runs with -update
			return got
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (s *session) run(line string) string {
	c := exec.CommandContext(s.t.Context(), "sh", "-c", line)
	c.Dir, c.Env = s.dir, s.env
	var out, errs strings.Builder
	c.Stdout, c.Stderr = &out, &errs
	_ = c.Run() // the transcript includes the exit code
	var b strings.Builder
	b.WriteString(s.mask(out.String()))
	for output := range strings.Lines(s.mask(errs.String())) {
		b.WriteString("! " + output)
	}
	text := b.String()
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	if code := c.ProcessState.ExitCode(); code != 0 {
		text += fmt.Sprintf("[exit code %d]\n", code)
	}
	return text
}

// masks replace output that varies between runs. They keep the cluster IP 10.96.7.7 and the node ports up to 30085,
// which transcripts can request.
var masks = []struct {
	found *regexp.Regexp
	by    string
}{
	{regexp.MustCompile(`(?m)^waiting for .* \(\w+s\)\n`), ""}, // these lines depend on the host's speed
	{regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}`), "UID"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z`), "TIME"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(\.\d+)? \+0000( UTC)?`), "TIME"},
	{regexp.MustCompile(`[A-Z][a-z]{2}, \d\d [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d \+0000`), "TIME"},
	{regexp.MustCompile(`(resourceVersion"?: )"\d+"`), `$1"N"`},
	{regexp.MustCompile(`(?m)(\s)(?:\d{1,3}s|\dm(?:\d{1,2}s)?)( +|$)`), "${1}Ns "}, // an age, with what pads it
	{regexp.MustCompile(`/tmp/(LIVE|MERGED)-\d+`), "/tmp/$1"},
	{regexp.MustCompile(`(debugger|debugger-n1)-[a-z0-9]{5}`), "$1-RANDOM"},
	{regexp.MustCompile(`it has namespaces, nodes, [a-z, ]*`), "it has KINDS"},
	{regexp.MustCompile(`10\.96\.((\d*[0-689]|\d+7)\.\d+|7\.(\d\d+|[0-689])) *`), "10.96.N.N "}, // a ClusterIP, unless the transcript requests it
	{regexp.MustCompile(`\b(3008[6-9]|3009\d|30[1-9]\d\d|3[12]\d{3})\b`), "NPORT"},
	{regexp.MustCompile(`[ \t]+(?m:$)`), ""},
}

func (s *session) mask(text string) string {
	text = strings.ReplaceAll(text, s.dir, "DIR")
	for _, m := range masks {
		text = m.found.ReplaceAllString(text, m.by)
	}
	return text
}

// firstDifference shows the first line in which two transcripts differ, with what
// was typed before it.
func firstDifference(want, got string) string {
	w, g := strings.Split(want, "\n"), strings.Split(got, "\n")
	typed := ""
	for i := range max(len(w), len(g)) {
		lineOf := func(lines []string) string {
			if i < len(lines) {
				return lines[i]
			}
			return "(end)"
		}
		if lineOf(w) != lineOf(g) {
			return fmt.Sprintf("%s\n\twant %s\n\tgot  %s", typed, lineOf(w), lineOf(g))
		}
		if strings.HasPrefix(w[i], "$ ") {
			typed = w[i]
		}
	}
	return ""
}
