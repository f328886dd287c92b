package compose

import (
	"testing"

	"github.com/troupe-sh/troupe/api/persistent"
)

func TestOnlyAMereCopyCountsAsRolledBack(t *testing.T) {
	for _, c := range []struct {
		name        string
		verb        persistent.Verb
		annotations []string
		want        bool
	}{
		{"a copy that has never been replaced", "", []string{originAnnotation, copyRecordAnnotation}, false},
		{"a copy after its import", persistent.Import, []string{originAnnotation, copyRecordAnnotation}, false},
		{"a restored copy", persistent.Restore, []string{originAnnotation, copyRecordAnnotation}, true},
		{"a restored copy that was current", persistent.Restore, []string{originAnnotation, copyRecordAnnotation, comparedAnnotation}, false},
		{"a PVC that a restore has just created", persistent.Restore, nil, true},
		{"such a PVC after the app could write to it", persistent.Restore, []string{originAnnotation}, false},
	} {
		const disk = "disk"
		claim := &object{}
		claim.SetKind(kindPVC)
		claim.SetName("bind-conf")
		for _, name := range c.annotations {
			setAnnotation(claim, name, disk)
		}
		u := &up{
			target:      &target{existing: indexByKey([]*object{claim})},
			dataOrigins: map[string]persistent.Origin{claim.GetName(): {Verb: c.verb, Disk: disk}},
		}
		if got := u.mayBeRolledBack(claim); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}
