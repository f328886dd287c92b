package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// An agent removes what it finds in its cgroup and containerd namespace. One with its own directories therefore gets
// its own names, and those of other programs are rejected, as are system directories and overlapping ranges.
func TestAnAgentRefusesForeignResources(t *testing.T) {
	dir := t.TempDir()
	dirs := []string{"--data-dir", filepath.Join(dir, "data"), "--run-dir", filepath.Join(dir, "run")}
	o, err := parse(dirs)
	if err != nil {
		t.Fatal(err)
	}
	if o.CgroupParent == "" || o.CgroupParent == "troupe" || o.CgroupParent != o.ContainerdNamespace {
		t.Errorf("cgroup %q, containerd namespace %q; want one name that is not the default", o.CgroupParent, o.ContainerdNamespace)
	}
	if o, err = parse(append(dirs, "--cgroup-parent", "/x/y", "--containerd-namespace", "z")); err != nil || o.CgroupParent != "/x/y" || o.ContainerdNamespace != "z" {
		t.Errorf("explicit names were not used: %+v, %v", o, err)
	}
	if o, err = parse(nil); err != nil || o.CgroupParent != "troupe" || o.ContainerdNamespace != "troupe" {
		t.Errorf("without flags: %+v, %v", o, err)
	}
	// The last two flags overlap the default ranges: 10.244.0.0/16 for pods, and 10.96.0.0/16 for Services.
	for _, flag := range []string{
		"--containerd-namespace=k8s.io", "--containerd-namespace=moby", "--cgroup-parent=/", "--cgroup-parent=..", "--cgroup-parent=system.slice",
		"--cgroup-parent=kubepods/x", "--data-dir=", "--run-dir=/run", "--service-cidr=10.244.16.0/20", "--pod-cidr=10.0.0.0/8",
	} {
		if _, err := parse(append(dirs, flag)); err == nil {
			t.Errorf("%s: no error", flag)
		}
	}
}

// Neither sets the read limit or the pod range, so 400 and 10.244.0.0/16 are the defaults.
func TestFlagsOverrideTheFile(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "c.yaml")
	text := "name: n1\nrunDir: " + dir + "/run\nlogLevel: debug\nrestartBackoff: 3s\nlimits: {writes: 7}\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := parse([]string{"--config", file, "--name", "n2", "--data-dir", dir + "/data"})
	if err != nil {
		t.Fatal(err)
	}
	if o.Name != "n2" || o.LogLevel != "debug" || o.Level != slog.LevelDebug || o.RestartBackoff.Duration != 3*time.Second ||
		o.Limits.Reads != 400 || o.Limits.Writes != 7 || o.Socket != dir+"/run/troupe.sock" || o.Pods.String() != "10.244.0.0/16" {
		t.Errorf("wrong merge of flags, file and defaults: %+v", o)
	}
	if err := os.WriteFile(file, []byte("nam: n1\npodCIDR: x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = parse([]string{"--config=" + file})
	if err == nil || strings.Count(err.Error(), "\n") != 1 || !strings.Contains(err.Error(), file+":1: ") || !strings.Contains(err.Error(), file+":2: podCIDR") {
		t.Errorf("got %v, want errors for the lines 1 and 2", err)
	}
	// A node name must be in lower case, and a socket's path can have at most 107 bytes.
	for _, args := range [][]string{{"--config", file + ".none"}, {"--name=N"}, {"what"}, {"--socket", "/" + strings.Repeat("x", 107)}, {"--log-level=loud"}} {
		if _, err := parse(args); err == nil {
			t.Errorf("%v: no error", args)
		}
	}
}

func TestTheServiceRangeCannotChange(t *testing.T) {
	dir := t.TempDir()
	args := []string{"--name=n1", "--data-dir", dir + "/data", "--run-dir", dir + "/run"}
	// start checks the flags against the saved settings and then saves them, as a starting agent does.
	start := func(more ...string) error {
		o, err := parse(append(args, more...))
		if err != nil {
			t.Fatal(err)
		}
		if err := o.Unchanged(); err != nil {
			return err
		}
		if err := os.MkdirAll(o.DataDir, 0o755); err != nil {
			t.Fatal(err)
		}
		return o.Dirs().Write(agentdirs.Settings{Node: o.Name, ServiceCIDR: o.Services.String()})
	}
	for _, more := range []string{"--service-cidr=10.97.0.0/20", "--service-cidr=10.97.0.1/20"} { // the same
		if err := start(more); err != nil {
			t.Errorf("%s: %v", more, err)
		}
	}
	if err := start(); err != nil {
		t.Errorf("without the flag: %v", err)
	}
	want := "--service-cidr 10.96.0.0/16: the services of " + dir + "/data have addresses of 10.97.0.0/20; start with --service-cidr 10.97.0.0/20, or with another --data-dir"
	if err := start("--service-cidr=10.96.0.0/16"); err == nil || err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}
