package auditlog

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/apis/audit"
	"k8s.io/apiserver/pkg/authorization/authorizer"
)

// disk is a writer that a test can make fail or block.
type disk struct {
	bytes.Buffer
	full    error
	blocked chan struct{}
}

func (d *disk) Write(b []byte) (int, error) {
	if d.blocked != nil {
		<-d.blocked
	}
	if d.full != nil {
		n, _ := d.Buffer.Write(b[:3])
		return n, d.full
	}
	return d.Buffer.Write(b)
}

func (d *disk) Close() error { return nil }

func event(id string) *audit.Event {
	return &audit.Event{Level: audit.LevelMetadata, Stage: audit.StageResponseComplete, Verb: id}
}

// Three events are lost. The agent's log reports the first, and later the other two together. The next event must start
// on a new line, despite the partial writes.
func TestEventsLostToAFullDiskAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var agentLog bytes.Buffer
		d := &disk{full: errors.New("no space left")}
		f := startWriter(File{Path: "a"}, d, slog.New(slog.NewTextHandler(&agentLog, nil)))
		for range 3 {
			f.enqueue(event("lost"))
		}
		synctest.Wait()
		d.full = nil
		f.enqueue(event("first"))
		f.enqueue(event("second"))
		f.close()
		lines := strings.Split(strings.TrimSpace(d.String()), "\n")
		if n := len(lines); n < 3 || !strings.Contains(lines[n-2], `"verb":"first"`) || !strings.Contains(lines[n-1], `"verb":"second"`) || lines[n-2][0] != '{' {
			t.Errorf("after the disk was full: %q", lines)
		}
		if got := agentLog.String(); strings.Count(got, "\n") != 2 || !strings.Contains(got, "count=1") || !strings.Contains(got, "count=2") || !strings.Contains(got, "no space left") {
			t.Errorf("the agent's log says %s", got)
		}
	})
}

// The test enqueues twice what the queue's 16 MiB hold, at an estimated eventSize each. The margin of 2 MiB covers a
// large event that crosses the limit. Closing gives up on the disk after closeWait.
func TestABlockedDiskDoesNotBlockRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var agentLog bytes.Buffer
		d := &disk{blocked: make(chan struct{})}
		f := startWriter(File{Path: "a"}, d, slog.New(slog.NewTextHandler(&agentLog, nil)))
		large := event("large")
		large.RequestObject = &runtime.Unknown{Raw: make([]byte, 1<<20)}
		for i := range 2 * maxQueuedBytes / eventSize {
			f.enqueue(event("small"))
			if i%1000 == 0 {
				f.enqueue(large)
			}
		}
		if queued := f.queuedBytes.Load(); queued > maxQueuedBytes+2<<20 {
			t.Errorf("%d bytes are queued, which exceeds the limit", queued)
		}
		at := time.Now()
		f.close()
		if time.Since(at) != closeWait || !strings.Contains(agentLog.String(), "audit events lost") {
			t.Errorf("closed after %s; the agent's log says %s", time.Since(at), agentLog.String())
		}
		close(d.blocked)
	})
}

// MaxSize is in megabytes, so the second event of 900 KiB starts a new file.
func TestAFullLogIsRotated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "audit.log")
	l := New(slog.New(slog.NewTextHandler(t.Output(), nil)))
	p := &audit.Policy{Rules: []audit.PolicyRule{{Level: audit.LevelRequest}}}
	if err := l.Set(Config{Policy: p, File: File{Path: path, MaxSize: 1, MaxBackups: 1}}); err != nil {
		t.Fatal(err)
	}
	large := event("large")
	large.RequestObject = &runtime.Unknown{Raw: []byte(`"` + strings.Repeat("x", 900<<10) + `"`), ContentType: runtime.ContentTypeJSON}
	for range 2 {
		l.ProcessEvents(large)
	}
	l.Close()
	files, err := filepath.Glob(filepath.Dir(path) + "/*")
	if err != nil || len(files) != 2 {
		t.Errorf("files %v, %v; want the log and one rotated file", files, err)
	}
	if i, err := os.Stat(path); err != nil || i.Mode().Perm() != 0o600 {
		t.Errorf("stat returned %v, %v; want mode 0600", i, err)
	}
	if l.On() {
		t.Error("the log is still enabled after Close")
	}
	if err := l.Set(Config{Policy: p, File: File{Path: filepath.Dir(path)}}); err == nil || l.On() {
		t.Errorf("a directory as log: %v", err)
	}
}

func TestSecretsAreNotWrittenWhateverThePolicySays(t *testing.T) {
	l := New(slog.New(slog.DiscardHandler))
	c := Config{Policy: &audit.Policy{Rules: []audit.PolicyRule{{Level: audit.LevelRequestResponse}}}, File: File{Path: filepath.Join(t.TempDir(), "a"), MaxSize: 1}}
	if err := l.Set(c); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for want, of := range map[audit.Level][]authorizer.AttributesRecord{
		audit.LevelMetadata: {
			{Resource: "secrets"}, {Resource: "serviceaccounts", Subresource: "token"}, {Resource: "tokenreviews", APIGroup: "authentication.k8s.io"},
		},
		audit.LevelRequestResponse: {{Resource: "pods"}, {Resource: "serviceaccounts"}, {Resource: "secrets", APIGroup: "example.com"}},
	} {
		for _, a := range of {
			a.ResourceRequest = true
			if got := l.EvaluatePolicyRule(a).Level; got != want {
				t.Errorf("%s/%s: %s, want %s", a.APIGroup, a.Resource, got, want)
			}
		}
	}
}
