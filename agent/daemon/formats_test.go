package daemon

import (
	"archive/zip"
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/noderuntime"
	"github.com/troupe-sh/troupe/agent/replica"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/clusterimages"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/deletedlogs"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

// format1 is a data directory that commit 760db21 wrote on the node n1. It has a Deployment and a
// ReplicationController with running pods, a Service, a Secret and a namespace.
const format1 = "testdata/760db21"

func testSettings(dir string) *settings.Settings {
	s := &settings.Settings{Config: *config.Default(), Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: api.ServiceRange{Prefix: netip.MustParsePrefix("10.96.0.0/16")}}
	s.Name, s.DataDir = "n1", dir
	return s
}

// startControlPlane runs the journal, the control tree and the API on a data directory. The journal is the Raft
// datastore, and the control tree has the controllers. The replica's Hub holds the current cluster state.
func startControlPlane(t *testing.T, dir string) (*replica.Replica, *kubernetes.Clientset) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, log := testSettings(dir), slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	exit := func(err error) { t.Error(err) }
	check(datadir.Prepare(s, log))
	system := supervise.NewSystem(log)
	t.Cleanup(system.Shutdown)
	state, err := replica.Open(s, nil, log)
	check(err)
	t.Cleanup(func() { check(state.Close()) })
	a := newAgent(s, system, nil, state, exit, log)
	t.Cleanup(a.Stop)
	_, renewer := openIdentity(t.Context(), s, nil, state, exit, log)
	keys, err := credentials.Open(a, renewer, nil)
	check(err)
	a.Features = builtin.All(builtin.Host{Agent: a, Settings: s, Peers: (*member.Cluster)(nil), LastContact: state.LastContact, Images: a.ClusterImages(clusterimages.Config{})})
	a.Lead(controlDeps(s, a, nil, state, keys, nil))
	<-state.Journal.Settled()
	served, err := a.API(apiserver.Config{Tokens: keys.Tokens, Streams: &apiserver.Relay{}, Audit: auditlog.New(log)}, agentapi.Deps{Version: &messages.Version{}, Runtime: fake.New(fake.Options{}), Level: &slog.LevelVar{}})
	check(err)
	root := &user.DefaultInfo{Name: "root", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}
	c, err := kubernetes.NewForConfig(loopback.Config(func() http.Handler { return served.REST.Handles() }, root, "test"))
	check(err)
	return state, c
}

