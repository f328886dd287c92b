// Package migration carries out StorageVersionMigrations. Of Kubernetes' three controllers, it embeds the one that
// orders migrations and updates CRDs, and the one that checks the resource. The third reads the caches of Kubernetes'
// garbage collector, which Troupe does not run, so a rewriter takes its place.
package migration

import (
	"context"
	"sync"

	migrationv1 "k8s.io/api/storagemigration/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/typed/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/client-go/discovery/cached/memory"
	informers "k8s.io/client-go/informers/storagemigration/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/controller/storageversionmigrator"

	"github.com/troupe-sh/troupe/api"
)

// Account is the controllers' ServiceAccount in kube-system.
const Account = "storage-version-migrator-controller"

// New creates the controllers. run blocks until its context is done.
func New(ctx context.Context, client kubernetes.Interface, config *rest.Config, migrations informers.StorageVersionMigrationInformer) (run func(context.Context), err error) {
	crds, err := apiextensions.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	objects, err := metadata.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	mapper := restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(client.Discovery()))
	// A migration usually follows a change of the served versions.
	if _, err := migrations.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: func(any) { mapper.Reset() }}); err != nil {
		return nil, err
	}
	rewriter, err := newRewriter(client, objects, mapper, migrations)
	if err != nil {
		return nil, err
	}
	runner := storageversionmigrator.NewCustomResourceController(ctx, client, migrations, storedVersionsGuard{crds.CustomResourceDefinitions()})
	checker := storageversionmigrator.NewResourceVersionController(ctx, client, client.Discovery(), objects, migrations, mapper)
	return func(ctx context.Context) {
		var running sync.WaitGroup
		running.Go(func() { runner.Run(ctx) })
		running.Go(func() { checker.Run(ctx) })
		rewriter.run(ctx)
		running.Wait()
	}, nil
}

// Unfinished reports whether o is a migration that needs the controllers.
func Unfinished(o api.Object) bool {
	m, ok := o.(*migrationv1.StorageVersionMigration)
	return ok && (!hasOutcome(m) || hasCondition(m, migrationv1.MigrationRunning))
}

func hasOutcome(m *migrationv1.StorageVersionMigration) bool {
	return hasCondition(m, migrationv1.MigrationSucceeded) || hasCondition(m, migrationv1.MigrationFailed)
}

func hasCondition(m *migrationv1.StorageVersionMigration, c migrationv1.MigrationConditionType) bool {
	return meta.IsStatusConditionTrue(m.Status.Conditions, string(c))
}
