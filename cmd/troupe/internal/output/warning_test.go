package output

import (
	"strings"
	"testing"
)

func TestServerWarningsAreCounted(t *testing.T) {
	defer serverWarnings.Store(0)
	var log strings.Builder
	ServerWarning(&log, "")
	ServerWarning(&log, "the image is large")
	if log.String() != "Warning: the image is large\n" || ServerWarnings() != 1 {
		t.Errorf("printed %q and counted %d, want one warning", &log, ServerWarnings())
	}
}
