package persistentvolumes

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// An import replaces a volume's data with an upload from a client. The server that receives the upload
// writes it to a new disk, and reports its progress in the request annotation ([persistent.Upload]). It
// keeps incrementing Renewals there, so that this controller can detect if that server stops.

// renewal is the last sign of life of an import's server, timed by this leader's clock.
type renewal struct {
	request string // the request's ID
	count   int    // its Upload.Renewals
	seen    time.Time
}

// importObstacle returns why the running import must fail, or nil if it can continue.
func (v *volume) importObstacle() error {
	r := persistent.RequestOf(v.pv)
	if r.ID != v.renewal.request || r.Upload.Renewals != v.renewal.count {
		v.renewal = renewal{r.ID, r.Upload.Renewals, v.now}
	}
	switch {
	case r.Upload.Error != "":
		return errors.New(r.Upload.Error)
	case v.claim == nil:
		return errors.New("the PVC was deleted")
	case !r.Upload.Complete && v.reachedOrRequeue(v.renewal.seen.Add(persistent.UploadTimeout)):
		return errors.New("the server that received the data has stopped")
	}
	// A terminating pod only delays the import, which continues when that pod has stopped.
	for _, p := range v.podsBlockingImport() {
		if p.DeletionTimestamp == nil {
			return persistent.InUseError(p.Name)
		}
	}
	return nil
}

// podsBlockingImport returns the pods that can have the data that the import replaces.
func (v *volume) podsBlockingImport() []*corev1.Pod {
	if v.status.Disk == "" {
		return nil // the volume has no disk yet, so no pod can have mounted it
	}
	return v.mountingPods()
}

// awaitUpload switches to the new disk once it is complete.
func (v *volume) awaitUpload() []command.Change {
	if !persistent.RequestOf(v.pv).Upload.Complete {
		return nil
	}
	return v.switchDisk()
}
