package sdk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"reflect"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/messages"
)

// Object is a pointer to the Go type of a Kubernetes kind, such as *corev1.Pod.
type Object interface {
	metav1.Object
	runtime.Object
}

// Objects is a typed client for one kind, in one namespace or in all namespaces. Create
// it with [For]. It is a small value that can be copied and used concurrently.
type Objects[T Object] struct {
	client    *Client
	kind      schema.GroupVersionKind
	namespace string
	err       error // set if T is not a kind that this SDK knows
}

// For returns a typed client for the kind T in all namespaces:
//
//	pods := sdk.For[*corev1.Pod](client)
//
// T must be a built-in kind. For any other type, every call returns an error.
func For[T Object](c *Client) Objects[T] {
	o := Objects[T]{client: c}
	kinds, _, err := scheme.ObjectKinds(newObject[T]())
	if err != nil {
		o.err = fmt.Errorf("sdk.For[%s]: %w", reflect.TypeFor[T](), errUnknownToThisSDK)
		return o
	}
	o.kind = kinds[0] // a built-in Go type has one kind
	return o
}

// Namespace returns a copy of o that is scoped to one namespace. It is optional for
// methods that take an object, if the object sets its own namespace.
func (o Objects[T]) Namespace(name string) Objects[T] {
	o.namespace = name
	return o
}

// newObject returns an empty object.
func newObject[T Object]() T { return reflect.New(reflect.TypeFor[T]().Elem()).Interface().(T) }

// objectRef identifies the target of a request. An empty name stands for the collection.
func (o Objects[T]) objectRef(name, subresource string) *messages.ObjectPlace {
	return &messages.ObjectPlace{
		Group: o.kind.Group, Version: o.kind.Version, Kind: o.kind.Kind,
		Namespace: o.namespace, Name: name, Subresource: subresource,
	}
}

// scopedTo returns o with the namespace of object, unless o already has a namespace.
func (o Objects[T]) scopedTo(object T) Objects[T] {
	if o.namespace == "" {
		o.namespace = object.GetNamespace()
	}
	return o
}

// describeCall names an operation for error messages.
func (o Objects[T]) describeCall(verb, name string) string {
	if o.namespace != "" {
		name = o.namespace + "/" + name
	}
	return verb + " " + o.kind.Kind + " " + name
}

// decodeResponse returns the object in m, and reports its warnings.
func (o Objects[T]) decodeResponse(ctx context.Context, m *messages.Object) (T, error) {
	warn(ctx, m.Warnings)
	object := newObject[T]()
	if err := decode(m.Object, object); err != nil {
		var none T
		return none, fmt.Errorf("decode %s from the agent: %w", o.kind.Kind, err)
	}
	return object, nil
}

// encodeOptions serializes options. It fails if T is an unknown kind.
func (o Objects[T]) encodeOptions(options marshaler) ([]byte, error) {
	if o.err != nil {
		return nil, o.err
	}
	return options.Marshal()
}

// Create creates an object. It returns the stored object, with its defaults, UID and
// resource version. An Eviction is not stored: it evicts its pod, as [Client.EvictPod] does.
func (o Objects[T]) Create(ctx context.Context, object T, options metav1.CreateOptions) (created T, err error) {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return created, err
	}
	data, err := encode(object, o.kind)
	if err != nil {
		return created, err
	}
	scoped := o.scopedTo(object)
	if _, isEviction := any(object).(*policyv1.Eviction); isEviction {
		if err := o.client.createEviction(ctx, scoped.namespace, object.GetName(), data, encoded); err != nil {
			return created, err
		}
		return object, nil
	}
	m, err := writeIdempotently(ctx, o.client, scoped.describeCall("create", object.GetName()+object.GetGenerateName()), [][]byte{data, encoded},
		func(ctx context.Context, id string, _ bool, callOptions ...grpc.CallOption) (*messages.Object, error) {
			return o.client.objects.CreateObject(ctx, &messages.CreateObject{Place: scoped.objectRef("", ""), Object: data, Options: encoded, Id: id}, callOptions...)
		})
	if err != nil {
		return created, err
	}
	return o.decodeResponse(ctx, m)
}

// Get returns the object with the given name.
func (o Objects[T]) Get(ctx context.Context, name string, options metav1.GetOptions) (found T, err error) {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return found, err
	}
	if name == "" {
		return found, fmt.Errorf("get %s: %w", o.kind.Kind, errNoName)
	}
	m, err := o.client.objects.GetObject(ctx, &messages.GetObject{Place: o.objectRef(name, ""), Options: encoded})
	if err != nil {
		return found, o.client.translateError(ctx, err)
	}
	return o.decodeResponse(ctx, m)
}

