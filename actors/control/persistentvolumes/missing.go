package persistentvolumes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

const (
	// searchAfter is how long a pod may be unready before its node is asked for the disk.
	searchAfter = 10 * time.Second
	// searchAgain is the interval between searches while the disk is missing.
	searchAgain = time.Minute
	dataMissing = "DataMissing"
)

// search is the result of looking for a volume's disk.
type search struct {
	disk, pod string // the disk's ID, and the UID of the unready pod that caused the search
	time      time.Time
	missing   bool
	orphans   []persistent.Place // disks of the PVC that no volume refers to
}

// findDisk notices a disk that is not on its node, as after the restore of a state snapshot that
// is older than a move. It asks once for each pod that stays unready, so healthy volumes cost nothing.
func (v *volume) findDisk() []command.Change {
	placed, place, last := v.scheduledPods(), v.status.Place, v.lastSearch
	i := slices.IndexFunc(placed, func(p *corev1.Pod) bool { return !podutil.IsPodReady(p) })
	if i < 0 || !v.diskReachable() {
		if last.missing {
			v.lastSearch = search{}
		}
		return nil
	}
	pod := string(placed[i].UID)
	if !v.reachedOrRequeue(placed[i].CreationTimestamp.Add(searchAfter)) {
		return nil
	}
	alreadySearched := last.disk == place.Disk && last.pod == pod
	if alreadySearched && (!last.missing || !v.reachedOrRequeue(last.time.Add(searchAgain))) {
		return nil
	}
	claim := persistent.ClaimOf(v.pv)
	found, _ := ensureTask(&v.tasks, searching, fmt.Sprint(place.Disk, pod, last.time), func(ctx context.Context) (*search, error) {
		d, err := v.getDisk(ctx, place)
		if err != nil || d != nil {
			return &search{}, err
		}
		return &search{missing: true, orphans: orphansOf(ctx, v.hub, v.disks, claim)}, nil
	})
	if found == nil {
		return nil
	}
	found.disk, found.pod, found.time = place.Disk, pod, v.now
	if v.lastSearch = *found; !found.missing {
		return nil
	}
	return []command.Change{v.event(corev1.EventTypeWarning, dataMissing, "The volume %s", v.missingAdvice())}
}

// diskMissing reports whether the last search did not find the volume's disk.
func (v *volume) diskMissing() bool {
	return v.lastSearch.missing && v.lastSearch.disk == v.status.Disk
}

func (v *volume) missingAdvice() phrase.Text {
	s, pvcArgs := v.status, "-n "+v.claim.Namespace+" "+v.claim.Name
	text := "has no data on node " + s.Node
	switch orphans := v.lastSearch.orphans; {
	case len(orphans) > 0:
		return phrase.Format("%s, but node %s has orphaned data of this PVC: %s uses it", text, orphans[0].Node, phrase.AdminCommand("troupe volume adopt "+pvcArgs))
	case !s.Copied.IsZero():
		return phrase.Format("%s: mount the node's volumes directory if it is a separate disk, or use the copy on node %s with %s", text, s.Copy.Node, phrase.AdminCommand("troupe volume failover --force "+pvcArgs))
	}
	return phrase.Format("%s: mount the node's volumes directory if it is a separate disk, or restore a backup with %s", text, phrase.AdminCommand("troupe volume restore "+pvcArgs))
}

// getDisk returns nil if the node does not have the disk.
func (s *state) getDisk(ctx context.Context, at persistent.Place) (*messages.Disk, error) {
	list, err := callNode(ctx, s.disks, at.Node, messages.DisksClient.ListDisks, &emptypb.Empty{})
	if i := slices.IndexFunc(list.GetDisks(), func(d *messages.Disk) bool { return d.Id == at.Disk }); i >= 0 {
		return list.Disks[i], nil
	}
	return nil, err
}

// checkDisk records in job whether the disk that it replaces still exists.
func (v *volume) checkDisk(job *persistent.Job) []command.Change {
	at := v.status.Place
	missing, op := ensureTask(&v.tasks, requesting, job.ID+"check", func(ctx context.Context) (*bool, error) {
		d, err := v.getDisk(ctx, at)
		return new(d == nil), err
	})
	if missing == nil {
		return v.failIfPermanent(op)
	}
	job.Checked, job.Missing = true, *missing
	return v.saveStatus()
}

// findOrphan returns the task that prepares an orphaned disk for "troupe volume adopt". The task checks that
// the disk belongs to this PVC, and expands it to the volume's size.
func (v *volume) findOrphan(at persistent.Place) func(context.Context) (*messages.Disk, error) {
	wanted := v.diskSpec(at)
	return func(ctx context.Context) (*messages.Disk, error) {
		switch d, err := v.getDisk(ctx, at); {
		case err != nil:
			return nil, err
		case d == nil || d.Claim != wanted.Claim:
			return nil, fmt.Errorf("node %s has no disk %s of PVC %s: \"troupe volume ls -o wide\" lists orphaned data", at.Node, at.Disk, wanted.Claim)
		}
		return callNode(ctx, v.disks, at.Node, messages.DisksClient.GrowDisk, wanted)
	}
}
