package suite

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"testing"

	"github.com/vishvananda/netns"
)

// NewNS creates a network namespace that ends with the test. The test fails if the rules that it
// leaves there cannot be saved and loaded: see [CheckSavedRuleset].
func NewNS(t testing.TB) netns.NsHandle {
	t.Helper()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	old, err := netns.Get()
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	ns, err := netns.New()
	if err != nil {
		t.Fatalf("create a network namespace (requires root): %v", err)
	}
	if err := netns.Set(old); err != nil {
		panic(err) // this thread must not keep running in the wrong namespace
	}
	t.Cleanup(func() {
		defer ns.Close()
		CheckSavedRuleset(t, ns)
	})
	return ns
}

// CheckSavedRuleset loads the output of "nft list ruleset" in ns into an empty namespace, as a host
// does at boot with its saved firewall. One rule that nft rejects would leave that host without any.
func CheckSavedRuleset(t testing.TB, ns netns.NsHandle) {
	t.Helper()
	const script = `saved=$(nft list ruleset); [ -z "$saved" ] || printf '%s\n' "$saved" | unshare --net nft -f -`
	out, err := exec.Command("nsenter", fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), int(ns)), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Errorf("the saved ruleset does not load: %v\n%s", err, out)
	}
}
