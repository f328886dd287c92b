//go:build linux

package node

import (
	"errors"
	"os"
	"path/filepath"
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
