package guests

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	migrationv1 "k8s.io/api/storagemigration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	informers "k8s.io/client-go/informers/storagemigration/v1"
	"k8s.io/client-go/kubernetes"
	listers "k8s.io/client-go/listers/storagemigration/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
)

// errSecrets fails a migration of Secrets. In Kubernetes, its success means that old encryption keys can be removed.
var errSecrets = errors.New("a migration does not re-encrypt Secrets: keep the old lines of seal.key")

// rewriter sends an empty patch to each object of a migration's resource, which stores it in the current storage
// version, and reports the outcome. It handles one migration at a time.
type rewriter struct {
	client     kubernetes.Interface
	objects    metadata.Interface
	mapper     meta.ResettableRESTMapper
	migrations listers.StorageVersionMigrationLister
	queue      workqueue.TypedRateLimitingInterface[string] // names of migrations
}

func newRewriter(client kubernetes.Interface, objects metadata.Interface, mapper meta.ResettableRESTMapper, migrations informers.StorageVersionMigrationInformer) (*rewriter, error) {
	backoff := workqueue.NewTypedItemExponentialFailureRateLimiter[string](100*time.Millisecond, 5*time.Minute)
	r := &rewriter{
		client: client, objects: objects, mapper: mapper, migrations: migrations.Lister(),
		queue: workqueue.NewTypedRateLimitingQueueWithConfig(backoff, workqueue.TypedRateLimitingQueueConfig[string]{Name: migrationAccount}),
	}
	// The filter calls AddFunc when a migration becomes due. Later updates, such as the rewriter's own, do not shorten
	// the back-off.
	_, err := migrations.Informer().AddEventHandler(cache.FilteringResourceEventHandler{
		FilterFunc: isDue,
		Handler:    cache.ResourceEventHandlerFuncs{AddFunc: func(o any) { r.queue.Add(o.(metav1.Object).GetName()) }},
	})
	return r, err
}

// isDue reports whether o is a migration that Kubernetes' controllers have started and checked, and that has no outcome.
func isDue(o any) bool {
	m, ok := o.(*migrationv1.StorageVersionMigration)
	return ok && m.Status.ResourceVersion != "" && !hasOutcome(m)
}

func (r *rewriter) run(ctx context.Context) {
	context.AfterFunc(ctx, r.queue.ShutDown)
	for name, stopped := r.queue.Get(); !stopped; name, stopped = r.queue.Get() {
		if r.migrate(ctx, name) {
			r.queue.Forget(name)
		} else {
			r.mapper.Reset()
			r.queue.AddRateLimited(name)
		}
		r.queue.Done(name)
	}
}

// migrate makes one attempt, and records its result in a condition. It returns false if another attempt is needed.
func (r *rewriter) migrate(ctx context.Context, name string) (done bool) {
	m, err := r.migrations.Get(name)
	if err != nil || !isDue(m) { // a lister's only error is NotFound
		return true
	}
	m = m.DeepCopy()
	set := func(c migrationv1.MigrationConditionType, reason, message string) {
		meta.SetStatusCondition(&m.Status.Conditions, metav1.Condition{Type: string(c), Status: metav1.ConditionTrue, Reason: reason, Message: message})
	}
	switch err := r.rewrite(ctx, m); {
	case err == nil:
		set(migrationv1.MigrationSucceeded, "StorageVersionMigrationSucceeded", "Migration completed")
	case errors.Is(err, errSecrets):
		set(migrationv1.MigrationFailed, "StorageVersionMigrationFailed", err.Error())
	case isPermanent(err):
		set(migrationv1.MigrationFailed, "StorageVersionMigrationFailed", fmt.Sprintf("%v: correct this, and create another migration", err))
	default:
		set(migrationv1.MigrationRunning, "MigrationRunning", fmt.Sprintf("%v: retrying", err))
	}
	_, err = r.client.StoragemigrationV1().StorageVersionMigrations().UpdateStatus(ctx, m, metav1.UpdateOptions{})
	return err == nil && hasOutcome(m)
}

// rewrite patches all objects of m's resource. The registry stores only those whose encoding changes.
func (r *rewriter) rewrite(ctx context.Context, m *migrationv1.StorageVersionMigration) error {
	resource, err := r.mapper.ResourceFor(schema.GroupResource(m.Spec.Resource).WithVersion(""))
	if err != nil {
		return err
	}
	if resource.GroupResource() == corev1.Resource("secrets") {
		return errSecrets
	}
	client := r.objects.Resource(resource)
	all, err := client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list %s: %w", resource.GroupResource(), err)
	}
	for i, o := range all.Items {
		if current, err := r.migrations.Get(m.Name); err != nil || current.UID != m.UID {
			return errors.New("the migration was deleted")
		}
		_, err := client.Namespace(o.Namespace).Patch(ctx, o.Name, types.MergePatchType, []byte("{}"), metav1.PatchOptions{FieldManager: migrationAccount})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("rewrite %s (object %d of %d): %w", cache.MetaObjectToName(&o), i+1, len(all.Items), err)
		}
	}
	// A patch's NotFound can also mean that the version is no longer served.
	if _, err := client.List(ctx, metav1.ListOptions{Limit: 1}); err != nil {
		return fmt.Errorf("check that %s is still served as %s: %w", resource.GroupResource(), resource.Version, err)
	}
	return nil
}

// isPermanent reports whether the resource is gone, or validation or admission has rejected an object.
func isPermanent(err error) bool {
	rejected := apierrors.IsInvalid(err) || apierrors.IsForbidden(err) || apierrors.IsBadRequest(err)
	return rejected || meta.IsNoMatchError(err)
}
