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
	genericfilters "k8s.io/apiserver/pkg/server/filters"
	"k8s.io/kubernetes/pkg/serviceaccount"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dashboardlink"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/apiserver/aggregation"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sessions"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sources"
	"github.com/troupe-sh/troupe/apiserver/oidc"
	"github.com/troupe-sh/troupe/apiserver/ondemand"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Streams is a pod's live side: what its machine answers itself.
type Streams interface {
	ServeLog(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodLogOptions)
	ServeExec(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodExecOptions)
	ServeAttach(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodAttachOptions)
	ServePortForward(w http.ResponseWriter, r *http.Request, pod *corev1.Pod, o *corev1.PodPortForwardOptions)
}

// Config is what a Server stands on.
type Config struct {
	Store   *storage.Store
	Streams Streams
	Pods    http.RoundTripper // asks what pods serve; nil: at their addresses
	// Usage says what nodes and their pods use, by node; one that does not say is
	// not there.
	Usage func(ctx context.Context, nodes []string) (map[string]*pod.Usage, error)
	Ready func() error // why the agent does not serve yet, for /readyz; nil: it does
	// Identify is for connections by TLS; nil: there are none.
	Identify Identify
	// Tokens makes and checks those of service accounts; nil: this machine cannot.
	Tokens *tokens.Issuer
	// FrontProxy makes the certificate and key, in PEM, by which other API servers know
	// this one when it passes requests on; nil: it does not.
	FrontProxy func() ([]byte, error)
	// Local is who speaks through the unix socket; nil: root, who may everything.
	Local user.Info
	// MayGet says that who is no administrator may read that object all the same;
	// nil: nobody may.
	MayGet  func(who user.Info, key api.Key) bool
	Version version.Info // for /version
	// Metrics are what Prometheus reads, by path: for administrators and the group
	// system:monitoring, and for everybody while PublicMetrics says so.
	Metrics map[string]http.Handler
	// Spans are where the first steps of traces go; nil: nothing is traced.
	Spans *tracing.Recorder
	// Also are handlers of further paths, by their [http.ServeMux] patterns: behind the
	// same filters, for whoever may make requests at all.
	Also map[string]http.Handler
	// DeletedPods serves the logs of pods that no longer exist.
	DeletedPods DeletedPods
	// ExternalIPs restricts the externalIPs of Services.
	ExternalIPs ExternalIPs
	Network     clusternet.Options // decides which addresses and plugins have an effect
	// Audit hears of all requests; nil: there is none.
	Audit *auditlog.Log
	// Done ends what runs beside requests; nil: the process does.
	Done <-chan struct{}
	Log  *slog.Logger

	Admission []Admission // of the features
}

// The limits on what clients may ask.
const (
	maxReads       = 400              // requests at once, watches and streams not counted; see Limit
	maxWrites      = 200              // the same, of those that write
	maxWatches     = 1000             // watches and streams of one user; see LimitWatches
	maxBody        = 3 << 20          // bytes of a request's body
	requestTimeout = 60 * time.Second // of anything but watches and streams
	takeTimeout    = 60 * time.Second // how long a client may leave an answer, or a part of a stream, untaken
	readTimeout    = 4 * time.Hour    // the same of a log, which people read in a pager; as in Kubernetes
	watchAtLeast   = 30 * time.Minute // how long a watch without a timeout lasts, up to twice that
	headerTimeout  = 10 * time.Second
	idleTimeout    = 2 * time.Minute
)

// Server answers the REST API.
type Server struct {
	config    Config
	handler   http.Handler
	codecs    serializer.CodecFactory
	container *restful.Container
	mux       routeMux
	// equivalent finds a resource under its other groups and versions.
	equivalent runtime.EquivalentResourceRegistry
	requests   *requests
	denials    podDenials
	directory  *directory
	custom     *ondemand.Part      // the server of custom resources
	aggregator *aggregation.Server // of other API servers
	limiter    limiter
	open       atomic.Bool // metrics are for everybody
	authorizer *rights.Judge
	tokens     authenticator.Request // nil: there is nobody to check them
	oidc       oidc.Authenticator
	admission  admission
	sessions   *sessions.Store
}