// After an upgrade, every old object decodes, and the controllers work without replacing existing pods. The Deployment
// web has two of the three pods. The old pods have neither a ServiceAccount nor its token volume.
func TestDataOfFormat1Opens(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(format1)); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(dir, datadir.SealKey), 0o600); err != nil {
		t.Fatal(err)
	}
	opened, c := startControlPlane(t, dir)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for r := range opened.Hub().Snapshot().All() {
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
	podsBefore := names()
	if len(podsBefore) != 3 {
		t.Errorf("got the pods %v, want 3", podsBefore)
	}

	// The existing ReplicaSet creates a new pod, which gets the current defaults.
	web, err := c.AppsV1().Deployments("default").Patch(ctx, "web", "application/merge-patch+json", []byte(`{"spec":{"replicas":3}}`), metav1.PatchOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := opened.Hub().Until(ctx, func(s *journal.State) bool { return s.Count("pods") == len(podsBefore)+1 }, "pods"); err != nil {
		t.Fatalf("the deployment gets no third pod: %v", err)
	}
	sets, err := c.AppsV1().ReplicaSets("default").List(ctx, metav1.ListOptions{})
	if err != nil || len(sets.Items) != 1 || !metav1.IsControlledBy(&sets.Items[0], web) {
		t.Errorf("got the ReplicaSets %v, %v; want one, controlled by web", sets, err)
	}
	podsAfter := names()
	for _, name := range podsBefore {
		if !slices.Contains(podsAfter, name) {
			t.Errorf("pod %s was replaced", name)
		}
	}
	for _, name := range podsAfter {
		pod, err := c.CoreV1().Pods("default").Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if isNew := !slices.Contains(podsBefore, name); isNew != (pod.Spec.ServiceAccountName == "default") || isNew != (len(pod.Spec.Volumes) == 1) {
			t.Errorf("pod %s, new %t, has the account %q, volumes %v", name, isNew, pod.Spec.ServiceAccountName, pod.Spec.Volumes)
		}
	}
}

// format6 has the journal, encryption key, history, state snapshot and logs of deleted pods that
// commit 0a6f219 wrote on the single node n1. The cluster has the Deployment web with a rollback
// record, the sleeping Deployment idle with a PVC, a Gateway, a Secret and automatic rebalancing.
// Certificates are left out, because they expire.
const format6 = "testdata/0a6f219.zip"

// Everything that the older release stored must be readable, and its automatic rollback and scale to zero still work.
func TestDataOfFormat6Opens(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	archive, err := zip.OpenReader(format6)
	check(err)
	defer archive.Close()
	dir := t.TempDir()
	check(os.CopyFS(dir, archive))
	check(os.Chmod(filepath.Join(dir, datadir.SealKey), 0o600))
	opened, c := startControlPlane(t, dir)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	get := reconcile.Lookup(opened.Hub())
	key := func(resource, name string) api.Key {
		return api.Key{Resource: resource, Namespace: "default", Name: name}
	}

	for r := range opened.Hub().Snapshot().All() {
		if _, err := r.Object(); err != nil {
			t.Errorf("%s: %v", r.Key, err)
		}
	}
	if s, err := c.CoreV1().Secrets("default").Get(ctx, "password", metav1.GetOptions{}); err != nil || string(s.Data["word"]) != "sesame" {
		t.Errorf("the Secret: %v, %v", s, err)
	}
	if s, _ := gatewayapi.SummaryOf(get(gatewayapi.ConfigKey(key(gatewayapi.Gateways, "web")))); !slices.Equal(s.Hostnames, []string{"shop.example.org"}) {
		t.Errorf("the Gateway's configuration: %+v", s)
	}
	volume, err := c.CoreV1().PersistentVolumes().Get(ctx, "pvc-55efedd7-034a-4195-9a1f-fcbd6a2d324b", metav1.GetOptions{})
	check(err)
	if s, err := persistent.StatusOf(volume); err != nil || s.Node != "n1" || s.Disk != volume.Name {
		t.Errorf("the volume: %+v, %v", s, err)
	}

	deleted := deletedlogs.Container{Namespace: "default", Pod: "idle-58cd7ddfcf-xv4km", UID: "9e696021-3066-4f3f-922a-58f73f7f4d58", Name: "c"}
	if _, err := noderuntime.OpenDeletedLogs(testSettings(dir), slog.Default()).Find(deleted, false); err != nil {
		t.Errorf("the log of the deleted pod: %v", err)
	}
	past, err := opened.History.List(history.Query{Select: history.Select(key("pods", deleted.Pod)), Limit: 100})
	check(err)
	if n := len(past.Changes); n < 2 || past.Changes[0].New != nil || past.Changes[n-1].Old != nil {
		t.Errorf("the history of the deleted pod lacks its creation or deletion: %+v", past)
	}
	d, err := datadir.Read(testSettings(dir).Dirs(), slog.Default())
	check(err)
	if _, state := d.NewestSnapshot(); state == nil || state.Count("deployments.apps") != 2 {
		t.Error("the state snapshot is unreadable or lacks the Deployments")
	}

	// No node runs the new pod, so the rollout fails. The rollback record has no image IDs.
	const broken = `{"spec":{"progressDeadlineSeconds":1,"template":{"spec":{"containers":[{"name":"c","image":"broken"}]}}}}`
	_, err = c.AppsV1().Deployments("default").Patch(ctx, "web", types.StrategicMergePatchType, []byte(broken), metav1.PatchOptions{})
	check(err)
	if err := opened.Hub().Until(ctx, func(s *journal.State) bool {
		web, _ := s.Get(key("deployments.apps", "web"))
		return reconcile.Object(web).(*appsv1.Deployment).Spec.Template.Spec.Containers[0].Image == "busybox"
	}, "deployments.apps"); err != nil {
		t.Errorf("web is not rolled back: %v", err)
	}
	if pod := get(key("pods", "web-54f67cf78c-tzgs6")); pod == nil || pod.GetDeletionTimestamp() != nil {
		t.Error("the pod of web was replaced")
	}
	service, err := c.CoreV1().Services("default").Get(ctx, "idle", metav1.GetOptions{})
	check(err)
	if !sleep.Asleep(get(key("deployments.apps", "idle"))) || !sleep.WakesOnConnection(service) {
		t.Errorf("idle does not sleep; its Service has the annotations %v", service.Annotations)
	}
}
