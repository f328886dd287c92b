package guests

import (
	"context"
	"sync"

	migrationv1 "k8s.io/api/storagemigration/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/typed/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/restmapper"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/controller/storageversionmigrator"

	"github.com/troupe-sh/troupe/api"
)

const migrationAccount = "storage-version-migrator-controller"

// migrations lists the guest for StorageVersionMigrations. Of Kubernetes' three controllers, it embeds the one that
// orders migrations and updates CRDs, and the one that checks the resource. The third reads the caches of Kubernetes'
// garbage collector, which Troupe does not run, so a rewriter takes its place.
var migrations = []Guest{{
	Name: "storagemigration", Why: "rewrites objects in their current storage version",
	Kinds: []string{"storageversionmigrations.storagemigration.k8s.io"}, Only: isUnfinishedMigration,
	Account: migrationAccount, Package: controllers + "storageversionmigrator",
	New: newMigrator,
}}

func newMigrator(ctx context.Context, h Host) (func(context.Context), error) {
	client, migrations := h.Client, h.Informers.Storagemigration().V1().StorageVersionMigrations()
	crds, err := apiextensions.NewForConfig(h.Config)
	if err != nil {
		return nil, err
	}
	objects, err := metadata.NewForConfig(h.Config)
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

// isUnfinishedMigration reports whether o is a migration that needs the controllers.
func isUnfinishedMigration(o api.Object) bool {
	m, ok := o.(*migrationv1.StorageVersionMigration)
	return ok && (!hasOutcome(m) || hasCondition(m, migrationv1.MigrationRunning))
}

func hasOutcome(m *migrationv1.StorageVersionMigration) bool {
	return hasCondition(m, migrationv1.MigrationSucceeded) || hasCondition(m, migrationv1.MigrationFailed)
}

func hasCondition(m *migrationv1.StorageVersionMigration, c migrationv1.MigrationConditionType) bool {
	return meta.IsStatusConditionTrue(m.Status.Conditions, string(c))
}
