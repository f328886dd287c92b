// Package apiserver serves Kubernetes' REST API: discovery, all verbs on the supported kinds,
// tables, patches, watches and pod streams. The handlers are Kubernetes' own, over cluster/storage.
package apiserver

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/emicklei/go-restful/v3"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/filters"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	genericfilters "k8s.io/apiserver/pkg/server/filters"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/podimage"
	"github.com/troupe-sh/troupe/apiserver/aggregation"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sessions"
	"github.com/troupe-sh/troupe/apiserver/imageresolver"
	"github.com/troupe-sh/troupe/apiserver/oidc"
	"github.com/troupe-sh/troupe/apiserver/ondemand"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Streams serves the pod subresources that the pod's node handles, as kubelet does.
type Streams interface {
	ServeLog(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodLogOptions)
	ServeExec(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodExecOptions)
	ServeAttach(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodAttachOptions)
	ServePortForward(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodPortForwardOptions)
}

// Config holds the settings and dependencies of a Server.
type Config struct {
	Store   *storage.Store
	Streams Streams
	Pods    http.RoundTripper // for proxying to pods; nil: dial them directly
	// Usage returns the resource usage of nodes and their pods, by node. Nodes that do not respond are omitted.
	Usage func(ctx context.Context, nodes []string) (map[string]*pod.Usage, error)
	Ready func() error // the check behind /readyz; nil: always ready
	// Identify authenticates TLS connections. It is nil if there is no TLS listener.
	Identify Identify
	// Tokens issues and verifies service account tokens. It is nil if this node cannot.
	Tokens *tokens.Issuer
	// FrontProxy returns the client certificate and key, in PEM, for requests to extension API servers. If nil, such
	// requests are not proxied.
	FrontProxy func() ([]byte, error)
	// Local is the user of requests on the unix socket. The default is root, with all permissions.
	Local user.Info
	// MayGet, if set, allows a user to get an object regardless of roles.
	MayGet  func(who user.Info, key api.Key) bool
	Version version.Info // for /version
	// Metrics are the metrics endpoints, by path. Administrators and the group system:monitoring can read them, and so
	// can anyone while PublicMetrics is on.
	Metrics map[string]http.Handler
	// Spans records the API server's trace spans. If nil, nothing is traced.
	Spans *tracing.Recorder
	// Also holds additional handlers by [http.ServeMux] pattern. They run behind the same filters, and any
	// authenticated user can read them.
	Also map[string]http.Handler
	// DeletedPods serves the logs of pods that no longer exist.
	DeletedPods DeletedPods
	// ExternalIPs restricts the externalIPs of Services.
	ExternalIPs ExternalIPs
	Network     clusternet.Options // decides which addresses and plugins have an effect
	// Audit is the audit log. It can be nil.
	Audit *auditlog.Log
	// Done stops background work. If nil, that runs until the process exits.
	Done <-chan struct{}
	Log  *slog.Logger

	// Images serves pods/resolve-image. It can be nil.
	Images *imageresolver.Service

	Admission []Admission // hooks that Troupe's features add to admission
}

// Request limits.
const (
	maxReads         = 400              // concurrent reads, excluding watches and streams; see Limit
	maxWrites        = 200              // concurrent writes
	maxWatches       = 1000             // watches and streams of one user; see LimitWatches
	maxBody          = 3 << 20          // bytes of a request's body
	requestTimeout   = 60 * time.Second // of anything but watches and streams
	writeTimeout     = 60 * time.Second // how long a client may block a write of a response or stream
	logWriteTimeout  = 4 * time.Hour    // the same for logs, which people read in a pager; as in Kubernetes
	minWatchDuration = 30 * time.Minute // how long a watch without a timeout lasts, up to twice that
	anonymousTimeout = 10 * time.Second // for the body of a request that needs no credentials
	idleTimeout      = 2 * time.Minute
)

// Server answers the REST API.
type Server struct {
	config    Config
	handler   http.Handler
	codecs    serializer.CodecFactory
	container *restful.Container
	mux       routeMux
	// equivalent finds a resource under its other groups and versions.
	equivalent      runtime.EquivalentResourceRegistry
	requestMetrics  *requestMetrics
	denials         podDenials
	allowed         allowedRequests
	discovery       *apiDiscovery
	customResources *ondemand.Part      // the server of custom resources
	aggregator      *aggregation.Server // proxies to extension API servers
	limiter         limiter
	metricsPublic   atomic.Bool // metrics need no authentication
	authorizer      *rights.Judge
	tokens          authenticator.Request // nil if this node cannot verify tokens
	oidc            oidc.Authenticator
	admission       admission
	sessions        *sessions.Store
	pods            rest.CreaterUpdater // the storage of pods, for their subresources restart and resolve-image
}

