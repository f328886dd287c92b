package ctrd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
)

// The container's own variables override the image's, which override the default HOSTNAME. A name without "=" unsets
// it.
func TestEnvironmentPrecedence(t *testing.T) {
	for name, c := range map[string]struct{ hostname, image, own, want string }{
		"the pod's hostname":     {"web", "", "", "HOSTNAME=web"},
		"hostNetwork":            {"", "", "", "HOSTNAME=node"},
		"the image's":            {"web", "HOSTNAME=0.0.0.0", "", "HOSTNAME=0.0.0.0"},
		"the container's":        {"web", "HOSTNAME=0.0.0.0", "HOSTNAME=own", "HOSTNAME=own"},
		"a name without a value": {"web", "HOSTNAME A B", "B=", "B="},
	} {
		in := specInput{Spec: container.Spec{Node: "node", Env: strings.Fields(c.own)}}
		in.sandboxSpec.Hostname = c.hostname
		in.image.Env = strings.Fields(c.image)
		if got, want := in.env(), []string{defaultPath, c.want}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestAnEmptyEntrypointIsNone(t *testing.T) {
	var in specInput
	in.image.Entrypoint, in.image.Cmd = []string{""}, []string{"sh"}
	if got := in.args(); !slices.Equal(got, in.image.Cmd) {
		t.Errorf("got %q, want only the image's command", got)
	}
}

// user is the image's USER, and want is "UID GID [GROUPS]". As in Docker, the group in USER becomes the GID if it
// exists. The account's own group, which kubelet would use, stays a supplementary one. runAsGroup replaces both.
func TestGroupsOfTheImagesUser(t *testing.T) {
	passwd, group := []byte("app:x:1000:1001::/:\n"), []byte("app:x:1001:\nstaff:x:50:\nextra:x:2002:app\n")
	for _, c := range []struct {
		user       string
		runAsGroup *int64
		want       string
	}{
		{"app:app", nil, "1000 1001 [1001 2002]"},
		{"1000:staff", nil, "1000 50 [50 1001 2002]"},
		{"app:missing", nil, "1000 1001 [1001 2002]"},
		{"app:staff", new(int64(9)), "1000 9 [9 2002]"},
		{"7:8", nil, "7 8 [8]"},
		{"7", nil, "7 0 [0]"},
	} {
		u, err := resolveUser(container.Security{RunAsGroup: c.runAsGroup}, c.user, passwd, group)
		if got := fmt.Sprint(u.UID, u.GID, u.AdditionalGids); got != c.want || err != nil {
			t.Errorf("USER %s: got %s, %v; want %s", c.user, got, err, c.want)
		}
	}
}

// These mounts share their superblock with the host's, so other options would change the host.
func TestPrivilegedMountsKeepTheHostsOptions(t *testing.T) {
	if got, want := hierarchyOptions("ro,seclabel,nsdelegate,memory_recursiveprot"), []string{"nsdelegate", "memory_recursiveprot"}; !slices.Equal(got, want) {
		t.Errorf("cgroup options %q, want %q", got, want)
	}
	var in specInput
	in.Security.Privileged = true
	in.sandboxSpec.HostNetwork = true
	if mounts, err := in.sysMounts(); err != nil || strings.Contains(fmt.Sprint(mounts), "remount") {
		t.Errorf("got %v, %v; want no remount of the host's sysfs", mounts, err)
	}
}
