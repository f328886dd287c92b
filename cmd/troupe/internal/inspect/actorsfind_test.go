package inspect

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// fakeCluster is the API of the node n1. n2 leads, and n3 has a container whose actor has restarted twice.
type fakeCluster struct {
	messages.UnimplementedAgentServer
	messages.UnimplementedObjectsServer

	isWorker bool             // it cannot list Nodes, and the other nodes authorize only an outline
	isOld    bool             // the agents have no outline
	failures map[string]error // by node

	mu        sync.Mutex
	restarted []string // NODE:PATH
}

func targetNode(ctx context.Context) string {
	if node := strings.Join(metadata.ValueFromIncomingContext(ctx, "troupe-node"), ""); node != "" {
		return node
	}
	return "n1"
}

func (f *fakeCluster) ListActors(ctx context.Context, q *messages.ListActors) (*messages.ActorList, error) {
	node := targetNode(ctx)
	outline := metadata.ValueFromIncomingContext(ctx, actorview.OutlineKey)
	outlined := len(outline) > 0 && !f.isOld
	if outlined && outline[0] == actorview.OutlineNodes {
		return &messages.ActorList{Actors: []*messages.Actor{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}}}, nil
	}
	if err := f.failures[node]; err != nil {
		return nil, err
	}
	if f.isWorker && node != "n1" && !outlined {
		return nil, status.Error(codes.PermissionDenied, "forbidden")
	}
	fixed := func(path string) *messages.Actor { return &messages.Actor{Path: path, Kind: path} }
	all := map[string][]*messages.Actor{
		"n1": {fixed("node"), fixed("node/images")},
		"n2": {fixed("control"), fixed("control/scheduler"), fixed("node"), fixed("node/images"), fixed("node/routes")},
		"n3": {fixed("node"), fixed("node/routes"), {Path: "node/pods/shop.db", Kind: "node/pods/*", Restarts: 2, LastFailure: "boom", LastFailureTime: timestamppb.Now()}},
	}[node]
	for _, a := range all {
		a.Node, a.State = node, actorRunning
		if outlined {
			a.Path, a.LastFailure = a.Kind, ""
		}
	}
	return &messages.ActorList{Actors: slices.DeleteFunc(all, func(a *messages.Actor) bool { return !strings.Contains(a.Path, q.Match) })}, nil
}

func (f *fakeCluster) RestartActor(ctx context.Context, m *messages.RestartActor) (*messages.ActorRestarted, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.restarted = append(f.restarted, targetNode(ctx)+":"+m.Path)
	return &messages.ActorRestarted{}, nil
}

func (f *fakeCluster) ListObjects(_ *messages.ListObjects, stream grpc.ServerStreamingServer[messages.ListPart]) error {
	if f.isWorker {
		return status.Error(codes.PermissionDenied, "nodes is forbidden")
	}
	nodes := &corev1.NodeList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "NodeList"}}
	for _, name := range []string{"n1", "n2", "n3"} {
		nodes.Items = append(nodes.Items, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	data, err := runtime.Encode(protobuf.NewSerializer(nil, nil), nodes)
	if err != nil {
		return err
	}
	return stream.Send(&messages.ListPart{Data: data})
}

// run runs a command line. It returns the standard output, and the standard error followed by the command's error.
func (f *fakeCluster) run(t *testing.T, args ...string) (out, errOut string) {
	t.Helper()
	a := &connection.Agent{Socket: filepath.Join(t.TempDir(), "s")}
	server := grpc.NewServer()
	messages.RegisterAgentServer(server, f)
	messages.RegisterObjectsServer(server, f)
	l := must.Get(net.Listen("unix", a.Socket))(t)
	go func() { _ = server.Serve(l) }()
	defer server.Stop()
	streams, _, stdout, stderr := genericiooptions.NewTestIOStreams()
	root := &cobra.Command{Use: "troupe", SilenceUsage: true}
	root.AddCommand(NewActors(a, streams), NewLogLevel(a, streams))
	root.SetOut(stdout)
	root.SetErr(stderr)
	root.SetArgs(args)
	_ = root.ExecuteContext(t.Context()) // it prints the error
	return stdout.String(), stderr.String()
}

func contains(t *testing.T, text string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			t.Errorf("missing %q in:\n%s", want, text)
		}
	}
}

var errDown = status.Error(codes.Unavailable, "connection refused")