// Update replaces an object. It returns [ErrConflict] if the stored object has a
// different resource version. An object without a resource version is written
// unconditionally, if its kind allows that.
func (o Objects[T]) Update(ctx context.Context, object T, options metav1.UpdateOptions) (T, error) {
	return o.update(ctx, object, "", options)
}

// UpdateStatus replaces the status of an object and leaves its spec unchanged.
func (o Objects[T]) UpdateStatus(ctx context.Context, object T, options metav1.UpdateOptions) (T, error) {
	return o.update(ctx, object, "status", options)
}

func (o Objects[T]) update(ctx context.Context, object T, subresource string, options metav1.UpdateOptions) (updated T, err error) {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return updated, err
	}
	data, err := encode(object, o.kind)
	if err != nil {
		return updated, err
	}
	m, err := o.scopedTo(object).put(ctx, object.GetName(), subresource, data, encoded)
	if err != nil {
		return updated, err
	}
	return o.decodeResponse(ctx, m)
}

func (o Objects[T]) put(ctx context.Context, name, subresource string, data, options []byte) (*messages.Object, error) {
	return writeIdempotently(ctx, o.client, o.describeCall("update", name), [][]byte{data, options},
		func(ctx context.Context, id string, _ bool, callOptions ...grpc.CallOption) (*messages.Object, error) {
			return o.client.objects.UpdateObject(ctx, &messages.UpdateObject{Place: o.objectRef(name, subresource), Object: data, Options: options, Id: id}, callOptions...)
		})
}

// Modify reads an object, calls change to edit it in place, and writes it back. If
// another client modified the object in the meantime, Modify starts over, so change may
// be called more than once. If change returns an error, Modify returns that error and
// writes nothing.
//
// A key from [WithID] allows one Modify per object. A later Modify with that key writes nothing.
// It returns the first result, or [ErrConflict] if change sets fields to other values. A
// cumulative change, such as an increment, always counts as a repeat and causes a warning.
func (o Objects[T]) Modify(ctx context.Context, name string, change func(T) error) (modified T, err error) {
	var version string // the resource version that the last attempt read
	var conflict error // the error of the last attempt
	for {
		object, err := o.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return modified, err
		}
		if object.GetResourceVersion() == version {
			return modified, conflict // no concurrent write: the result of change caused the conflict
		}
		version = object.GetResourceVersion()
		if err := change(object); err != nil {
			return modified, err
		}
		// modifyKey leaves the object's content out of the idempotency key, because a repeated Modify reads the
		// result of the first and so sends a different update.
		written, err := o.Update(context.WithValue(ctx, modifyKey{}, true), object, metav1.UpdateOptions{})
		if err == nil {
			err = o.checkKeyReuse(ctx, version, written, change)
		}
		if !errors.Is(err, ErrConflict) || ctx.Err() != nil {
			return written, err
		}
		conflict = err
	}
}

// Patch applies a patch to an object. The kind is [types.JSONPatchType],
// [types.MergePatchType], [types.StrategicMergePatchType] or
// [types.ApplyYAMLPatchType]. The optional subresource must be part of the object
// itself, such as "status". To change the scale subresource, use [Objects.UpdateScale].
func (o Objects[T]) Patch(ctx context.Context, name string, kind types.PatchType, patch []byte, options metav1.PatchOptions, subresource ...string) (patched T, err error) {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return patched, err
	}
	sub := ""
	if len(subresource) > 0 {
		sub = subresource[0]
	}
	if sub == "scale" {
		return patched, invalidArgumentf("patch %s %s: the scale subresource is a separate object: use UpdateScale, or patch the spec", o.kind.Kind, name)
	}
	m, err := writeIdempotently(ctx, o.client, o.describeCall("patch", name), [][]byte{[]byte(kind), patch, encoded},
		func(ctx context.Context, id string, _ bool, callOptions ...grpc.CallOption) (*messages.Object, error) {
			return o.client.objects.PatchObject(ctx, &messages.PatchObject{
				Place: o.objectRef(name, sub), Type: string(kind), Patch: patch, Options: encoded, Id: id,
			}, callOptions...)
		})
	if err != nil {
		return patched, err
	}
	return o.decodeResponse(ctx, m)
}

