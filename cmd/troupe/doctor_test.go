package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// "troupe doctor" checks whether the host is fit to run a node, and exits with 1 if any check fails. That no agent runs
// is only a warning. The helper troupe (troupe_test.go) takes the agent's socket, standard input and the arguments.
func TestDoctor(t *testing.T) {
	dir := t.TempDir()
	args := []string{"doctor", "--data-dir", filepath.Join(dir, "data"), "--run-dir", filepath.Join(dir, "run")}
	// No other program is installed beside the test binary, so at least that check fails.
	r := troupe(t, filepath.Join(dir, "s"), "", args...)
	r.failed(t, 1)
	if r.err != "" {
		t.Errorf("unexpected standard error: %s", r.err)
	}
	r = troupe(t, filepath.Join(dir, "s"), "", append(args, "-o", "json")...)
	var out struct {
		Fit    bool
		Checks []doctor.Finding
	}
	if err := json.Unmarshal([]byte(r.out), &out); err != nil || r.code != 1 {
		t.Fatalf("exit code %d, %v: %s", r.code, err, r.out)
	}
	status := map[string]doctor.Status{}
	for _, f := range out.Checks {
		status[f.Check] = f.Status
	}
	if out.Fit || status["programs"] != doctor.Fail || status["agent"] != doctor.Warn || status["socket"] != doctor.OK {
		t.Errorf("fit %v: %v; want unfit, with programs failed, a warning for agent and socket OK", out.Fit, status)
	}
	file := filepath.Join(dir, "agent.yaml")
	if err := os.WriteFile(file, []byte("dataDir: "+dir+"/data\nrunDir: "+dir+"/other\ncontainerd: "+dir+"/none.sock\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r = troupe(t, "", "", "doctor", "--config", file)
	if !strings.Contains(r.out, dir+"/none.sock") || !strings.Contains(r.out, dir+"/other/troupe.sock") {
		t.Errorf("the sockets of the configuration file are not checked:\n%s", r.out)
	}
	troupe(t, filepath.Join(dir, "s"), "", append(args, "-o", "xml")...).failed(t, 1, "use json or yaml")
	troupe(t, filepath.Join(dir, "s"), "", append(args, "--pod-cidr", "x")...).failed(t, 1, "--pod-cidr")
}

// Doctor uses the recorded settings of a stopped agent. A private containerd is one that the agent starts itself, so
// its missing socket is no problem here.
func TestDoctorKnowsWhatTheAgentWasStartedWith(t *testing.T) {
	d := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	own := filepath.Join(d.Run, "containerd", "containerd.sock")
	if err := d.Write(agentdirs.Settings{Node: "not-the-host", RunDir: d.Run, Socket: d.Socket(), Containerd: own, PrivateContainerd: true}); err != nil {
		t.Fatal(err)
	}
	r := troupe(t, d.Socket(), "", "doctor")
	if !strings.Contains(r.out, "not-the-host") || strings.Contains(r.out, own) {
		t.Errorf("want the recorded node name, and no mention of the stopped private containerd:\n%s", r.out)
	}
}
