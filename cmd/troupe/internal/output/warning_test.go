package output

import (
	"strings"
	"testing"
)

func TestServerWarningsAreRecorded(t *testing.T) {
	defer serverWarned.Store(false)
	var log strings.Builder
	ServerWarning(&log, "")
	ServerWarning(&log, "the image is large")
	if log.String() != "Warning: the image is large\n" || !HasServerWarnings() {
		t.Errorf("printed %q and recorded %t, want one warning", &log, HasServerWarnings())
	}
}