// Apply performs a server-side apply. It creates the object, or sets the fields in
// config and makes options.FieldManager their owner.
//
// The config is an apply configuration from k8s.io/client-go/applyconfigurations, or
// any other value whose JSON encoding contains only the fields to set. Avoid passing a
// T: its encoding includes the zero values of some unset fields.
func (o Objects[T]) Apply(ctx context.Context, config any, options metav1.ApplyOptions, subresource ...string) (applied T, err error) {
	if o.err != nil {
		return applied, o.err
	}
	data, err := json.Marshal(config)
	if err != nil {
		return applied, badRequestf("apply %s: %w", o.kind.Kind, err)
	}
	var head metav1.PartialObjectMetadata
	var fields map[string]any
	if err := errors.Join(json.Unmarshal(data, &head), json.Unmarshal(data, &fields)); err != nil {
		return applied, badRequestf("apply %s: %T is not an object: %w", o.kind.Kind, config, err)
	}
	if head.Name == "" {
		return applied, badRequestf("apply %s: metadata.name is missing", o.kind.Kind)
	}
	if o.namespace == "" {
		o.namespace = head.Namespace
	}
	if head.Kind == "" {
		fields["apiVersion"], fields["kind"] = o.kind.GroupVersion().String(), o.kind.Kind
		if data, err = json.Marshal(fields); err != nil {
			return applied, fmt.Errorf("apply %s: %w", o.kind.Kind, err)
		}
	}
	return o.Patch(ctx, head.Name, types.ApplyPatchType, data, options.ToPatchOptions(), subresource...)
}

// Delete requests the deletion of an object. The object may still exist when Delete
// returns, for example during a pod's grace period. Use [Objects.WaitDeleted]
// to wait until it is gone.
func (o Objects[T]) Delete(ctx context.Context, name string, options metav1.DeleteOptions) error {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return err
	}
	if name == "" {
		return fmt.Errorf("delete %s: %w", o.kind.Kind, errNoName)
	}
	m, err := writeIdempotently(ctx, o.client, o.describeCall("delete", name), [][]byte{encoded},
		func(ctx context.Context, id string, again bool, callOptions ...grpc.CallOption) (*messages.Object, error) {
			m, err := o.client.objects.DeleteObject(ctx, &messages.DeleteObject{Place: o.objectRef(name, ""), Options: encoded, Id: id}, callOptions...)
			if again && errors.Is(o.client.translateError(ctx, err), ErrNotFound) {
				return &messages.Object{}, nil // assume that an earlier attempt deleted it
			}
			return m, err
		})
	if err != nil {
		return err
	}
	warn(ctx, m.Warnings)
	return nil
}

// DeleteCollection deletes all objects that match selected. Each object is deleted
// separately, so the operation is not atomic. A repeat with the same key ([WithID])
// finishes the deletion, and keeps objects that were created after the first call.
func (o Objects[T]) DeleteCollection(ctx context.Context, options metav1.DeleteOptions, selected metav1.ListOptions) error {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return err
	}
	encodedSelector, err := selected.Marshal()
	if err != nil {
		return err
	}
	_, err = writeIdempotently(ctx, o.client, o.describeCall("delete all", ""), [][]byte{encoded, encodedSelector},
		func(ctx context.Context, id string, _ bool, callOptions ...grpc.CallOption) ([]byte, error) {
			ctx = metadata.AppendToOutgoingContext(ctx, "idempotency-key", id)
			return o.client.receiveList(ctx, messages.Objects_DeleteObjects_FullMethodName, func(ctx context.Context) (grpc.ServerStreamingClient[messages.ListPart], error) {
				return o.client.objects.DeleteObjects(ctx, &messages.DeleteObjects{Place: o.objectRef("", ""), Options: encoded, Selected: encodedSelector}, callOptions...)
			})
		})
	return err
}

// Scale reads the scale subresource of an object, which has its desired and current
// numbers of replicas. To change the number, use [Objects.Modify] or [Objects.UpdateScale].
func (o Objects[T]) Scale(ctx context.Context, name string) (*autoscalingv1.Scale, error) {
	encoded, err := o.encodeOptions(&metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	m, err := o.client.objects.GetObject(ctx, &messages.GetObject{Place: o.objectRef(name, "scale"), Options: encoded})
	if err != nil {
		return nil, o.client.translateError(ctx, err)
	}
	s := &autoscalingv1.Scale{}
	return s, decode(m.Object, s)
}

// UpdateScale sets the desired number of replicas of an object. If scale has a resource
// version, as the result of [Objects.Scale] does, it returns [ErrConflict] after any change
// to the object, including its status. Without one, the write is unconditional.
func (o Objects[T]) UpdateScale(ctx context.Context, scale *autoscalingv1.Scale, options metav1.UpdateOptions) (*autoscalingv1.Scale, error) {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return nil, err
	}
	data, err := encode(scale, autoscalingv1.SchemeGroupVersion.WithKind("Scale"))
	if err != nil {
		return nil, err
	}
	if o.namespace == "" {
		o.namespace = scale.Namespace
	}
	m, err := o.put(ctx, scale.Name, "scale", data, encoded)
	if err != nil {
		return nil, err
	}
	warn(ctx, m.Warnings)
	s := &autoscalingv1.Scale{}
	return s, decode(m.Object, s)
}