// New builds the handlers. Nothing runs until a request comes, or Start is called.
func New(c Config) (*Server, error) {
	boundCopies()
	g := &Server{
		config: c,
		codecs: serializer.NewCodecFactory(kubescheme.Scheme,
			serializer.WithStreamingCollectionEncodingToJSON(), serializer.WithStreamingCollectionEncodingToProtobuf()),
		container:  restful.NewContainer(),
		equivalent: runtime.NewEquivalentResourceRegistry(),
		requests:   newRequests(),
	}
	g.authorizer = g.newAuthorizer()
	g.container.Router(&router{})
	g.container.DoNotRecover(true) // our own filter does
	g.container.ServiceErrorHandler(func(e restful.ServiceError, req *restful.Request, resp *restful.Response) {
		g.unknown(resp.ResponseWriter, req.Request, e.Code)
	})
	if err := g.install(); err != nil {
		return nil, fmt.Errorf("install the API: %w", err)
	}
	unknown := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { g.unknown(w, r, http.StatusNotFound) })
	mux := &g.mux
	mux.Handle("/api", g.container)
	mux.Handle("/api/", g.container)
	mux.Handle("/apis", g.complete(g.reads(g.directory.serve())))
	mux.Handle("/apis/{$}", g.complete(g.reads(g.directory.serve())))
	mux.Handle("/apis/{group}", g.complete(g.reads(g.directory.group(unknown))))
	mux.Handle("/apis/{group}/{$}", g.complete(g.reads(g.directory.group(unknown))))
	mux.Handle("/apis/", g.passedOn(http.HandlerFunc(g.container.Dispatch))) // which hears of paths that it lacks, too
	mux.Handle(serviceaccount.OpenIDConfigPath, g.container)
	mux.Handle(serviceaccount.JWKSPath, g.container)
	mux.HandleFunc("GET /version", g.version)
	mux.HandleFunc("GET /livez", ok)
	mux.HandleFunc("GET /healthz", g.ready)
	mux.HandleFunc("GET /readyz", g.ready)
	g.installOpenAPI(mux)
	g.installProfiles(mux)
	if err := g.installIssuer(); err != nil {
		return nil, err
	}
	for path, h := range c.Metrics {
		mux.Handle("GET "+path, h)
	}
	for pattern, h := range c.Also {
		mux.Handle(pattern, h)
	}
	if c.Also[sources.Path] != nil {
		mux.HandleFunc("POST "+dashboardlink.Path, g.createDashboardLink)
		mux.Handle(sources.SignInPath, c.Also[sources.Path]) // separate routes, because they are public
		mux.Handle("POST "+sources.SignOutPath, c.Also[sources.Path])
	}
	mux.Handle("/", unknown)
	g.handler = g.filtered(g.withLeaderRequired(mux))
	return g, nil
}

// Start lets run what has work without requests.
func (s *Server) Start() {
	s.custom.Start()
	s.aggregator.Start()
}

// Close ends what Start began.
func (s *Server) Close() {
	s.custom.Close()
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

// longRunning reports whether a request is a watch or a stream, which has no timeout.
var longRunning = genericfilters.BasicLongRunningRequestCheck(
	sets.NewString("watch", "proxy"), sets.NewString("attach", "exec", "log", "portforward", "proxy"))

// filtered puts around h what every request passes, the outermost last.
func (s *Server) filtered(h http.Handler) http.Handler {
	if s.authorizer == nil {
		s.authorizer = s.newAuthorizer()
	}
	h = withVerbatim(h)
	h = withBatches(h)
	h = s.withPatchesRefused(h)
	h = withBodyChecks(h)
	h = withIdempotencyKey(h)
	h = s.withTrace(h)
	h = withClient(h)
	h = s.withPast(h)
	h = s.withDeletedLogs(h)
	h = s.withAuthorization(h)
	h = s.withLimit(h)
	h = s.impersonated(h)
	h = s.audited(h)
	h = s.withAuthentication(h)
	h = s.withDashboardSessions(h)
	h = filters.WithWarningRecorder(h)
	h = withTimeout(h)
	h = withPatience(h)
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

// Handler answers REST requests itself and leaves gRPC calls to grpc; nil: there are none.
func (s *Server) Handler(grpc http.Handler) http.Handler {
	if grpc == nil {
		return s.handler
	}
	calls := withoutImpersonatedPrefix(s.called(s.withAuthentication(s.audited(answered(s.impersonatedCall(s.withCallLimit(brief(grpc))))))))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isCall(r) {
			calls.ServeHTTP(newPatient(w, takeTimeout), r)
			return
		}
		s.handler.ServeHTTP(w, r)
	})
}

// Server serves the unix socket: HTTP/1.1 and HTTP/2 without TLS, REST and gRPC.
func (s *Server) Server(grpc http.Handler) *http.Server {
	h := &http.Server{
		Handler:           s.Handler(grpc),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		ErrorLog:          slog.NewLogLogger(s.config.Log.Handler(), slog.LevelDebug),
		Protocols:         new(http.Protocols),
		// A stream's own deadline resets it, for which the connection has to take something.
		HTTP2: &http.HTTP2Config{WriteByteTimeout: takeTimeout},
	}
	h.Protocols.SetHTTP1(true)
	h.Protocols.SetUnencryptedHTTP2(true)
	return h
}
