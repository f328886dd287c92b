package registry

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/podcondition"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/restore/displaced"
)

// staged is an object's state including the batch's changes. object is nil if it is deleted or missing.
type staged struct {
	object  api.Object
	value   []byte // the unencrypted encoding of object; nil if it is not known
	version uint64
}

// current returns the staged state of key, or else the stored one.
func (b *batch) current(key api.Key) (staged, error) {
	if s, ok := b.staged[key]; ok {
		return s, nil
	}
	record, ok := b.hub.Get(key)
	if !ok {
		return staged{}, nil
	}
	object, err := record.Object()
	s := staged{object: object, version: record.Seq}
	if bytes.HasPrefix(record.Value, []byte(api.Magic)) { // not encrypted
		s.value = record.Value
	}
	return s, err
}

// stage checks a change's preconditions and adds it to the batch. It does not modify c.Object, except that
// quantities cache their string form. The returned object shares nested data with c.Object.
func (b *batch) stage(c command.Change) (api.Key, api.Object, error) {
	key := c.Key
	if c.Op == command.Create {
		c.Object = api.Shallow(c.Object)
		if key.Name == "" && c.Object.GetGenerateName() != "" {
			key.Name = b.generateName(key, c.Object.GetGenerateName())
			c.Object.SetName(key.Name)
		}
	}
	prev, err := b.current(key)
	if err != nil {
		return key, nil, apierrors.NewInternalError(fmt.Errorf("read %s: %w", key, err))
	}
	if c.Op == command.Create {
		object, err := b.create(key, prev, c.Object)
		return key, object, err
	}
	if prev.object == nil {
		return key, nil, notFound(key)
	}
	if c.UID != "" && prev.object.GetUID() != c.UID {
		return key, nil, conflict(key, fmt.Sprintf("the UID in the precondition (%s) does not match the UID of the object (%s)", c.UID, prev.object.GetUID()))
	}
	if c.Version != 0 && prev.version != c.Version {
		return key, nil, conflict(key, "the object has been modified; please apply your changes to the latest version and try again")
	}
	switch c.Op {
	case command.Update:
		if c.Object == nil { // a query for an earlier attempt's result, which is no longer stored
			return key, nil, conflict(key, "the result of this request's earlier attempt has expired; check the current state of the object")
		}
		object, err := b.put(key, prev, api.Shallow(c.Object))
		return key, object, err
	case command.Status:
		// A pod's terminal phase is final, even if its node reports from an older status.
		if err := api.MayFollow(prev.object, c.Object); err != nil {
			return key, nil, conflict(key, err.Error())
		}
		object := api.Shallow(prev.object)
		reportedStatus := reflect.ValueOf(c.Object).Elem().FieldByName("Status")
		reflect.ValueOf(object).Elem().FieldByName("Status").Set(reportedStatus)
		if p, isPod := object.(*corev1.Pod); isPod && c.Version == 0 { // a node's report, which may be based on an older pod
			p.Status.Conditions = podcondition.Merge(prev.object.(*corev1.Pod).Status.Conditions, p.Status.Conditions)
		}
		copyNetworkStatus(object, c.Object)
		displaced.KeepMark(prev.object, object)
		object, err := b.put(key, prev, object)
		return key, object, err
	case command.Delete:
		if len(prev.object.GetFinalizers()) > 0 {
			object, err := b.markDeleted(key, prev)
			return key, object, err
		}
		return key, b.remove(key, prev), nil
	case command.Purge: // unlike Delete, ignores finalizers
		return key, b.remove(key, prev), nil
	}
	return key, nil, apierrors.NewBadRequest(fmt.Sprintf("%s: unknown operation %d", key, c.Op))
}

// networkStatusAnnotation lists a pod's interfaces. It is an annotation by the standard for additional
// networks, but a node reports it with the pod's status.
const networkStatusAnnotation = "k8s.v1.cni.cncf.io/network-status"

// copyNetworkStatus sets the annotation of a reported pod in pod, which is a shallow copy.
func copyNetworkStatus(pod, reported api.Object) {
	value := reported.GetAnnotations()[networkStatusAnnotation]
	if _, isPod := pod.(*corev1.Pod); !isPod || value == "" || value == pod.GetAnnotations()[networkStatusAnnotation] {
		return
	}
	annotations := map[string]string{}
	maps.Copy(annotations, pod.GetAnnotations())
	annotations[networkStatusAnnotation] = value
	if validation.ValidateAnnotationsSize(annotations) == nil {
		pod.SetAnnotations(annotations)
	}
}