// Bind assigns a pod to a node. It is meant for custom schedulers: Troupe's scheduler
// ignores pods whose spec.schedulerName names another scheduler.
//
// Bind returns [ErrConflict] if the stored pod has a different UID, is already bound,
// or is being deleted.
func (c *Client) Bind(ctx context.Context, pod *corev1.Pod, node string) error {
	o := For[*corev1.Pod](c).scopedTo(pod)
	encoded, err := o.encodeOptions(&metav1.CreateOptions{})
	if err != nil {
		return err
	}
	data, err := encode(&corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
		Target:     corev1.ObjectReference{Kind: "Node", Name: node},
	}, corev1.SchemeGroupVersion.WithKind("Binding"))
	if err != nil {
		return err
	}
	m, err := writeIdempotently(ctx, c, o.describeCall("bind", pod.Name)+" to "+node, [][]byte{data},
		func(ctx context.Context, id string, _ bool, callOptions ...grpc.CallOption) (*messages.Object, error) {
			return c.objects.CreateObject(ctx, &messages.CreateObject{Place: o.objectRef(pod.Name, "binding"), Object: data, Options: encoded, Id: id}, callOptions...)
		})
	if err != nil {
		return err
	}
	warn(ctx, m.Warnings)
	return nil
}

// List is a consistent snapshot of objects, or one page of such a snapshot.
type List[T Object] struct {
	Items     []T
	Version   string // the resource version of the snapshot; start a watch from it
	Continue  string // the token for the next page; empty on the last page
	Remaining *int64 // the number of objects after this page; nil if unknown
}

// List returns the objects that match options. If options.Limit is set, it returns one
// page of at most that many objects. [Objects.All] handles pagination automatically.
func (o Objects[T]) List(ctx context.Context, options metav1.ListOptions) (*List[T], error) {
	encoded, err := o.encodeOptions(&options)
	if err != nil {
		return nil, err
	}
	data, err := o.client.receiveList(ctx, messages.Objects_ListObjects_FullMethodName, func(ctx context.Context) (grpc.ServerStreamingClient[messages.ListPart], error) {
		return o.client.objects.ListObjects(ctx, &messages.ListObjects{Place: o.objectRef("", ""), Options: encoded})
	})
	if err != nil {
		return nil, o.client.translateError(ctx, err)
	}
	decoded, _, err := codec.Decode(data, nil, nil)
	if err != nil {
		return nil, fmt.Errorf("decode a list of %s from the agent: %w", o.kind.Kind, err)
	}
	head, err := meta.ListAccessor(decoded)
	if err != nil {
		return nil, fmt.Errorf("decode a list of %s from the agent: %w", o.kind.Kind, err)
	}
	l := &List[T]{
		Items:   make([]T, 0, meta.LenList(decoded)),
		Version: head.GetResourceVersion(), Continue: head.GetContinue(), Remaining: head.GetRemainingItemCount(),
	}
	err = meta.EachListItem(decoded, func(item runtime.Object) error {
		object, ok := item.(T)
		if !ok {
			return fmt.Errorf("the agent's list of %s contains a %T", o.kind.Kind, item)
		}
		object.GetObjectKind().SetGroupVersionKind(o.kind)
		l.Items = append(l.Items, object)
		return nil
	})
	return l, err
}

// pageSize is how many objects All reads at a time.
const pageSize = 500

// All iterates over the objects that match options. It fetches options.Limit objects
// per page, 500 by default, and all pages come from one consistent snapshot. The
// iteration stops at the first error. That error is [ErrGone] if the snapshot expired
// before the last page was read.
func (o Objects[T]) All(ctx context.Context, options metav1.ListOptions) iter.Seq2[T, error] {
	if options.Limit == 0 {
		options.Limit = pageSize
	}
	return func(yield func(T, error) bool) {
		options := options // a copy, so that each iteration starts at the first page
		for {
			l, err := o.List(ctx, options)
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, object := range l.Items {
				if !yield(object, nil) {
					return
				}
			}
			if l.Continue == "" {
				return
			}
			options.Continue = l.Continue
			options.ResourceVersion, options.ResourceVersionMatch = "", "" // the continue token includes them
		}
	}
}
