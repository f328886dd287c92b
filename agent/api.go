package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"

	"google.golang.org/grpc"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sessions"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sources"
	"github.com/troupe-sh/troupe/apiserver/inspection"
	"github.com/troupe-sh/troupe/apiserver/objects"
	"github.com/troupe-sh/troupe/apiserver/past"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/messages"
)

// API is the API server of an agent.
type API struct {
	Store *storage.Store
	REST  *apiserver.Server
	GRPC  *agentapi.Server // more services may be added to it before it serves

	reasons   *reasons.Server  // serves "troupe why"
	localConn *grpc.ClientConn // to this same server
}

// close stops the server's background work.
func (a *API) close() {
	a.REST.Close()
	_ = a.localConn.Close()
}

// Server returns a new HTTP server, for one listener.
func (a *API) Server() *http.Server { return a.REST.Server(a.GRPC) }

// API builds the API server on this node's replica of the cluster state: Kubernetes' REST API, configured
// by c, and Troupe's gRPC services, configured by grpcDeps. It opens no listener.
func (a *Agent) API(c apiserver.Config, grpcDeps agentapi.Deps) (*API, error) {
	changeHistory := past.New(past.Config{Store: a.History, Node: a.Node, Others: a.Histories})
	c.Store = storage.New(storage.Config{Hub: a.Replica(), Commit: a.commit, Verify: a.Verify, Past: changeHistory.State, Services: a.Services})
	c.Ready = a.Ready
	c.Done = a.done
	c.Log = a.Log
	c.Spans, grpcDeps.Spans = a.Spans, a.Spans
	c.Network = a.Options
	c.ExternalIPs.Ranges = a.Ranges()
	c.DeletedPods.Last = changeHistory.DeletedPod
	for _, f := range a.Features {
		if f.Admission != nil {
			c.Admission = append(c.Admission, f.Admission(a.Replica()))
		}
	}
	api := &API{Store: c.Store}
	// The dashboard and the inspection service are gRPC clients of this same server.
	localConn, err := dialInProcess(func() http.Handler { return api.REST.Handler(api.GRPC) })
	if err != nil {
		return nil, err
	}
	api.localConn = localConn
	// c.Also holds additional HTTP handlers, by path.
	c.Also = maps.Clone(c.Also)
	if c.Also == nil {
		c.Also = map[string]http.Handler{}
	}
	// The explainer serves "troupe why".
	a.SetObserver("limits", a.observeLimits)
	whyDeps := a.reasonDeps(grpcDeps.Relay)
	whyDeps.Changes = changeHistory.ListChanges
	whyDeps.Viewer = api.viewer
	whyDeps.Log = api.readLog
	whyDeps.Listeners = a.Listeners
	whyDeps.Activity = a.podActivity
	whyDeps.Domain = a.Domain
	whyDeps.ClusterDNS = a.Services.DNS()
	explainer := reasons.New(whyDeps)
	api.reasons = explainer
	if a.Dashboard != nil {
		c.Also[sources.Path] = a.Dashboard(sources.Config{
			Explain: explainer.Explain, App: explainer.App, PodLog: api.podLog, Disk: api.nodeDisk,
			Hub: a.Replica(), Node: a.Node, Leader: a.Config.Leader, Usage: c.Usage, RouteStats: a.RouteStats, Calls: localConn, Log: a.Log,
			Allowed:  func(ctx context.Context) *apierrors.StatusError { return api.REST.Everything(ctx) },
			Viewer:   func(ctx context.Context) *rights.Viewer { return api.REST.Viewer(ctx) },
			Sessions: func() *sessions.Store { return api.REST.Sessions() },
		})
	}
	c.Metrics = a.metricsHandlers(grpcDeps, c.Version)
	if api.REST, err = apiserver.New(c); err != nil {
		return nil, err
	}
	a.Metrics.MustRegister(api.REST, explainer.Metrics())
	a.SetObserver("denials", api.REST.ObserveDenials)
	a.SetObserver("webhooks", api.REST.ObserveWebhooks)
	a.mu.Lock()
	a.apiServers = append(a.apiServers, api)
	a.mu.Unlock()
	api.REST.Start()
	api.GRPC = a.newGRPCServer(api, grpcDeps)
	messages.RegisterHistoryServer(api.GRPC, inspection.History{HistoryServer: changeHistory, Viewer: api.viewer})
	messages.RegisterInspectionServer(api.GRPC, inspection.New(inspection.Config{Hub: a.Replica(), Viewer: api.viewer, Calls: localConn}))
	messages.RegisterObjectsServer(api.GRPC, objects.New(api.REST.Handler(nil), a.Replica()))
	messages.RegisterWhyServer(api.GRPC, explainer)
	for _, f := range a.Features {
		if f.RegisterGRPC != nil {
			f.RegisterGRPC(api.GRPC)
		}
	}
	a.api = api
	close(a.apiReady)
	return api, nil
}

// newGRPCServer completes d with the agent's own dependencies, and creates the server.
func (a *Agent) newGRPCServer(api *API, d agentapi.Deps) *agentapi.Server {
	d.Runtime = importNotifier{d.Runtime, a}
	d.Trees = a.trees
	d.Nodes = a.nodeNames
	d.Pull = a.pull
	d.Usage = a.Usage
	d.UsagePast = a.UsagePast
	d.Connections = a.Connections
	d.Allow = api.allow
	d.Log = a.Log
	return agentapi.New(d)
}

// Served returns the result of [Agent.API], which must have been called.
func (a *Agent) Served() *API { return a.api }

// Admit runs admission for the pods that actors create. It waits until the API server exists.
func (a *Agent) Admit(ctx context.Context, changes []command.Change) (admitted, refused []command.Change, refusals []command.Result) {
	select {
	case <-a.apiReady:
		return a.api.REST.AdmitPods(ctx, changes)
	case <-ctx.Done():
		return nil, nil, nil
	}
}

func (a *Agent) nodeNames() (names []string) {
	for _, record := range a.Replica().Snapshot().List("nodes", "") {
		names = append(names, record.Key.Name)
	}
	return names
}

func (a *Agent) trees() (trees []agentapi.Trees) {
	for _, t := range a.Running() {
		trees = append(trees, t)
	}
	return trees
}

// Asker sends commits to the leader for callers that are not actors.
func (a *Agent) Asker() storage.Asker { return storage.Asker{System: a.System, To: a.Registry} }

// Ready is the check behind /readyz.
func (a *Agent) Ready() error {
	if a.isMultiNode() {
		if j, ok := a.Journal.(interface{ CatchUpProgress() string }); ok {
			if progress := j.CatchUpProgress(); progress != "" { // "troupe up" looks for the code
				return fmt.Errorf("%s: this server is catching up with the leader: %s", catalog.ServerCatchingUp, progress)
			}
		}
		if problem := a.Heartbeats.Problem(); problem != "" {
			return errors.New(problem)
		}
		if j, ok := a.Journal.(interface{ Stalled() bool }); ok && j.Stalled() { // known sooner than the result of the disk probe
			return errors.New("writes to the journal hang or fail: check the node's disk and kernel log")
		}
	}
	if !a.Leads() && (!a.isMultiNode() || a.Leader() == "") {
		return errors.New("no leader")
	}
	return nil
}