// New builds the handlers. Nothing runs until a request comes, or Start is called.
func New(c Config) (*Server, error) {
	limitJSONPatchCopies()
	s := &Server{
		config: c,
		codecs: serializer.NewCodecFactory(kubescheme.Scheme,
			serializer.WithStreamingCollectionEncodingToJSON(), serializer.WithStreamingCollectionEncodingToProtobuf()),
		container:      restful.NewContainer(),
		equivalent:     runtime.NewEquivalentResourceRegistry(),
		requestMetrics: newRequestMetrics(),
	}
	s.authorizer = s.newAuthorizer()
	s.container.Router(&router{})
	s.container.DoNotRecover(true) // withRecovery handles panics
	s.container.ServiceErrorHandler(func(e restful.ServiceError, req *restful.Request, resp *restful.Response) {
		s.serveUnrouted(resp.ResponseWriter, req.Request, e.Code)
	})
	if err := s.install(); err != nil {
		return nil, fmt.Errorf("install the API: %w", err)
	}
	if err := s.installRoutes(); err != nil {
		return nil, err
	}
	s.handler = s.withFilterChain(s.withLeaderRequired(&s.mux))
	return s, nil
}

// Start starts the custom resource server and the aggregator, each as soon as it is needed.
func (s *Server) Start() {
	s.customResources.Start()
	s.aggregator.Start()
}

// Close stops the server's background work.
func (s *Server) Close() {
	s.customResources.Close()
	s.aggregator.Close()
	s.oidc.Close()
}

// SetOIDC replaces the OpenID Connect providers whose ID tokens are accepted. They are used only
// if [Config.Tokens] is set.
func (s *Server) SetOIDC(c oidc.Config) error { return s.oidc.Set(c) }

var requestInfos = &request.RequestInfoFactory{
	APIPrefixes:          sets.NewString("api", "apis"),
	GrouplessAPIPrefixes: sets.NewString("api"),
}

// longRunning reports whether a request is a watch, a stream or an image pull, which has no timeout.
var longRunning = genericfilters.BasicLongRunningRequestCheck(
	sets.NewString("watch", "proxy"), sets.NewString("attach", "exec", "log", "portforward", "proxy", podimage.Subresource))

// withFilterChain wraps h in the filter chain. The last filter listed runs first.
func (s *Server) withFilterChain(h http.Handler) http.Handler {
	if s.authorizer == nil {
		s.authorizer = s.newAuthorizer()
	}
	h = s.withVerbatim(h)
	h = withBatches(h)
	h = s.withPatchErrors(h)
	h = withBodyChecks(h)
	h = withIdempotencyKey(h)
	h = s.withTrace(h)
	h = withClient(h)
	h = s.withHistoricalReads(h)
	h = s.withDeletedLogs(h)
	h = s.withRelayedPod(h)
	h = s.withKeptDataNotes(h)
	h = s.withAuthorization(h)
	h = s.withLimit(h)
	h = s.withImpersonation(h)
	h = s.withConnectionLimit(h)
	h = s.withAudit(h)
	h = s.withAuthentication(h)
	h = s.withDashboardSessions(h)
	h = filters.WithWarningRecorder(h)
	h = withTimeout(h)
	h = withWriteTimeout(h)
	h = filters.WithCacheControl(h)
	h = s.withRecovery(h)
	h = filters.WithRequestInfo(h, requestInfos)
	h = filters.WithRequestReceivedTimestamp(h)
	h = filters.WithAuditInit(h) // the handlers of patches rely on it
	return h
}

// Handles returns the REST handler for clients within the process, which are exempt from
// the concurrency limits.
func (s *Server) Handles() http.Handler { return withoutLimits(s.handler) }

// Handler serves REST requests and passes gRPC calls to grpc, which can be nil.
func (s *Server) Handler(grpc http.Handler) http.Handler {
	if grpc == nil {
		return s.handler
	}
	// As in withFilterChain, the last filter listed runs first.
	calls := withCallReadDeadline(grpc)
	calls = s.withCallLimit(calls)
	calls = s.withCallImpersonation(calls)
	calls = s.withConnectionLimit(calls)
	calls = withCallAuditStatus(calls)
	calls = s.withAudit(calls)
	calls = s.withAuthentication(calls)
	calls = s.withCallAuditInfo(calls)
	calls = withoutImpersonatedPrefix(calls)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isGRPC(r) {
			calls.ServeHTTP(newTimeoutWriter(w, writeTimeout), r)
			return
		}
		s.handler.ServeHTTP(w, r)
	})
}

// Server serves the unix socket: HTTP/1.1 and HTTP/2 without TLS, REST and gRPC.
func (s *Server) Server(grpc http.Handler) *http.Server {
	h := &http.Server{
		Handler:           s.Handler(grpc),
		ReadHeaderTimeout: handshakeTimeout,
		IdleTimeout:       idleTimeout,
		ErrorLog:          slog.NewLogLogger(s.config.Log.Handler(), slog.LevelDebug),
		Protocols:         new(http.Protocols),
		HTTP2:             http2Config(),
	}
	h.Protocols.SetHTTP1(true)
	h.Protocols.SetUnencryptedHTTP2(true)
	return h
}
