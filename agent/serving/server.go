// Package serving builds a node's API server and the kubelet API, and serves them on the node's
// sockets.
package serving

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/version"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/noderuntime"
	"github.com/troupe-sh/troupe/agent/replica"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/agent/singlenode"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/clusterimages"
	"github.com/troupe-sh/troupe/apiserver/imageresolver"
	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/installer"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/service"
	"github.com/troupe-sh/troupe/runtime/poddir"
	"github.com/troupe-sh/troupe/runtime/stream"
)

// Config is what the API needs of the node.
type Config struct {
	Settings      *settings.Settings
	Agent         *agent.Agent
	Cluster       *member.Cluster  // nil on a single node
	Single        *singlenode.Node // nil in a cluster, and on a single node without the TLS API
	Credentials   *credentials.Credentials
	Listeners     *Listeners
	Replica       *replica.Replica
	Runtime       *noderuntime.Runtime
	Disks         *disk.Store
	Images        *clusterimages.Service
	ImageResolver *imageresolver.Service
	LogLevel      *slog.LevelVar
}

// Server is a node's API server.
type Server struct {
	Config
	API         *agent.API
	DiskService *service.Server

	audit *auditlog.Log
	local *http.Server // on the unix socket
	join  *join.Server // nil on a node that issues no credentials
	feeds *feed.Server // serves the worker nodes' watch streams; nil except on the servers of a cluster
}

// Open builds the API server. Its listeners are in [Server.Services].
func Open(ctx context.Context, c Config) (s *Server, err error) {
	opts := c.Settings
	a := c.Agent
	nodeRuntime := c.Runtime
	s = &Server{Config: c, audit: auditlog.New(a.Log)}
	if err := s.audit.Set(opts.AuditConfig()); err != nil {
		return nil, err
	}
	rest := apiserver.Config{
		Audit: s.audit, Usage: s.usages, Tokens: c.Credentials.Tokens, Images: c.ImageResolver,
		Streams: stream.New(stream.Config{
			Runtime: nodeRuntime.Containers, LogDir: poddir.LogDir(opts.DataDir), DeletedLogDir: nodeRuntime.DeletedLogs.Dir(),
			Drain: nodeRuntime.Keeper.Drain, Attach: nodeRuntime.Keeper.Attach, Log: a.Log,
		}),
		Version: versionInfo(),
	}
	rest.ExternalIPs.Deny = opts.DenyExternalIPs
	rest.DeletedPods.Logs = nodeRuntime.DeletedLogs
	rpc := agentapi.Deps{
		Version: &messages.Version{Troupe: build.Version(), Kubernetes: build.Kubernetes(), Go: runtime.Version(), Node: opts.Name},
		Runtime: nodeRuntime.Containers, Catalog: c.Images, Level: c.LogLevel,
	}
	if c.Cluster != nil {
		c.Cluster.ConfigureAPI(&rest, &rpc)
	} else if c.Single != nil {
		rest.Identify = c.Single.Identify
	}
	if signer := c.Credentials.Signer(); signer != nil {
		rest.FrontProxy = func() ([]byte, error) { return signer().FrontProxyClient(time.Now()) }
	}
	withDownloads := s.offerPrograms(&rest)
	if s.API, err = a.API(rest, rpc); err == nil {
		err = errors.Join(s.configure(opts), s.registerVolumeData())
	}
	if err != nil {
		s.audit.Close()
		return nil, err
	}
	// c.Disks.Watchdog finds troupe-backup, the program that runs both backups and the watchdog of paused pods.
	disks := service.New(service.Config{
		Node: opts.Name, Store: c.Disks, Runtime: nodeRuntime.Containers, RunDir: filepath.Join(opts.RunDir, "backups"), To: c.Cluster.Transport, Log: a.Log,
		Program: c.Disks.Watchdog, State: c.Replica.State(a), Images: c.Images, Disks: DiskClients(opts, c.Cluster), Locks: c.Replica.BackupLocks,
	})
	disks.Recover(ctx)
	s.DiskService = disks
	messages.RegisterDisksServer(s.API.GRPC, disks)
	volumedata.RegisterStateBackupsServer(s.API.GRPC, stateBackups{Config: c})
	messages.RegisterRepositoryMaintenanceServer(s.API.GRPC, disks.Maintenance(s.hostFacts, s.checkClock))
	s.registerMembership()
	s.local = s.API.Server()
	if c.Cluster != nil {
		peerServer := s.API.Server()
		// Each wrapper serves its own routes, and passes other requests on.
		peerServer.Handler = disks.Before(withDownloads(peerServer.Handler), c.Cluster.Sender)
		peerServer.Handler = s.withKubeletService(a.Features.ServePeers(peerServer.Handler))
		c.Cluster.Serve(peerServer)
	}
	return s, nil
}

