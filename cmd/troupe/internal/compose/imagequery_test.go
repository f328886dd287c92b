package compose

import (
	"strings"
	"testing"
)

func TestTheAdviceFitsAPullError(t *testing.T) {
	for message, want := range map[string]string{
		"write /data/ingest: no space left on device": fullDiskAdvice,
		"401 Unauthorized": loginAdvice,
	} {
		if got := explainPullError(message).Error(); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want the advice %q", got, want)
		}
	}
}
