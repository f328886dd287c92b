// Package aggregation proxies requests to the extension API servers that APIService objects
// register. It runs Kubernetes' aggregator on Troupe's storage and behind Troupe's filters,
// and starts with the first APIService that refers to a Service.
package aggregation

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/discovery/aggregated"
	openapinamer "k8s.io/apiserver/pkg/endpoints/openapi"
	"k8s.io/apiserver/pkg/registry/generic"
	genericapiserver "k8s.io/apiserver/pkg/server"
	serverstorage "k8s.io/apiserver/pkg/server/storage"
	"k8s.io/client-go/rest"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/helper"
	"k8s.io/kube-aggregator/pkg/apiserver"
	"k8s.io/kube-aggregator/pkg/apiserver/scheme"
	"k8s.io/kube-aggregator/pkg/generated/openapi"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/apiserver/ondemand"
	"github.com/troupe-sh/troupe/apiserver/reach"
	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/memfile"
)

// Config holds the dependencies of a Server.
type Config struct {
	Hub        *journal.Hub // the local replica of the cluster's state
	Storage    generic.RESTOptionsGetter
	Client     *rest.Config // the API server's loopback client
	Authorizer authorizer.Authorizer
	Discovery  aggregated.ResourceManager // receives the aggregated groups
	Unknown    http.Handler               // handles unknown paths
	// Identity returns the front proxy's client certificate and key in PEM. If nil, the aggregator never starts.
	Identity func() ([]byte, error)
	Log      *slog.Logger
}

// Server proxies requests to extension API servers.
type Server struct {
	*ondemand.Part
	hub *journal.Hub
}

// New returns a Server that is not yet started.
func New(c Config) *Server {
	return &Server{hub: c.Hub, Part: ondemand.New(ondemand.Config{
		What: "the API aggregator", Hub: c.Hub, Resource: api.APIServices, Log: c.Log, Begin: c.start,
		Needed: func(state *journal.State) bool {
			if c.Identity == nil {
				return false
			}
			return slices.ContainsFunc(state.List(api.APIServices, ""), func(r *journal.Record) bool {
				s := journal.DecodeOrSkip[*apiregistrationv1.APIService](r)
				return s != nil && s.Spec.Service != nil
			})
		},
	})}
}

// For returns the APIService that delegates gv to an extension API server, or nil.
func (s *Server) For(gv schema.GroupVersion) *apiregistrationv1.APIService {
	if gv.Group == "" || gv.Group == apiregistrationv1.GroupName {
		return nil
	}
	apiService := journal.GetOrSkip[*apiregistrationv1.APIService](s.hub, "", gv.Version+"."+gv.Group)
	if apiService != nil && apiService.Spec.Service != nil {
		return apiService
	}
	return nil
}

// Unavailable returns why the server behind an APIService is unavailable, or "" if it is available.
func Unavailable(apiService *apiregistrationv1.APIService) string {
	what := fmt.Sprintf("%s/%s is served by the service %s in namespace %s, which ", apiService.Spec.Group, apiService.Spec.Version, apiService.Spec.Service.Name, apiService.Spec.Service.Namespace)
	switch c := helper.GetAPIServiceConditionByType(apiService, apiregistrationv1.Available); {
	case c == nil:
		return what + "has not been checked yet: try again"
	case c.Status != apiregistrationv1.ConditionTrue:
		return what + "is not available: " + c.Message
	}
	return ""
}

// discoveryHook is the post-start hook after which the aggregator knows all servers and their resources.
const discoveryHook = "apiservice-discovery-controller"

// start starts the aggregator and its discovery and availability controllers. As in Kubernetes, every API server
// runs them.
func (cfg *Config) start(ctx context.Context) (http.Handler, error) {
	server, err := newServer(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if _, err := server.PrepareRun(); err != nil {
		return nil, err
	}
	server.GenericAPIServer.RunPostStartHooks(ctx)
	handler := server.GenericAPIServer.Handler
	err = ondemand.Begun(ctx, handler.NonGoRestfulMux, discoveryHook) // waits until the hook has finished
	return handler.Director, err
}

// identityFile returns the path of a file that has the current [Config.Identity] until ctx ends.
func (cfg *Config) identityFile(ctx context.Context) (string, error) {
	identity, err := cfg.Identity()
	if err != nil {
		return "", err
	}
	file, err := memfile.New(identity)
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { file.Close() })
	go func() {
		if err := pki.FollowFile(ctx, cfg.Hub, file.Name(), identity, cfg.Identity); err != nil {
			cfg.Log.Error("cannot switch the front proxy to the new CA: restart the agent", "error", err)
		}
	}()
	return file.Name(), nil
}

// newServer is not a method, because importers would then compile the generic informers of its result.
func newServer(ctx context.Context, cfg *Config) (*apiserver.APIAggregator, error) {
	c := genericapiserver.NewRecommendedConfig(scheme.Codecs)
	c.ExternalAddress = "localhost:443" // required, although this server does not listen
	c.LoopbackClientConfig = cfg.Client
	c.EffectiveVersion = kubescheme.EffectiveVersion()
	c.BuildHandlerChainFunc = func(h http.Handler, _ *genericapiserver.Config) http.Handler { return h } // Troupe's filters have already run
	c.RESTOptionsGetter = cfg.Storage
	c.MergedResourceConfig = serverstorage.NewResourceConfig()
	c.MergedResourceConfig.EnableVersions(apiregistrationv1.SchemeGroupVersion)
	c.Authorization.Authorizer = cfg.Authorizer
	c.AggregatedDiscoveryGroupManager = cfg.Discovery
	c.SharedInformerFactory = informers.New(cfg.Hub)
	c.EnableMetrics, c.EnableProfiling, c.EnableIndex = false, false, false
	c.SkipOpenAPIInstallation = true // the aggregator has its own
	namer := openapinamer.NewDefinitionNamer(scheme.Scheme)
	c.OpenAPIConfig = genericapiserver.DefaultOpenAPIConfig(openapi.GetOpenAPIDefinitions, namer)
	c.OpenAPIV3Config = genericapiserver.DefaultOpenAPIV3Config(openapi.GetOpenAPIDefinitions, namer)
	file, err := cfg.identityFile(ctx)
	if err != nil {
		return nil, fmt.Errorf("create the front proxy's client certificate: %w", err)
	}
	config := apiserver.Config{GenericConfig: c, ExtraConfig: apiserver.ExtraConfig{
		ProxyClientCertFile: file, ProxyClientKeyFile: file,
		ServiceResolver: reach.New(cfg.Hub), RejectForwardingRedirects: true,
	}}
	return config.Complete().NewWithDelegate(genericapiserver.NewEmptyDelegateWithCustomHandler(cfg.Unknown))
}
