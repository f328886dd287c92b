package apiserver

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"

	apidiscovery "k8s.io/api/apidiscovery/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apiserver/pkg/endpoints"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/troupev1"
	rules "github.com/troupe-sh/troupe/apiserver/admission"
	"github.com/troupe-sh/troupe/apiserver/aggregation"
	"github.com/troupe-sh/troupe/apiserver/customresources"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/loopback"
)

// install sets up admission and storage, and registers the API groups and discovery.
func (s *Server) install() error {
	loopbackConfig := loopback.Config(s.Handles, rootUser, "troupe-apiserver")
	client, err := kubernetes.NewForConfig(loopbackConfig)
	if err != nil {
		return err
	}
	storageDeps := storage.Around{Authorizer: s.authorizer, Client: client}
	if tokens := s.config.Tokens; tokens != nil {
		storageDeps.Tokens, storageDeps.Audiences = tokens, tokens.Audiences()
		s.sessions = newSessions(s.config.Store, client)
		// Known reads the local replica; Get is a consistent read.
		if s.tokens, err = tokens.Authenticator(s.config.Store.Known, s.config.Store.Get, client.CoreV1(), &s.oidc); err != nil {
			return err
		}
	}
	s.admission = admission{store: s.config.Store, log: s.config.Log, authorizer: s.authorizer, audiences: s.audiences(), network: s.config.Network, externalIPs: s.config.ExternalIPs}
	s.admission.features = append([]Admission{{Check: s.checkSessionSecret}}, s.config.Admission...)
	s.admission.plugins = rules.New(rules.Config{Hub: s.config.Store.Hub(), API: loopbackConfig, Authorizer: s.authorizer, Done: s.config.Done, BuiltIn: s.admission.validateBuiltIn})
	storages, err := s.config.Store.Storages(storageDeps)
	if err != nil {
		return err
	}
	core := storages[corev1.SchemeGroupVersion]
	s.pods = core["pods"].(rest.CreaterUpdater)
	maps.Copy(core, streams(s.config.Store, s.config.Streams))
	maps.Copy(core, proxies(s.config.Store, s.config.Pods))
	relay, _ := s.config.Streams.(*Relay) // nil if requests cannot be forwarded to other nodes
	core["nodes/proxy"] = &nodeProxy{store: s.config.Store, metrics: s.config.Metrics, relay: relay}
	core["componentstatuses"] = components(s.config.Store)
	maps.Copy(storages, s.reviews())
	groups := map[string]map[schema.GroupVersion]map[string]rest.Storage{}
	for gv, resources := range storages {
		if groups[gv.Group] == nil {
			groups[gv.Group] = map[schema.GroupVersion]map[string]rest.Storage{}
		}
		groups[gv.Group][gv] = resources
	}
	d := newAPIDiscovery(s.codecs)
	s.discovery = d
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if err := s.installGroup(d, groups[name], kubescheme.Scheme, s.codecs, converterOf(name)); err != nil {
			return err
		}
	}
	if err := s.installMetrics(d, core); err != nil {
		return err
	}
	d.install(s.container)
	unknown := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { writeUnsupported(w, r, http.StatusNotFound) })
	s.customResources = customresources.New(customresources.Config{
		Hub: s.config.Store.Hub(), Storage: s.config.Store.Options(), Client: loopbackConfig, Admit: s.admission, Authorizer: s.authorizer, MaxBody: maxBody,
		Discovery: d.forExtensions(), Unknown: unknown, Log: s.config.Log,
	})
	s.aggregator = aggregation.New(aggregation.Config{
		Hub: s.config.Store.Hub(), Storage: s.config.Store.Options(), Client: loopbackConfig, Authorizer: s.authorizer,
		Discovery: d.forExtensions(), Unknown: unknown, Identity: s.config.FrontProxy, Log: s.config.Log,
	})
	return nil
}

// installGroup registers the routes and discovery entries of all versions of a group.
func (s *Server) installGroup(d *apiDiscovery, versions map[schema.GroupVersion]map[string]rest.Storage, scheme *runtime.Scheme, factory serializer.CodecFactory,
	typeConverter managedfields.TypeConverter,
) error {
	ordered := slices.Collect(maps.Keys(versions))
	preferred := scheme.PrioritizedVersionsForGroup(ordered[0].Group) // all have the same group
	slices.SortFunc(ordered, func(a, b schema.GroupVersion) int {
		return cmp.Compare(slices.Index(preferred, a), slices.Index(preferred, b))
	})
	served := map[string][]string{} // the versions of each resource
	for _, gv := range ordered {
		for path := range versions[gv] {
			served[path] = append(served[path], gv.Version)
			s.requestMetrics.served.Insert(gv.Group + "/" + gv.Version + "/" + path)
		}
	}
	for _, gv := range ordered {
		resources, err := s.installVersion(gv, versions[gv], served, scheme, factory, typeConverter)
		if err != nil {
			return err
		}
		d.add(gv, resources)
	}
	return nil
}

// installVersion registers the routes of one group version.
func (s *Server) installVersion(gv schema.GroupVersion, storages map[string]rest.Storage, served map[string][]string, scheme *runtime.Scheme, factory serializer.CodecFactory,
	typeConverter managedfields.TypeConverter,
) ([]apidiscovery.APIResourceDiscovery, error) {
	root := "/apis"
	if gv.Group == corev1.GroupName {
		root = "/api"
	}
	group := &endpoints.APIGroupVersion{
		Storage:                     storages,
		Root:                        root,
		GroupVersion:                gv,
		AllServedVersionsByResource: served,
		Serializer:                  codecs{factory},
		ParameterCodec:              runtime.NewParameterCodec(scheme),
		Typer:                       scheme,
		Creater:                     scheme,
		Convertor:                   scheme,
		ConvertabilityChecker:       scheme,
		UnsafeConvertor:             runtime.UnsafeObjectConvertor(scheme),
		Defaulter:                   scheme,
		Namer:                       runtime.Namer(meta.NewAccessor()),
		TypeConverter:               typeConverter,
		EquivalentResourceRegistry:  s.equivalent,
		Authorizer:                  s.authorizer,
		Admit:                       s.admission,
		MinRequestTimeout:           minWatchDuration,
		MaxRequestBodyBytes:         maxBody,
	}
	if gv == troupev1.GroupVersion {
		group.Serializer = withoutProtobuf{group.Serializer}
	}
	resources, _, err := group.InstallREST(s.container)
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", gv, err)
	}
	return resources, nil
}
