package guests

import (
	"context"

	"github.com/troupe-sh/troupe/actors/control/guests/migration"
)

// migrations lists the guest (embedded Kubernetes controller) for StorageVersionMigrations.
var migrations = []Guest{{
	Name: "storagemigration", Why: "rewrites objects in their current storage version",
	Kinds: []string{"storageversionmigrations.storagemigration.k8s.io"}, Only: migration.Unfinished,
	Account: migration.Account, Package: controllers + "storageversionmigrator",
	New: func(ctx context.Context, h Host) (func(context.Context), error) {
		return migration.New(ctx, h.Client, h.Config, h.Informers.Storagemigration().V1().StorageVersionMigrations())
	},
}}
