package volumepolicy_test

import (
	"testing"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/messages"
)

func TestIsLost(t *testing.T) {
	type disks = map[string]*messages.DiskList
	having := func(id string) *messages.DiskList { return &messages.DiskList{Disks: []*messages.Disk{{Id: id}}} }
	s := persistent.Status{Place: persistent.Place{Node: "a", Disk: "data"}, Copy: persistent.Place{Node: "b", Disk: "copy"}}
	for name, c := range map[string]struct {
		disks disks
		want  bool
	}{
		"on its node":            {disks{"a": having("data")}, false},
		"on an unreachable node": {disks{"a": nil}, false},
		"with a standby copy":    {disks{"b": having("copy")}, false},
		"on a deleted node":      {disks{"c": nil}, true},
		"on a replaced node":     {disks{"a": having("other")}, true},
	} {
		if got := volumepolicy.IsLost(s, c.disks); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
