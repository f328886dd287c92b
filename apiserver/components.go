package apiserver

import (
	"context"
	"time"

	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/probe"
	"k8s.io/kubernetes/pkg/registry/core/componentstatus"

	"github.com/troupe-sh/troupe/cluster/storage"
)

// components serves componentstatuses. It lists only the journal (the Raft datastore), because the scheduler and the
// controllers are actors on its leader, not processes.
func components(store *storage.Store) rest.Storage {
	return componentstatus.NewStorage(func() map[string]componentstatus.Server {
		return map[string]componentstatus.Server{"journal": journalCheck{store}}
	})
}

type journalCheck struct{ store *storage.Store }

// DoServerCheck implements [componentstatus.Server] with a consistent read, which requires a leader.
func (j journalCheck) DoServerCheck() (probe.Result, string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if _, err := j.store.State(ctx); err != nil {
		return probe.Failure, "", err
	}
	return probe.Success, "ok", nil
}
