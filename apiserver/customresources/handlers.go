package customresources

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	listers "k8s.io/apiextensions-apiserver/pkg/client/listers/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/handlers/negotiation"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/customresources/internal/established"
	"github.com/troupe-sh/troupe/apiserver/ondemand"
	"github.com/troupe-sh/troupe/apiserver/reach"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	// handlerIdle is how long a CRD's handler is kept after its last request or watch has ended.
	handlerIdle = 5 * time.Minute
	// drainPeriod is how long a watch still delivers events after its CRD has changed.
	drainPeriod = time.Second

	// Kubernetes' defaults.
	requestTimeout  = time.Minute
	minWatchTimeout = 30 * time.Minute
)

// router passes each request for a custom resource to the handler of its CRD. Kubernetes' server
// has one handler for all CRDs, which never releases a validator or a CEL program. Here each CRD
// in use has its own instance of that handler, which is dropped when it is idle.
type router struct {
	config    *Config
	discovery http.Handler
	handlers  ondemand.Cache[http.Handler] // by the name of the CRD
}

// ServeHTTP implements [http.Handler].
func (rt *router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	info, ok := request.RequestInfoFrom(r.Context())
	if !ok || !info.IsResourceRequest {
		rt.discovery.ServeHTTP(w, r)
		return
	}
	crd, ok := lookupCRD(rt.config.Hub.Snapshot(), info.Resource+"."+info.APIGroup)
	if !ok || !crd.serves(info.APIVersion) {
		rt.config.Unknown.ServeHTTP(w, r)
		return
	}
	if sendsProtobuf(r, info) { // Kubernetes' decoder would panic
		err := negotiation.NewUnsupportedMediaTypeError([]string{runtime.ContentTypeJSON, runtime.ContentTypeYAML})
		responsewriters.ErrorNegotiated(err, apiextensions.Codecs, schema.GroupVersion{Group: info.APIGroup, Version: info.APIVersion}, w, r)
		return
	}
	if info.Verb == "watch" {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		go rt.cancelOnChange(ctx, cancel, crd)
		r = r.WithContext(ctx)
	}
	err := rt.handlers.Use(crd.outline.Name, crd.revision,
		func() (http.Handler, error) { return rt.config.newHandler(crd) },
		func(h http.Handler) { h.ServeHTTP(w, r) })
	if err != nil {
		err = apierrors.NewInternalError(fmt.Errorf("serve CustomResourceDefinition %s: %w", crd.outline.Name, err))
		responsewriters.ErrorNegotiated(err, apiextensions.Codecs, schema.GroupVersion{Group: info.APIGroup, Version: info.APIVersion}, w, r)
	}
}

// sendsProtobuf reports whether r's body is a custom resource in protobuf, which has no such form. A Scale has one.
func sendsProtobuf(r *http.Request, info *request.RequestInfo) bool {
	hasObject := (info.Verb == "create" || info.Verb == "update") && info.Subresource != "scale"
	return hasObject && strings.HasPrefix(strings.ToLower(r.Header.Get("Content-Type")), runtime.ContentTypeProtobuf)
}

// cancelOnChange ends a watch after its CRD has been changed or deleted, as Kubernetes does. The
// watch would otherwise keep pruning objects by the old schema. Clients resume where they were.
func (rt *router) cancelOnChange(ctx context.Context, cancel context.CancelFunc, crd definition) {
	name, revision := crd.outline.Name, crd.revision
	changed := func(state *journal.State) bool {
		current, _ := lookupCRD(state, name) // a deleted CRD has an empty revision
		return current.revision != revision
	}
	if rt.config.Hub.Until(ctx, changed, api.Definitions) == nil {
		time.AfterFunc(drainPeriod, cancel)
	}
}

// newHandler builds the storage, validators and CEL programs of one revision of a CRD.
func (c *Config) newHandler(crd definition) (http.Handler, error) {
	whole, err := crd.withSchemas()
	if err != nil {
		return nil, err
	}
	handlerCRD := *whole
	informer := &singleCRD{config: c, crd: &handlerCRD}
	const masterCount = 1
	// The nil arguments serve discovery and informer events, and this handler gets neither. An
	// empty static OpenAPI spec suffices for server-side apply: a CRD's own spec includes ObjectMeta.
	h, err := apiextensions.NewCustomResourceDefinitionHandler(nil, nil, informer, c.Unknown, c.Storage, c.Admit, nil,
		reach.New(c.Hub), c.webhookAuth(), masterCount, c.Authorizer, requestTimeout, minWatchTimeout, map[string]*spec.Schema{}, c.MaxBody)
	if err != nil {
		return nil, err
	}
	// This call makes the handler build everything now. From then on it reads no schema.
	if _, err := h.GetCustomResourceListerCollectionDeleter(&handlerCRD); err != nil {
		return nil, err
	}
	// The handler keeps a pointer into handlerCRD. Overwrite that with the outline, the CRD without its schemas,
	// so that the schemas can be garbage collected.
	handlerCRD = *crd.outline
	informer.revision = crd.revision
	return h, nil
}

// singleCRD is the informer and the lister of a handler that serves one revision of one CRD.
type singleCRD struct {
	config   *Config
	crd      *apiextensionsv1.CustomResourceDefinition
	revision string // empty while the handler is built
}

// Informer returns an informer that delivers no events.
func (*singleCRD) Informer() cache.SharedIndexInformer { return noEvents{} }

// Lister returns s.
func (s *singleCRD) Lister() listers.CustomResourceDefinitionLister { return s }

// List implements [listers.CustomResourceDefinitionLister].
func (s *singleCRD) List(labels.Selector) ([]*apiextensionsv1.CustomResourceDefinition, error) {
	return []*apiextensionsv1.CustomResourceDefinition{s.crd}, nil
}

// Get implements [listers.CustomResourceDefinitionLister]. The handler calls it for each request,
// and gets the current conditions, such as Terminating.
func (s *singleCRD) Get(name string) (*apiextensionsv1.CustomResourceDefinition, error) {
	if current, ok := lookupCRD(s.config.Hub.Snapshot(), name); ok && current.revision == s.revision {
		return established.SkipDelay(s.config.Hub, current.outline), nil
	}
	return s.crd, nil
}

type noEvents struct{ cache.SharedIndexInformer }

// AddEventHandler implements [cache.SharedInformer].
func (noEvents) AddEventHandler(cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return nil, nil
}
