package main

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
)

// The settings of the last start, in agent.json, replace the defaults. A flag overrides them, and a node that joins a
// cluster drops its old name.
func TestANodeKeepsItsNameAndRanges(t *testing.T) {
	data := t.TempDir()
	// Earlier releases wrote this file without a checksum.
	earlier := `{"node": "not-the-host", "podCIDR": "10.1.0.0/16", "serviceCIDR": "10.2.0.0/16"}`
	if err := os.WriteFile(filepath.Join(data, "agent.json"), []byte(earlier), 0o644); err != nil {
		t.Fatal(err)
	}
	args := []string{"--data-dir", data, "--run-dir", t.TempDir()}
	o, err := parse(args)
	if err != nil || o.Name != "not-the-host" || o.Pods.String() != "10.1.0.0/16" || o.Services.String() != "10.2.0.0/16" {
		t.Fatalf("settings = %+v, %v; want the recorded name and ranges", o, err)
	}
	if again, err := o.Again(); err != nil || again.Config != o.Config {
		t.Errorf("after a reload: %+v, %v", again, err)
	}
	if o, err = parse(append(args, "--name=other")); err != nil || o.Name != "other" {
		t.Errorf("with --name: %+v, %v", o, err)
	}
	t.Setenv(agentdirs.JoinToken, "token")
	if o, _ = parse(args); o == nil || o.Name == "not-the-host" {
		t.Errorf("a single node that joins a cluster: %+v", o)
	}
}

// The images are in containerd's namespace, so a data directory keeps that when it is moved. A copy with another run
// directory is a second agent, which would delete the first one's containers there.
func TestAMovedDataDirectoryKeepsItsNamespace(t *testing.T) {
	moved := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	must.Succeed(t, moved.Write(agentdirs.Settings{Node: "n1", RunDir: moved.Run, ContainerdNamespace: "troupe", CgroupParent: "troupe"}))
	args := []string{"--data-dir", moved.Data, "--run-dir", moved.Run}
	o := must.Get(parse(args))(t)
	if o.ContainerdNamespace != "troupe" || o.CgroupParent != "troupe" {
		t.Errorf("after a move: namespace %q, cgroup %q", o.ContainerdNamespace, o.CgroupParent)
	}
	if again := must.Get(o.Again())(t); again.Config != o.Config || !maps.Equal(again.Given, o.Given) {
		t.Errorf("after a reload: %+v", again)
	}
	if o = must.Get(parse(append(args, "--containerd-namespace=z")))(t); o.ContainerdNamespace != "z" {
		t.Errorf("with a flag: namespace %q", o.ContainerdNamespace)
	}
	o = must.Get(parse(append(args, "--run-dir", t.TempDir())))(t)
	if own := o.Dirs().Name(); o.ContainerdNamespace != own || o.CgroupParent != own {
		t.Errorf("a second agent: namespace %q, cgroup %q; want %q", o.ContainerdNamespace, o.CgroupParent, own)
	}
}
