package nodehost

import (
	"context"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/volume"
)

// volumeFaultObserver reports the faults of mounted volumes to "troupe why". If writes still succeed, only
// the PVC gets a warning. Any other fault is also reported on each pod that writes to the volume.
func volumeFaultObserver(storage *volume.Storage) reasons.Observer {
	return func(context.Context) (all []*messages.Observation, _ error) {
		for _, fault := range storage.Faults() {
			subject := reasons.VolumeSubject(fault.Claim.Name)
			if fault.Writable {
				all = append(all, why.Observation(fault.Claim, "", why.Of(subject, why.Warn(why.Waiting(why.Code(fault.Code), "%s", fault.Text)))))
				continue
			}
			r := why.Of(subject, why.Stuck(why.Code(fault.Code), "%s", fault.Text))
			// An advisory fault can be intended. It gets another subject, because VolumeSubject marks a pod's PVC as
			// not writable.
			if fault.Advisory {
				r = why.Of("PVC "+fault.Claim.Name, why.Waiting(why.Code(fault.Code), "%s", fault.Text))
			}
			if fault.HostPath != "" { // there is no PVC to report on
				r = why.Of("hostPath volume "+fault.HostPath, r)
			} else {
				all = append(all, why.Observation(fault.Claim, "", r))
			}
			for _, w := range fault.Writers {
				all = append(all, why.Observation(w.Pod, w.UID, r))
			}
		}
		return all, nil
	}
}