func TestRestartFindsItsActor(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cluster           *fakeCluster
		args              string
		restarted, errOut string
	}{
		"local first":         {&fakeCluster{}, "images", "n1:node/images", ""},
		"on the leader":       {&fakeCluster{}, "scheduler", "n2:control/scheduler", "Using control/scheduler on node n2."},
		"on two other nodes":  {&fakeCluster{}, "routes", "", "it matches n2:node/routes, n3:node/routes;"},
		"with its node":       {&fakeCluster{}, "n3:routes", "n3:node/routes", ""},
		"not on that node":    {&fakeCluster{}, "n3:scheduler", "", "not found on node n3"},
		"not on --node":       {&fakeCluster{}, "scheduler --node n3", "", "not found on node n3"},
		"two nodes given":     {&fakeCluster{}, "n3:routes --node n2", "n3:node/routes", "--node has no effect"},
		"nowhere":             {&fakeCluster{}, "uler", "", `actor "uler" not found;`},
		"a node is down":      {&fakeCluster{failures: map[string]error{"n3": errDown}}, "scheduler", "n2:control/scheduler", "Node n3 did not report"},
		"from a worker":       {&fakeCluster{isWorker: true}, "scheduler", "", "runs on node n2, and a worker node can manage only its own actors"},
		"hidden from workers": {&fakeCluster{isWorker: true}, "shop.db", "", "to search the other nodes, " + workerAdvice},
	} {
		_, errOut := c.cluster.run(t, strings.Fields("actors restart "+c.args)...)
		if got := strings.Join(c.cluster.restarted, " "); got != c.restarted || !strings.Contains(errOut, c.errOut) || c.errOut == "" && errOut != "" {
			t.Errorf("%s: restarted %q with %q, want %q with %q", name, got, errOut, c.restarted, c.errOut)
		}
	}
}

func TestTheSummaryCoversTheCluster(t *testing.T) {
	t.Parallel()
	out, errOut := (&fakeCluster{}).run(t, "actors", "--summary")
	contains(t, out, "scheduler", "Actors on 3 nodes: 10 Running\nControl tree: on node n2\nRestarts: 2 on n3\n", "n3:node/pods/shop.db", "boom")
	if errOut != "" {
		t.Errorf("unexpected warning %q", errOut)
	}

	out, errOut = (&fakeCluster{isWorker: true}).run(t, "actors", "--summary")
	contains(t, out, "scheduler", "Control tree: on node n2\nRestarts: 2 on n3\n", "n3:node/pods/*", "<hidden>")
	contains(t, errOut, workerAdvice)

	out, errOut = (&fakeCluster{failures: map[string]error{"n2": errDown}}).run(t, "actors", "--summary")
	contains(t, out, "Actors on 2 nodes")
	contains(t, errOut, "Node n2 did not report", "no node has reported the control tree")

	out, errOut = (&fakeCluster{isWorker: true, isOld: true}).run(t, "actors", "--summary")
	contains(t, out, "Actors on node n1")
	contains(t, errOut, "cannot list the other nodes: nodes is forbidden")

	out, errOut = (&fakeCluster{}).run(t, "actors", "--summary", "--node", "n3", "-A")
	contains(t, out, "Actors on node n3")
	contains(t, errOut, "--all-nodes has no effect with --node")
}

func TestThePlainListStaysLocal(t *testing.T) {
	t.Parallel()
	if out, _ := (&fakeCluster{}).run(t, "actors", "-o", "name"); out != "node\nnode/images\n" {
		t.Errorf("got %q", out)
	}
}

// The last line of a completion is its directive: 4 offers no files, and 6 also adds no space.
func TestActorsAndNodesAreCompleted(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"actors describe sch":           "scheduler :4",
		"actors describe im":            "images :4",
		"actors describe rou":           ":4", // it is on two other nodes
		"actors restart n3":             "n3: :6",
		"actors restart n3:rou":         "n3:routes :4",
		"actors restart --node n3 node": "node node/routes node/pods/shop.db :4",
		"actors restart images x":       ":4",
		"actors node/":                  "node/images :4",
		"actors --node n":               "n1 n2 n3 :4",
		"log-level --node n2":           "n2 :4",
	} {
		out, _ := (&fakeCluster{}).run(t, strings.Fields(cobra.ShellCompRequestCmd+" "+line)...)
		if got := strings.Join(strings.Fields(out), " "); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestTheWaitForANodeIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := func(ctx context.Context) (int, error) {
			<-ctx.Done()
			return 0, ctx.Err()
		}
		for verdict, want := range map[error]error{errUnreachable: errUnreachable, nil: errNodeTimeout} {
			if _, err := awaitNode(t.Context(), hang, func(context.Context) error { return verdict }); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		fail := func(context.Context) (int, error) { return 0, errDown }
		if _, err := awaitNode(t.Context(), fail, func(context.Context) error { return errUnreachable }); !errors.Is(err, errDown) {
			t.Errorf("got %v, want the query's own error", err)
		}
	})
}
