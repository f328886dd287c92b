package sandbox

import (
	"strings"
	"testing"

	"github.com/moby/sys/user"
)

func TestPingGroupRangeIsMapped(t *testing.T) {
	for gidMap, want := range map[string]string{
		"":                                      "0 2147483647",
		"0 0 4294967295":                        "0 2147483647",
		"0 100000 65536":                        "0 65535",
		"0 100000 44\n44 44 1\n45 100045 65491": "0 65535",
		"0 100000 65536\n65536 1000 1":          "0 65535",
	} {
		groups, err := user.ParseIDMap(strings.NewReader(gidMap))
		if got := pingGroupRange(groups); got != want || err != nil {
			t.Errorf("map %q: got %q, %v; want %q", gidMap, got, err, want)
		}
	}
}
