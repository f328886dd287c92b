//go:build linux

package node

import (
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/agent/doctor"
)

func TestFindingsAreALineEach(t *testing.T) {
	var out bytes.Buffer
	err := printFindings(&out, "", []doctor.Finding{
		{Check: "kernel", Status: doctor.OK, Found: "Linux 6.1"},
		{Check: "clock", Status: doctor.Warn, Found: "nobody keeps it", Remedy: "install chrony"},
		{Check: "runc", Status: doctor.Fail, Found: "runc: not there", Remedy: "install it"},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := `OK     kernel   Linux 6.1
WARN   clock    nobody keeps it => install chrony
FAIL   runc     runc: not there => install it
`
	if d := cmp.Diff(want, out.String()); d != "" {
		t.Error(d)
	}
}
