package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/registry/customresourcedefinition"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/registry/generic"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/storage"
	apiservice "k8s.io/kube-aggregator/pkg/registry/apiservice/etcd"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

// Options is this store for Kubernetes' own server of custom resources.
func (s *Store) Options() generic.RESTOptionsGetter { return options{s} }

// definitions are the storages of what defines custom resources.
func definitions(o options) (schema.GroupVersion, map[string]rest.Storage, error) {
	all, err := customresourcedefinition.NewREST(kubescheme.Scheme, o)
	if err != nil {
		return schema.GroupVersion{}, nil, fmt.Errorf("storage of %s: %w", apiextensions.GroupName, err)
	}
	return apiextensionsv1.SchemeGroupVersion, map[string]rest.Storage{
		"customresourcedefinitions":        all,
		"customresourcedefinitions/status": customresourcedefinition.NewStatusREST(kubescheme.Scheme, all),
	}, nil
}

// registrations are the storages of what says who serves a part of the API.
func registrations(o options) map[string]rest.Storage {
	all := apiservice.NewREST(kubescheme.Scheme, o)
	return map[string]rest.Storage{"apiservices": all, "apiservices/status": apiservice.NewStatusREST(kubescheme.Scheme, all)}
}

// customConversion is by the codec that the server of custom resources has put
// around passing: it converts between versions, fills in defaults and drops what the
// schema does not have.
type customConversion struct {
	resource string
	codec    runtime.Codec
}

func (c customConversion) internal(o api.Object, into runtime.Object) error {
	ticket := passed.put(o.(*api.Custom))
	defer passed.drop(ticket)
	got, _, err := c.codec.Decode(ticket, nil, into)
	if err != nil {
		return storage.NewInternalError(fmt.Errorf("convert %s: %w", api.KeyOf(o), err))
	}
	if got != into {
		return storage.NewInternalError(fmt.Errorf("convert %s: unexpected result type %T", api.KeyOf(o), got))
	}
	into.(*unstructured.Unstructured).SetResourceVersion(o.GetResourceVersion())
	return nil
}

func (c customConversion) external(in runtime.Object) (api.Object, error) {
	w := &taken{}
	if err := c.codec.Encode(in, w); err != nil {
		return nil, storage.NewInternalError(fmt.Errorf("convert an object of %s: %w", c.resource, err))
	}
	o := &api.Custom{Unstructured: *w.object.DeepCopy(), Resource: c.resource}
	o.SetResourceVersion("")
	return o, nil
}

// passing is the innermost of such codecs. Kubernetes' reads and writes JSON there;
// this one hands over objects as they are: to a writer that takes them, and for a
// ticket that stands for one.
type passing struct{}

// taken is a writer that takes an object instead of bytes.
type taken struct{ object *unstructured.Unstructured }

// Write implements [io.Writer].
func (*taken) Write([]byte) (int, error) { return 0, errors.New("this writer accepts only objects") }

// Identifier implements [runtime.Encoder].
func (passing) Identifier() runtime.Identifier { return "troupe" }

// Encode implements [runtime.Encoder].
func (passing) Encode(o runtime.Object, to io.Writer) error {
	w, ok := to.(*taken)
	u, is := o.(*unstructured.Unstructured)
	if !ok || !is {
		return fmt.Errorf("cannot store a %T", o)
	}
	w.object = u
	return nil
}

// Decode implements [runtime.Decoder].
func (passing) Decode(ticket []byte, _ *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	o := passed.get(ticket)
	u, ok := into.(*unstructured.Unstructured)
	if o == nil || !ok {
		return nil, nil, fmt.Errorf("no object to decode into %T", into)
	}
	u.Object = o.DeepCopy().Object
	gvk := u.GroupVersionKind()
	return u, &gvk, nil
}

// passed are the objects that are being handed over.
var passed tickets

type tickets struct {
	last atomic.Uint64
	all  sync.Map // uint64 → *api.Custom
}

func (t *tickets) put(o *api.Custom) []byte {
	n := t.last.Add(1)
	t.all.Store(n, o)
	return binary.BigEndian.AppendUint64(nil, n)
}

func (t *tickets) get(ticket []byte) *api.Custom {
	o, _ := t.all.Load(binary.BigEndian.Uint64(ticket))
	c, _ := o.(*api.Custom)
	return c
}

func (t *tickets) drop(ticket []byte) { t.all.Delete(binary.BigEndian.Uint64(ticket)) }
