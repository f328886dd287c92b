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
	disk, pod string // what it was for
	time      time.Time
	missing   bool
	orphans   []persistent.Place // disks of the PVC that no volume refers to
}

// findDisk notices a disk that is not on its node, as after the restore of a state snapshot that
// is older than a move. It asks once for each pod that stays unready, so healthy volumes cost nothing.
func (v *volume) findDisk() []command.Change {
	placed, at, last := v.scheduledPods(), v.status.Place, v.searched
	i := slices.IndexFunc(placed, func(p *corev1.Pod) bool { return !podutil.IsPodReady(p) })
	if i < 0 || !v.usable() {
		if last.missing {
			v.searched = search{}
		}
		return nil
	}
	pod := string(placed[i].UID)
	if !v.reached(placed[i].CreationTimestamp.Add(searchAfter)) {
		return nil
	}
	alreadySearched := last.disk == at.Disk && last.pod == pod
	if alreadySearched && (!last.missing || !v.reached(last.time.Add(searchAgain))) {
		return nil
	}
	claim := persistent.ClaimOf(v.object)
	found, _ := ensureTask(&v.tasks, searching, fmt.Sprint(at.Disk, pod, last.time), func(ctx context.Context) (*search, error) {
		d, err := v.lookUp(ctx, at)
		if err != nil || d != nil {
			return &search{}, err
		}
		return &search{missing: true, orphans: v.orphans(ctx, claim)}, nil
	})
	if found == nil {
		return nil
	}
	found.disk, found.pod, found.time = at.Disk, pod, v.now
	if v.searched = *found; !found.missing {
		return nil
	}
	return []command.Change{v.event(corev1.EventTypeWarning, dataMissing, "The volume %s", v.missingAdvice())}
}

// missing reports whether the last search did not find the volume's disk.
func (v *volume) missing() bool { return v.searched.missing && v.searched.disk == v.status.Disk }

func (v *volume) missingAdvice() phrase.Text {
	s, named := v.status, "-n "+v.claim.Namespace+" "+v.claim.Name
	text := "has no data on node " + s.Node
	switch orphans := v.searched.orphans; {
	case len(orphans) > 0:
		return phrase.Format("%s, but node %s has orphaned data of this PVC: %s uses it", text, orphans[0].Node, phrase.AdminCommand("troupe volume adopt "+named))
	case !s.Copied.IsZero():
		return phrase.Format("%s: mount the node's volumes directory if it is a separate disk, or use the copy on node %s with %s", text, s.Copy.Node, phrase.AdminCommand("troupe volume failover --force "+named))
	}
	return phrase.Format("%s: mount the node's volumes directory if it is a separate disk, or restore a backup with %s", text, phrase.AdminCommand("troupe volume restore "+named))
}

// lookUp returns nil if the node does not have the disk.
func (s *state) lookUp(ctx context.Context, at persistent.Place) (*messages.Disk, error) {
	list, err := call(ctx, s.disks, at.Node, messages.DisksClient.ListDisks, &emptypb.Empty{})
	if i := slices.IndexFunc(list.GetDisks(), func(d *messages.Disk) bool { return d.Id == at.Disk }); i >= 0 {
		return list.Disks[i], nil
	}
	return nil, err
}

// orphans returns the disks of a PVC on reachable nodes that no volume refers to.
func (s *state) orphans(ctx context.Context, claim string) (all []persistent.Place) {
	for _, node := range keysOf(s.hub, "nodes") {
		if unreachable(s.hub, node.Name) != nil {
			continue
		}
		list, _ := call(ctx, s.disks, node.Name, messages.DisksClient.ListDisks, &emptypb.Empty{}) // the next search asks again
		for _, d := range list.GetDisks() {
			if at := (persistent.Place{Node: node.Name, Disk: d.Id}); d.Claim == claim && !s.referenced(at) {
				all = append(all, at)
			}
		}
	}
	return all
}

// referenced reports whether any volume refers to a disk.
func (s *state) referenced(at persistent.Place) bool {
	return slices.ContainsFunc(ownStatuses(s.hub), func(status persistent.Status) bool {
		return slices.ContainsFunc(status.Places(), func(p persistent.Place) bool { return p.Node == at.Node && p.Disk == at.Disk })
	})
}

// checkDisk records in j whether the disk that it replaces still exists.
func (v *volume) checkDisk(j *persistent.Job) []command.Change {
	at := v.status.Place
	missing, e := ensureTask(&v.tasks, requesting, j.ID+"check", func(ctx context.Context) (*bool, error) {
		d, err := v.lookUp(ctx, at)
		return new(d == nil), err
	})
	if missing == nil {
		return v.failIfPermanent(e)
	}
	j.Checked, j.Missing = true, *missing
	return v.save()
}

// findOrphan takes the place of makeDisk when a disk is adopted.
func (v *volume) findOrphan(at persistent.Place) func(context.Context) (*messages.Disk, error) {
	wanted := v.disk(at)
	return func(ctx context.Context) (*messages.Disk, error) {
		switch d, err := v.lookUp(ctx, at); {
		case err != nil:
			return nil, err
		case d == nil || d.Claim != wanted.Claim:
			return nil, fmt.Errorf("node %s has no disk %s of PVC %s: \"troupe volume ls -o wide\" lists orphaned data", at.Node, at.Disk, wanted.Claim)
		}
		return call(ctx, v.disks, at.Node, messages.DisksClient.GrowDisk, wanted)
	}
}
