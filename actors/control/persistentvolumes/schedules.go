package persistentvolumes

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// usable tells whether there is a disk, on a machine that answers.
func (v *volume) usable() bool { return v.status.Disk != "" && v.away(v.status.Node) == nil }

// The times of copies and backups are when they began, by the leader's clock: the data
// is no older, whatever the machine's own says. Schedules go by UTC unless they say otherwise.
func (v *volume) backUpOnTime() []command.Change {
	s, o := &v.status, v.options
	if o.BackupSchedule == nil || !v.usable() || !v.reached(o.BackupSchedule.Next(cmp.Or(s.Scheduled, v.object.CreationTimestamp.Time).UTC())) {
		return nil
	}
	done, e := want(&v.errands, backingUp, fmt.Sprint(s.Scheduled, o.BackupTo, o.LongestPause), v.backUp(o.BackupTo, &messages.BackUpDisk{Scheduled: true, Keep: o.BackupKeep}))
	if done == nil {
		return nil
	}
	s.Scheduled = v.now
	warnings := v.recordBackup(o.BackupTo, e.began)
	return v.save(append(warnings, v.event(corev1.EventTypeNormal, "BackedUp", "A backup was written to repository %s and verified", o.BackupTo))...)
}

func (v *volume) keepWarm() []command.Change {
	s, o := &v.status, v.options
	switch {
	case !v.usable(): // the copy may be all that there is
		return nil
	case o.CopySchedule == nil:
		return v.dropCopy()
	case s.Copy.Disk == "":
		return v.placeCopy()
	case presenceOf(v.node(s.Copy.Node)) >= off, o.CopyTo != "" && o.CopyTo != s.Copy.Node && o.CopyTo != s.Node && v.away(o.CopyTo) == nil:
		return v.dropCopy()
	case v.away(s.Copy.Node) != nil:
		return nil
	case s.Copy.Path == "":
		return v.makeCopy()
	case !s.Copied.IsZero() && !v.reached(o.CopySchedule.Next(s.Copied.UTC())):
		return nil
	}
	done, e := want(&v.errands, copying, fmt.Sprint(s.Copy.Disk, s.Copied, o.LongestPause), v.copyTo(s.Copy, messages.CopyMode_COPY_MODE_PAUSED))
	if errors.Is(e.err, errTargetGone) {
		return v.dropCopy()
	}
	if done == nil {
		return nil
	}
	s.Copied = e.began
	return v.save()
}

// placeCopy chooses the machine that is named, else that of the pod's other copies, else
// the next by name on which the pod could run.
func (v *volume) placeCopy() []command.Change {
	var names []string
	for _, key := range keysOf(v.hub, "nodes") {
		names = append(names, key.Name)
	}
	own, _ := slices.BinarySearch(names, v.status.Node)
	names = slices.Concat(names[own:], names[:own])
	for _, other := range v.siblings() {
		names = slices.Insert(names, 0, other.Copy.Node)
	}
	if to := v.options.CopyTo; to != "" && to != v.status.Node {
		names = []string{to}
	}
	for _, name := range names {
		n := v.node(name)
		if name != v.status.Node && presenceOf(n) == heard && v.reached(v.full[name].Add(forgive)) &&
			!slices.ContainsFunc(v.pods, func(p *corev1.Pod) bool { return shuns(v.hub, n, p) != "" }) {
			v.status.Copy = v.newPlace(name)
			return v.save()
		}
	}
	v.reached(v.now.Add(forgive / 4)) // taints and labels wake nobody
	return nil
}

func (v *volume) makeCopy() []command.Change {
	to := &v.status.Copy
	made, e := want(&v.errands, copying, to.Disk, v.makeDisk(*to))
	if e.hopeless() {
		v.full[to.Node] = v.now
		return append(v.dropCopy(), v.failed(copying, e.err))
	}
	if made == nil {
		return nil
	}
	to.Path = made.Path
	return v.save()
}

// failOver asks what an operator would, where the class says so.
func (v *volume) failOver() []command.Change {
	s := v.status
	if v.away(s.Node) == nil {
		v.lost = time.Time{}
		return nil
	}
	v.lost = cmp.Or(v.lost, v.now)
	// For a pod that waits, and no sooner: one that is still placed tolerates the silence,
	// or its lease is waited for.
	if !v.options.FailOver || !v.reached(v.lost.Add(v.options.FailOverAfter)) || s.Copied.IsZero() || v.away(s.Copy.Node) != nil ||
		!v.fenced() || len(v.placed()) > 0 || len(v.pods) == 0 {
		return nil
	}
	if v.split() || !v.reached(v.asked.Add(forgive/4)) {
		return nil
	}
	if v.asked = v.now; v.stranded() != nil {
		v.reached(v.now.Add(forgive / 4)) // taints and labels wake nobody
		return nil
	}
	is := v.object.DeepCopy()
	persistent.Ask(is, persistent.Request{ID: string(v.newID()), Verb: persistent.FailOver})
	return []command.Change{command.Replace(v.object, is)}
}

// split tells whether a failover would part the volume from another of its pod, which
// could then run nowhere.
func (v *volume) split() bool {
	return slices.ContainsFunc(v.siblings(), func(other persistent.Status) bool {
		o, _ := persistent.OptionsOf(other.Parameters, nil)
		return other.Node != v.status.Copy.Node && (!o.FailOver || other.Copied.IsZero() || other.Copy.Node != v.status.Copy.Node)
	})
}

// late is how long a copy may be overdue before that is trouble.
const late = 10 * time.Minute

// cold tells a volume that is to have a warm copy, and gets none.
func (v *volume) cold() bool {
	s, schedule := v.status, v.options.CopySchedule
	return v.claim != nil && schedule != nil && s.Job == nil && (v.away(s.Copy.Node) != nil || !s.Copied.IsZero() && v.reached(schedule.Next(s.Copied.UTC()).Add(late)))
}