// registerMembership adds the gRPC services that depend on the node's role.
func (s *Server) registerMembership() {
	switch {
	case s.Cluster.IsWorker():
		s.Cluster.RegisterWorker(s.API.GRPC)
	case s.Cluster != nil:
		s.join, s.feeds = s.Cluster.RegisterServer(s.API.GRPC, s.Replica.Members(s.Agent))
	default:
		messages.RegisterMembersServer(s.API.GRPC, members.New(s.Replica.Members(s.Agent)))
		if s.Single != nil {
			s.join = s.Single.Register(s.API.GRPC, s.Agent, s.Listeners.isOpen)
		}
	}
}

// Reload applies the API's settings that can change at run time.
func (s *Server) Reload(o *settings.Settings) error {
	if err := s.audit.Set(o.AuditConfig()); err != nil {
		return err
	}
	return s.configure(o)
}

func (s *Server) configure(o *settings.Settings) error {
	if err := s.API.REST.SetOIDC(o.OIDC); err != nil {
		return err
	}
	s.API.REST.Limit(o.Limits.Reads, o.Limits.Writes)
	s.API.REST.LimitWatches(o.Limits.Watches)
	s.API.REST.PublicMetrics(o.PublicMetrics)
	return nil
}

// Close disconnects the local clients and the worker nodes.
func (s *Server) Close() {
	s.local.Close()
	if s.feeds != nil {
		s.feeds.Close()
	}
	s.audit.Close()
}

// offerPrograms lets new hosts download this node's programs, if the node is a server. It adds
// the offer to the API, and returns the function that adds the downloads to the TLS handler.
func (s *Server) offerPrograms(api *apiserver.Config) (withDownloads func(http.Handler) http.Handler) {
	unchanged := func(h http.Handler) http.Handler { return h }
	c := s.Cluster
	if c == nil || c.IsWorker() {
		return unchanged
	}
	self, err := os.Executable()
	if err != nil {
		s.Agent.Log.Warn("cannot offer the programs to new hosts", "error", err)
		return unchanged
	}
	downloads := installer.New(installer.Config{
		Dir: filepath.Dir(self), Version: build.Version(), Log: s.Agent.Log,
		Certificate: s.Credentials.Store.Certificate, Address: c.JoinAddress(), JoinFlags: s.Settings.JoinFlags(),
		ValidToken: func(token string) bool { return s.join.ValidToken(token) }, // s.join is set later
	})
	if api.Also == nil {
		api.Also = map[string]http.Handler{}
	}
	api.Also["GET "+installer.OfferPath] = http.HandlerFunc(downloads.ServeOffer)
	api.Also["GET "+installer.JoinFlagsPath] = http.HandlerFunc(downloads.ServeJoinFlags)
	return downloads.Before
}

// versionInfo returns the content of /version. As in Kubernetes, only the emulation fields show an emulated version.
func versionInfo() version.Info {
	minor := func(m kubeversion.Minor) string { return strconv.Itoa(int(m)) }
	return version.Info{
		Major: "1", Minor: minor(kubeversion.Latest), GitVersion: build.Served(),
		GoVersion: runtime.Version(), Compiler: runtime.Compiler, Platform: runtime.GOOS + "/" + runtime.GOARCH,
		EmulationMajor: "1", EmulationMinor: minor(kubescheme.Emulated()),
		MinCompatibilityMajor: "1", MinCompatibilityMinor: minor(kubescheme.Emulated() - 1),
		// Typed clients parse the date. This is the one that Kubernetes reports for a build that records none.
		BuildDate: time.Unix(0, 0).UTC().Format(time.RFC3339),
	}
}
