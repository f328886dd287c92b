//go:build linux

package node

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/must"
)

var (
	standardDirs = agentdirs.Dirs{Data: agentdirs.DataDir, Run: agentdirs.RunDir}
	movedDirs    = agentdirs.Dirs{Data: "/mnt/disk/troupe", Run: agentdirs.RunDir}
)

// Without flags, "troupe down" and "troupe doctor" mean the service's agent, unless an agent with the default
// directories has run outside systemd.
func TestImplicitAgent(t *testing.T) {
	standard, moved := service{installed: true, dirs: standardDirs}, service{installed: true, dirs: movedDirs}
	invalid := service{installed: true, configErr: errors.New("unknown key")}
	other := agentdirs.Dirs{Data: "/srv/other", Run: agentdirs.RunDir}
	for name, c := range map[string]struct {
		service       service
		last          lastAgent
		dataDir, file string
	}{
		"no service":            {service{}, lastAgent{}, "", ""},
		"after a boot":          {moved, lastAgent{}, movedDirs.Data, serviceConfig},
		"stopped":               {standard, lastAgent{dirs: standardDirs, hasCluster: true}, standardDirs.Data, serviceConfig},
		"after a move":          {moved, lastAgent{dirs: standardDirs}, movedDirs.Data, serviceConfig},
		"edited while running":  {standard, lastAgent{dirs: movedDirs, hasCluster: true, running: true, isService: true}, movedDirs.Data, serviceConfig},
		"invalid while running": {invalid, lastAgent{dirs: movedDirs, hasCluster: true, running: true, isService: true}, movedDirs.Data, ""},
		"invalid and stopped":   {invalid, lastAgent{}, "", ""},
		"running outside":       {standard, lastAgent{dirs: standardDirs, hasCluster: true, running: true}, "", ""},
		"stopped outside":       {moved, lastAgent{dirs: standardDirs, hasCluster: true}, "", ""},
		"another directory":     {moved, lastAgent{dirs: other, hasCluster: true, running: true}, movedDirs.Data, serviceConfig},
	} {
		if dataDir, file := c.service.implicitAgent(c.last, standardDirs); dataDir != c.dataDir || file != c.file {
			t.Errorf("%s: got %q and %q, want %q and %q", name, dataDir, file, c.dataDir, c.file)
		}
	}
}

func TestServiceDirsAreRelativeToTheRoot(t *testing.T) {
	dir := must.Get(filepath.EvalSymlinks(t.TempDir()))(t)
	file := filepath.Join(dir, "agent.yaml")
	must.Succeed(t, os.WriteFile(file, []byte("dataDir: "+dir[1:]+"/data\nrunDir: "+dir+"/run\n"), 0o600))
	if got, err := serviceDirs(file); err != nil || got != (agentdirs.Dirs{Data: dir + "/data", Run: dir + "/run"}) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestServiceDirsIgnoreOtherKeys(t *testing.T) {
	dir := must.Get(filepath.EvalSymlinks(t.TempDir()))(t)
	file, moved := filepath.Join(dir, "agent.yaml"), defaultDirs()
	moved.Data = dir
	for text, want := range map[string]agentdirs.Dirs{"# no keys\n": defaultDirs(), "maxPod: 5\ndataDir: " + dir + "\n": moved} {
		must.Succeed(t, os.WriteFile(file, []byte(text), 0o600))
		if got, err := serviceDirs(file); err != nil || got != want {
			t.Errorf("%q: got %+v, %v; want %+v", text, got, err, want)
		}
	}
}

// movedAgent returns the flags of an agent whose data directory had the default path when it last ran.
func movedAgent(t *testing.T, file string, args ...string) *AgentFlags {
	t.Helper()
	d := must.Get(agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}.Resolve())(t)
	f, _, err := parseAgentArgs(append(args, "--data-dir", d.Data, "--run-dir", d.Run))
	f.file = filepath.Join(d.Data, "agent.yaml")
	saved := agentdirs.Settings{RunDir: d.Run, ContainerdNamespace: "troupe", CgroupParent: "troupe", ClusterDomain: "a.test"}
	must.Succeed(t, err, d.Write(saved), os.Mkdir(filepath.Join(d.Data, "journal"), 0o700), os.WriteFile(f.file, []byte(file), 0o600))
	must.Succeed(t, f.complete("/s")) // the default socket's path would be too long
	return f
}

func TestARepeatedPurgeSparesTheServicesCluster(t *testing.T) {
	f := movedAgent(t, "")
	dirs := f.config.Dirs()
	f.config.Socket = dirs.Socket()
	expect := func(state string, refused bool) {
		t.Helper()
		if err := f.checkPurgeTarget(); (err != nil) != refused {
			t.Errorf("%s: got %v, want refused=%t", state, err, refused)
		}
	}
	expect("selected by a flag", false)
	f.fromService = true
	expect("after another agent's purge", true)
	must.Succeed(t, agentdirs.Dirs{Data: t.TempDir(), Run: dirs.Run}.Tell(dirs.Socket()))
	expect("after another agent has run", true)
	must.Succeed(t, dirs.Tell(dirs.Socket()))
	expect("after the service has run", false)
	must.Succeed(t, dirs.Forget(dirs.Socket()), os.RemoveAll(dirs.Data))
	expect("after its own purge", false)
}

func TestDoctorUsesTheClustersDomainUnlessTheServiceSetsOne(t *testing.T) {
	for file, want := range map[string]string{"maxPods: 5": "a.test", "clusterDomain: b.test": "b.test"} {
		f := movedAgent(t, file)
		f.fromService = true
		if got := f.doctorSubject().Domain; got != want {
			t.Errorf("with %q: got %q, want %q", file, got, want)
		}
	}
}

func TestUpPinsTheNamesOfAMovedDirectory(t *testing.T) {
	both, cgroupOnly := flagValues{"containerd-namespace": "troupe", "cgroup-parent": "troupe"}, flagValues{"cgroup-parent": "troupe"}
	for name, c := range map[string]struct {
		flags     *AgentFlags
		staleFile bool
		want      flagValues
	}{
		"no names":            {movedAgent(t, ""), false, both},
		"a name in the file":  {movedAgent(t, "containerdNamespace: z"), false, cgroupOnly},
		"another node's name": {movedAgent(t, "containerdNamespace: z"), true, both},
		"a flag":              {movedAgent(t, "", "--containerd-namespace=z"), true, cgroupOnly},
	} {
		given := flagValues{}
		if err := c.flags.pinNames(given, c.staleFile); err != nil || !maps.Equal(given, c.want) || !slices.Contains(c.flags.args(), "--cgroup-parent=troupe") {
			t.Errorf("%s: got %v, %v and %q; want %v", name, given, err, c.flags.args(), c.want)
		}
	}
	f, given := movedAgent(t, ""), flagValues{}
	must.Succeed(t, os.RemoveAll(f.config.DataDir), f.pinNames(given, true))
	if len(given) > 0 {
		t.Errorf("a new node: got %v", given)
	}
}

func TestHoldsCluster(t *testing.T) {
	for file, want := range map[string]bool{"journal/log": true, "pki/machine.crt": true, "pki/machine.key": false, "volumes/pvc-1": false} {
		d := agentdirs.Dirs{Data: t.TempDir()}
		path := filepath.Join(d.Data, file)
		must.Succeed(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
		if got := holdsCluster(d); got != want {
			t.Errorf("with %s: got %t, want %t", file, got, want)
		}
	}
}
