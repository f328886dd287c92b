// Package customresources serves custom resources. It runs Kubernetes' apiextensions server on
// Troupe's storage and behind Troupe's filters, and starts with the first
// CustomResourceDefinition (CRD).
//
// No schema stays decoded unless requests need it. Kubernetes' controllers see CRDs without
// schemas, each CRD has a handler only while it is in use, and OpenAPI is built on request.
package customresources

import (
	"context"
	"log/slog"
	"net/http"

	"go.opentelemetry.io/otel/trace/noop"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	"k8s.io/apiextensions-apiserver/pkg/generated/openapi"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/discovery/aggregated"
	openapinamer "k8s.io/apiserver/pkg/endpoints/openapi"
	"k8s.io/apiserver/pkg/registry/generic"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/apiserver/ondemand"
	"github.com/troupe-sh/troupe/apiserver/reach"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/storage"
)

// Config holds the dependencies of the custom resource server.
type Config struct {
	Hub        *journal.Hub // the local replica of the cluster's state
	Storage    generic.RESTOptionsGetter
	Client     *rest.Config // the API server's loopback client
	Admit      admission.Interface
	Authorizer authorizer.Authorizer
	MaxBody    int64
	Discovery  aggregated.ResourceManager // receives the groups of CRDs
	Unknown    http.Handler               // handles paths that no CRD defines
	Log        *slog.Logger
}

// New returns the custom resource server, not yet started.
func New(c Config) *ondemand.Part {
	return ondemand.New(ondemand.Config{
		What: "the custom resource server", Hub: c.Hub, Resource: api.Definitions, Log: c.Log,
		Needed: func(now *journal.State) bool { return now.Any(api.Definitions) }, Begin: c.start,
	})
}

const (
	syncedHook    = "crd-informer-synced"             // exits the process if it is cancelled
	discoveryHook = "start-apiextensions-controllers" // after this hook, discovery lists all CRDs
)

// start starts Kubernetes' apiextensions server. Its controllers maintain the names and conditions of CRDs, and
// delete the objects of a deleted CRD. Every API server runs them, which is safe because each write has a
// resourceVersion precondition.
func (c *Config) start(ctx context.Context) (http.Handler, error) {
	server, err := newServer(c)
	if err != nil {
		return nil, err
	}
	crds := server.Informers.Apiextensions().V1().CustomResourceDefinitions().Informer()
	server.GenericAPIServer.PrepareRun()
	server.GenericAPIServer.RunPostStartHooks(ctx)
	if !cache.WaitForCacheSync(ctx.Done(), crds.HasSynced) {
		return nil, ctx.Err()
	}
	rt := &router{
		config: c, discovery: server.GenericAPIServer.Handler.Director,
		handlers: ondemand.Cache[http.Handler]{Idle: handlerIdle},
	}
	// Begun waits until the hook has finished.
	return rt, ondemand.Begun(ctx, server.GenericAPIServer.Handler.NonGoRestfulMux, discoveryHook)
}

// schemalessTransport is the transport of Kubernetes' controllers, which need no schemas. The one that
// reports non-structural schemas has nothing to find, because the v1 API rejects those.
type schemalessTransport struct{ http.RoundTripper }

// RoundTrip implements [http.RoundTripper].
func (t schemalessTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx := storage.WithOutlines(r.Context()) // an outline is a CRD without its schemas
	return t.RoundTripper.RoundTrip(r.WithContext(ctx))
}

func (c *Config) webhookAuth() webhook.AuthenticationInfoResolverWrapper {
	withDefaults := webhook.NewDefaultAuthenticationInfoResolverWrapper(nil, nil, c.Client, noop.NewTracerProvider())
	return func(next webhook.AuthenticationInfoResolver) webhook.AuthenticationInfoResolver {
		return withDefaults(reach.GuardRedirects(next))
	}
}

// newServer is not a method, because importers would then compile the generic informers of its result.
func newServer(cfg *Config) (*apiextensions.CustomResourceDefinitions, error) {
	c := genericapiserver.NewRecommendedConfig(apiextensions.Codecs)
	c.ExternalAddress = "localhost:443" // required, although this server does not listen
	c.LoopbackClientConfig = rest.CopyConfig(cfg.Client)
	c.LoopbackClientConfig.Transport = schemalessTransport{cfg.Client.Transport}
	c.EffectiveVersion = kubescheme.EffectiveVersion()
	c.BuildHandlerChainFunc = func(h http.Handler, _ *genericapiserver.Config) http.Handler { return h } // Troupe's filters have already run
	c.RESTOptionsGetter = cfg.Storage
	c.MergedResourceConfig = apiextensions.DefaultAPIResourceConfigSource()
	c.AdmissionControl = cfg.Admit
	c.Authorization.Authorizer = cfg.Authorizer
	c.MaxRequestBodyBytes = cfg.MaxBody
	c.AggregatedDiscoveryGroupManager = cfg.Discovery
	c.EnableMetrics, c.EnableProfiling, c.EnableIndex = false, false, false
	c.DisabledPostStartHooks.Insert(syncedHook)
	namer := openapinamer.NewDefinitionNamer(apiextensions.Scheme)
	c.SkipOpenAPIInstallation = true // also disables the controllers that build every CRD's document in advance
	c.OpenAPIV3Config = genericapiserver.DefaultOpenAPIV3Config(openapi.GetOpenAPIDefinitions, namer)
	// With a MasterCount above 1, Kubernetes would wait five seconds before it marks a new CRD as Established.
	config := apiextensions.Config{GenericConfig: c, ExtraConfig: apiextensions.ExtraConfig{
		CRDRESTOptionsGetter: cfg.Storage,
		MasterCount:          1,
		ServiceResolver:      reach.New(cfg.Hub),
		AuthResolverWrapper:  cfg.webhookAuth(),
	}}
	return config.Complete().New(genericapiserver.NewEmptyDelegateWithCustomHandler(cfg.Unknown))
}
