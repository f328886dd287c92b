package volume

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// undeleteQuery is what the user has asked "troupe volume undelete" to recover.
type undeleteQuery struct {
	claims     []string
	all        bool
	project    string
	earlier    bool
	as, volume string
}

// check rejects flags that contradict each other or the arguments.
func (q undeleteQuery) check(args []string) error {
	selectsMany := q.all || q.project != ""
	switch {
	case selectsMany == (len(args) > 0), q.all && q.project != "", slices.Contains(args, ""):
		return errors.New(`specify either PVCs, --project or --all: "troupe volume ls" lists the kept data`)
	case len(args) != 1 && q.as+q.volume != "":
		return errors.New("--as and --volume need exactly one PVC")
	}
	return nil
}

// deletions is the state of a namespace before an undelete.
type deletions struct {
	namespace       string
	namespaceExists bool
	claims          []*corev1.PersistentVolumeClaim
	kept            []*volumedata.KeptData // newest first
}

// undeleteStep recovers one PVC.
type undeleteStep struct {
	claim  string
	exists bool
	data   *volumedata.KeptData // nil: only the pending deletion is called off
}

func (d deletions) claim(name string) *corev1.PersistentVolumeClaim {
	if i := slices.IndexFunc(d.claims, func(c *corev1.PersistentVolumeClaim) bool { return c.Name == name }); i >= 0 {
		return d.claims[i]
	}
	return nil
}

func (d deletions) keptFor(claim string) []*volumedata.KeptData {
	return slices.DeleteFunc(slices.Clone(d.kept), func(k *volumedata.KeptData) bool { return k.Claim.GetName() != claim })
}

// plan returns a step for each PVC that q selects, sorted by name.
func (d deletions) plan(q undeleteQuery) (steps []undeleteStep, err error) {
	if len(q.claims) == 0 {
		return d.planAll(q)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(q.claims))) {
		step, stepErr := d.planClaim(name, q)
		// A command that was interrupted must be able to finish, so one of several PVCs can be done already.
		if len(q.claims) > 1 && errors.Is(stepErr, errNothingToUndo) {
			err = errors.Join(err, stepErr)
			continue
		} else if stepErr != nil {
			return nil, stepErr
		}
		steps = append(steps, step)
	}
	if len(steps) == 0 {
		return nil, err
	}
	return steps, nil
}

var errNothingToUndo = errors.New("has no deletion to undo")

func (d deletions) planClaim(name string, q undeleteQuery) (undeleteStep, error) {
	live, kept := d.claim(name), d.keptFor(name)
	step := undeleteStep{claim: name, exists: live != nil}
	if q.as != "" {
		step = undeleteStep{claim: claimName(q.as)}
		if d.claim(step.claim) != nil {
			return step, fmt.Errorf("PVC %s already exists: choose another name with --as", step.claim)
		}
	}
	if q.volume != "" {
		kept = slices.DeleteFunc(kept, func(k *volumedata.KeptData) bool { return k.Volume != q.volume })
	}
	if q.earlier {
		kept = slices.DeleteFunc(kept, func(k *volumedata.KeptData) bool { return !k.EarlierNamespace })
	}
	last := slices.IndexFunc(kept, (*volumedata.KeptData).GetLastDeletion)
	list := fmt.Sprintf("troupe volume ls -n %s -o wide", d.namespace)
	switch byDefault := step.exists && q.volume == ""; {
	case byDefault && live.DeletionTimestamp != nil && !q.earlier:
	case last >= 0:
		step.data = kept[last]
	case byDefault && len(kept) == 0:
		return step, fmt.Errorf("PVC %s %w", name, errNothingToUndo)
	case byDefault:
		return step, fmt.Errorf("PVC %s %w: switch it to its other kept data with --volume, or recover that as a second PVC with --as; %q lists it", name, errNothingToUndo, list)
	case len(kept) == 0:
		return step, fmt.Errorf("no matching data is retained for PVC %s/%s: %q lists the retained data", d.namespace, name, list)
	case len(kept) > 1:
		return step, fmt.Errorf("%d volumes are retained for PVC %s: choose one with --volume; %q lists them", len(kept), name, list)
	default:
		step.data = kept[0]
	}
	if step.data.GetEarlierNamespace() && d.namespaceExists && !q.earlier {
		return step, fmt.Errorf("the data of PVC %s is from an earlier namespace named %s: if the present one is the same team's, add --earlier-namespace", name, d.namespace)
	}
	return step, nil
}

// planAll plans --all or --project. The present namespace may be another team's than the earlier one, so the data of
// only one of them is recovered.
func (d deletions) planAll(q undeleteQuery) (steps []undeleteStep, _ error) {
	earlier := q.earlier || !d.namespaceExists
	for _, c := range d.claims {
		inProject := composelabels.IsManaged(c) && c.Labels[composelabels.Project] == q.project
		if c.DeletionTimestamp != nil && !earlier && (q.all || inProject) {
			steps = append(steps, undeleteStep{claim: c.Name, exists: true})
		}
	}
	hasEarlier := false
	for _, k := range d.kept {
		name := k.Claim.GetName()
		selected := k.LastDeletion && (q.all || k.Project == q.project)
		if !selected || slices.ContainsFunc(steps, func(s undeleteStep) bool { return s.claim == name }) {
			continue
		}
		hasEarlier = hasEarlier || k.EarlierNamespace
		if k.EarlierNamespace == earlier {
			steps = append(steps, undeleteStep{claim: name, exists: d.claim(name) != nil, data: k})
		}
	}
	slices.SortFunc(steps, func(a, b undeleteStep) int { return strings.Compare(a.claim, b.claim) })
	switch {
	case len(steps) > 0:
		return steps, nil
	case hasEarlier:
		return nil, fmt.Errorf("the deleted PVCs are from an earlier namespace named %s: if the present one is the same team's, add --earlier-namespace", d.namespace)
	}
	return nil, fmt.Errorf(`namespace %s has no matching deletion to undo: "troupe volume ls -n %[1]s -o wide" lists its kept data`, d.namespace)
}
