package persistentvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// This file detects a standby copy (a volume's copy on a second node) that is older than the status records,
// as after the restore of a VM snapshot. A failover to it would lose more data than expected. Status.Copied
// is the time of the copy's last update, and Status.Generation is that update's number.

// unknownTime is the Status.Copied of a standby copy that went back to older data. For a leader of
// any version, such a copy is due for an update and beyond the age limit.
var unknownTime = time.Unix(0, 0).UTC()

var errStandbyRolledBack = errors.New("the standby copy went back to older data, as after the restore of a VM snapshot")

// isBehind reports whether standby lacks the update whose time s records.
func isBehind(standby *messages.Disk, s persistent.Status) bool {
	return s.Copied.After(unknownTime) && standby != nil && standby.Generation != nil && *standby.Generation < s.Generation
}

// verifyStandby compares the standby copy's disk with the status when its node returns and when the
// volume's node fails. It includes the pod's other volumes, which must not fail over separately.
func (v *volume) verifyStandby() []command.Change {
	if !v.status.Copied.After(unknownTime) || v.checkNodes(v.status.Copy.Node) != nil {
		return nil
	}
	all := []persistent.Status{v.status}
	key := v.status.Copy.Disk // identifies the task; another key repeats the verification
	if !v.diskReachable() {
		all = append(all, slices.DeleteFunc(v.siblingVolumes(), func(s persistent.Status) bool { return s.Copy.Node != v.status.Copy.Node })...)
		for _, s := range all {
			key += fmt.Sprint(s.Copy.Disk, s.Generation)
		}
	}
	behind, _ := ensureTask(&v.tasks, verifying, key, func(ctx context.Context) (*[]bool, error) {
		var behind []bool
		for _, s := range all {
			standby, err := v.getDisk(ctx, s.Copy)
			if err != nil {
				return nil, err
			}
			behind = append(behind, isBehind(standby, s))
		}
		return &behind, nil
	})
	if behind != nil && (*behind)[0] { // index 0 is this volume
		return v.forgetCopyTime()
	}
	v.standbyVerified = behind != nil && !slices.Contains(*behind, true)
	return nil
}

func (v *volume) forgetCopyTime() []command.Change {
	v.status.Copied = unknownTime
	return v.saveStatus(v.event(corev1.EventTypeWarning, "StandbyRolledBack", "On node %s, %v", v.status.Copy.Node, errStandbyRolledBack))
}
