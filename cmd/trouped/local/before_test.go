package local

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// before is a data directory that commit 760db21 wrote, of the machine n1: a deployment
// and a replication controller whose pods run, a service, a Secret, and a namespace.
const before = "testdata/760db21"

// begin brings up the agent of a data directory as far as it needs no machine: journal,
// control tree and API.
func begin(t *testing.T, dir string) (*process, *kubernetes.Clientset) {
	t.Helper()
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	o := &Settings{Config: *config.Default(), Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: api.ServiceRange{Prefix: netip.MustParsePrefix("10.96.0.0/16")}}
	o.Name, o.DataDir = "n1", dir
	p := &process{settings: o, log: log, system: supervise.NewSystem(log), audit: auditlog.New(log), fell: make(chan error, 2)}
	t.Cleanup(func() {
		if err := p.close(); err != nil {
			t.Error(err)
		}
		p.system.Shutdown()
	})
	if err := prepareDataDir(o, log); err != nil {
		t.Fatal(err)
	}
	if err := p.openReplica(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := p.openTraces(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.assemble()
	p.lead()
	<-p.settled()
	tokens, err := p.issuer()
	if err != nil {
		t.Fatal(err)
	}
	served, err := p.agent.API(apiserver.Config{Tokens: tokens, Streams: &apiserver.Relay{}, Audit: p.audit}, agentapi.Deps{Version: &messages.Version{}, Runtime: fake.New(fake.Options{}), Level: &slog.LevelVar{}})
	if err != nil {
		t.Fatal(err)
	}
	root := &user.DefaultInfo{Name: "root", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}
	c, err := kubernetes.NewForConfig(loopback.Config(func() http.Handler { return served.REST.Handles() }, root, "test"))
	if err != nil {
		t.Fatal(err)
	}
	return p, c
}

func TestDataOfTheFirstVersionIsGoneOnWith(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(before)); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(dir, sealKey), 0o600); err != nil {
		t.Fatal(err)
	}
	p, c := begin(t, dir)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for r := range p.hub().Snapshot().All() {
		if _, err := r.Object(); err != nil {
			t.Errorf("%s: %v", r.Key, err)
		}
	}
	if s, err := c.CoreV1().Secrets("default").Get(ctx, "password", metav1.GetOptions{}); err != nil || string(s.Data["word"]) != "sesame" {
		t.Errorf("the Secret: %v, %v", s, err)
	}
	if m, err := c.CoreV1().ConfigMaps("stage").Get(ctx, "settings", metav1.GetOptions{}); err != nil || m.Data["at"] != "stage" {
		t.Errorf("the ConfigMap: %v, %v", m, err)
	}
	names := func() (all []string) {
		t.Helper()
		pods, err := c.CoreV1().Pods("default").List(ctx, metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range pods.Items {
			all = append(all, p.Name)
		}
		return all
	}
	was := names()
	if len(was) != 3 {
		t.Errorf("the pods: %v", was)
	}

	// A new pod comes from the replica set of before, and has what pods have today.
	web, err := c.AppsV1().Deployments("default").Patch(ctx, "web", "application/merge-patch+json", []byte(`{"spec":{"replicas":3}}`), metav1.PatchOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.hub().Until(ctx, func(s *journal.State) bool { return s.Count("pods") == len(was)+1 }, "pods"); err != nil {
		t.Fatalf("the deployment gets no third pod: %v", err)
	}
	sets, err := c.AppsV1().ReplicaSets("default").List(ctx, metav1.ListOptions{})
	if err != nil || len(sets.Items) != 1 || !metav1.IsControlledBy(&sets.Items[0], web) {
		t.Errorf("the replica sets: %v, %v", sets, err)
	}
	is := names()
	for _, name := range was {
		if !slices.Contains(is, name) {
			t.Errorf("pod %s was replaced", name)
		}
	}
	for _, name := range is {
		pod, err := c.CoreV1().Pods("default").Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if isNew := !slices.Contains(was, name); isNew != (pod.Spec.ServiceAccountName == "default") || isNew != (len(pod.Spec.Volumes) == 1) {
			t.Errorf("pod %s, new %t, has the account %q, volumes %v", name, isNew, pod.Spec.ServiceAccountName, pod.Spec.Volumes)
		}
	}
}
