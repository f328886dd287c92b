package persistentvolumes

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// An import is a restore whose data comes from a client. The server that the client has called
// fills the job's next disk, and reports in the request's [persistent.Upload].

// renewal is the last sign of life of an import's server, timed by this leader's clock.
type renewal struct {
	request string
	count   int
	seen    time.Time
}

// importObstacle returns why the running import must fail.
func (v *volume) importObstacle() error {
	r := persistent.RequestOf(v.object)
	if r.ID != v.renewal.request || r.Upload.Renewals != v.renewal.count {
		v.renewal = renewal{r.ID, r.Upload.Renewals, v.now}
	}
	switch {
	case r.Upload.Error != "":
		return errors.New(r.Upload.Error)
	case v.claim == nil:
		return errors.New("the PVC was deleted")
	case !r.Upload.Complete && v.reached(v.renewal.seen.Add(persistent.UploadTimeout)):
		return errors.New("the server that received the data has stopped")
	}
	for _, p := range v.importHolders() {
		if p.DeletionTimestamp == nil {
			return persistent.InUseError(p.Name)
		}
	}
	return nil
}

// importHolders returns the pods that can have the data that the import replaces.
func (v *volume) importHolders() []*corev1.Pod {
	if v.status.Disk == "" {
		return nil
	}
	return v.holders()
}

// awaitUpload switches to the new disk once it is complete.
func (v *volume) awaitUpload() []command.Change {
	if !persistent.RequestOf(v.object).Upload.Complete {
		return nil
	}
	return v.switchDisk()
}
