package poddir_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/poddir"
)

// Like kubelet, the node links POD_NAMESPACE_CONTAINER-ID.log to each NAMESPACE_POD_UID/CONTAINER/ATTEMPT.log, for log
// shippers. Each file here contains its own path, so expect compares the links' targets.
func TestLinksFollowTheLogFiles(t *testing.T) {
	data := t.TempDir()
	d := poddir.New(data, slog.Default())
	write := func(rel string) string {
		path := filepath.Join(poddir.LogDir(data), rel)
		must.Succeed(t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(rel), 0o640))
		return path
	}
	expect := func(step string, want map[string]string) {
		t.Helper()
		got := map[string]string{}
		links, _ := filepath.Glob(filepath.Join(data, "logs", "containers", "*"))
		for _, link := range links {
			text, _ := os.ReadFile(link) // a dangling link shows as empty
			got[filepath.Base(link)] = string(text)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("%s: %s", step, diff)
		}
	}
	// id is UID.CONTAINER.ATTEMPT, and HexID is the form in which the pod's status shows it.
	name := func(id string) string { return "web_shop_c-" + pod.HexID(id) + ".log" }

	first := write("shop_web_a/c/0.log")
	write("shop_web_a/c/0.log.20260101-000000")
	gone := write("shop_web_b/c/0.log")
	d.LinkLog(gone)
	must.Succeed(t, os.Remove(gone))
	d.RelinkLogs()
	expect("at startup", map[string]string{name("a.c.0"): "shop_web_a/c/0.log"})

	d.LinkLog(write("shop_web_a/c/1.log"))
	must.Succeed(t, d.RemoveLog(t.Context(), first))
	expect("after a restart", map[string]string{name("a.c.1"): "shop_web_a/c/1.log"})

	// Truncation to 255 bytes gives both attempts the same link, which removing the old log must not delete.
	long := strings.Repeat("p", 240)
	old := write("shop_" + long + "_x/container/0.log")
	d.LinkLog(old)
	d.LinkLog(write("shop_" + long + "_x/container/1.log"))
	must.Succeed(t, d.RemoveLog(t.Context(), old), d.Remove(t.Context(), "a"))
	expect("with a name that is cut", map[string]string{long + "_shop_conta.log": "shop_" + long + "_x/container/1.log"})
}