func (b *batch) create(key api.Key, prev staged, object api.Object) (api.Object, error) {
	if prev.object != nil {
		return nil, apierrors.NewAlreadyExists(groupResource(key), key.Name)
	}
	if key.Namespace != "" {
		if err := b.checkNamespace(key); err != nil {
			return nil, err
		}
	}
	if c, ok := object.(*api.Custom); ok {
		if err := b.checkCRD(key, c); err != nil {
			return nil, err
		}
	}
	if object.GetUID() == "" {
		object.SetUID(b.work.NewUID())
	}
	if stamp := object.GetCreationTimestamp(); stamp.IsZero() {
		object.SetCreationTimestamp(metav1.NewTime(b.work.Now().Truncate(time.Second)))
	}
	if node, ok := object.(*corev1.Node); ok && node.Spec.PodCIDR == "" {
		cidr, err := b.allocatePodCIDR()
		if err != nil {
			return nil, err
		}
		node.Spec.PodCIDR, node.Spec.PodCIDRs = cidr, b.podCIDRs(cidr)
	}
	return b.put(key, prev, object)
}

// put stages object as the new state of key. It sets top-level fields, so pass at least a shallow copy.
func (b *batch) put(key api.Key, prev staged, object api.Object) (api.Object, error) {
	if s, ok := object.(*corev1.Service); ok {
		s = s.DeepCopy()
		old, _ := prev.object.(*corev1.Service)
		if err := b.config.Services.Reallocate(s, old, b.allocatedToOthers(key), b.clusterIPAllocator(key)); err != nil {
			return nil, err
		}
		object = s
	}
	if o, ok := object.(troupev1.Any); ok { // these kinds never pass through the API server's validation
		if errs := o.Validate(); len(errs) > 0 {
			return nil, apierrors.NewInvalid(api.KindOf(o).GroupKind(), key.Name, errs)
		}
	}
	object.SetResourceVersion("")
	value, err := api.Encode(object)
	if err != nil {
		return nil, apierrors.NewInternalError(fmt.Errorf("encode %s: %w", key, err))
	}
	if prev.object != nil {
		if prev.value == nil {
			if prev.value, err = api.Encode(prev.object); err != nil {
				return nil, apierrors.NewInternalError(fmt.Errorf("encode %s: %w", key, err))
			}
		}
		if bytes.Equal(value, prev.value) {
			return prev.object, nil // a no-op update keeps its resourceVersion
		}
	}
	change := journal.Change{
		Key: key, Value: b.config.Seal(key, value), Index: api.Indexes(object), Vital: allowedOnFullDisk(object, len(value), prev),
	}
	switch err := journal.Check(change); { // an invalid change would fail the whole batch on every retry
	case err != nil:
		return nil, apierrors.NewBadRequest(err.Error())
	case len(value) > maxObjectBytes:
		return nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("%s is %d bytes, and the limit is %d", key, len(value), maxObjectBytes))
	case b.diskFull && !change.Vital:
		return nil, insufficientStorage()
	case b.size+len(value) > maxEntryBytes:
		return nil, apierrors.NewTooManyRequests(fmt.Sprintf("%s: the batch that contains this write is too large; try again", key), retryAfter)
	}
	if err := b.chargeNetwork(key, prev.object, object); err != nil {
		return nil, err
	}
	version := b.add(change)
	object.SetResourceVersion(strconv.FormatUint(version, 10))
	b.staged[key] = staged{object, value, version}
	if s, ok := object.(*corev1.Service); ok {
		for _, term := range api.ServiceTerms(s) {
			b.allocations.owners[term] = key
		}
		b.markReleased(prev.object)
	}
	return object, nil
}

// markDeleted sets the deletionTimestamp. The object remains until its finalizers are removed.
func (b *batch) markDeleted(key api.Key, prev staged) (api.Object, error) {
	object := prev.object.DeepCopyObject().(api.Object)
	if object.GetDeletionTimestamp() == nil {
		now := metav1.NewTime(b.work.Now().Truncate(time.Second))
		object.SetDeletionTimestamp(&now)
	}
	object.SetDeletionGracePeriodSeconds(new(int64))
	return b.put(key, prev, object)
}

// remove stages the deletion of key, and returns the object with the deletion's resourceVersion.
func (b *batch) remove(key api.Key, prev staged) api.Object {
	version := b.add(journal.Change{Key: key})
	b.releaseNetwork(key, prev.object)
	b.staged[key] = staged{version: version}
	b.markReleased(prev.object)
	object := prev.object.DeepCopyObject().(api.Object)
	object.SetResourceVersion(strconv.FormatUint(version, 10))
	return object
}

// checkNamespace rejects a new object whose namespace is missing or terminating.
func (b *batch) checkNamespace(key api.Key) error {
	ns, err := b.current(journal.Key[*corev1.Namespace]("", key.Namespace))
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("read namespace %s: %w", key.Namespace, err))
	}
	if ns.object == nil {
		return apierrors.NewNotFound(schema.GroupResource{Resource: "namespaces"}, key.Namespace)
	}
	if ns.object.GetDeletionTimestamp() == nil {
		return nil
	}
	err = apierrors.NewForbidden(groupResource(key), key.Name, fmt.Errorf("unable to create new content in namespace %s because it is being terminated", key.Namespace))
	details := err.(*apierrors.StatusError).ErrStatus.Details
	details.Causes = append(details.Causes, metav1.StatusCause{
		Type: corev1.NamespaceTerminatingCause, Message: fmt.Sprintf("namespace %s is being terminated", key.Namespace), Field: "metadata.namespace",
	})
	return err
}
