//go:build linux

package node

import (
	"cmp"
	"context"
	"os"
	"path/filepath"

	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// service describes the agent that the systemd service starts.
type service struct {
	installed  bool
	enabled    bool // it starts at boot
	fromScript bool // install.sh has installed it, not a deb or rpm package

	dirs       agentdirs.Dirs // zero if they are unknown
	hasCluster bool           // dirs.Data holds a cluster
	configErr  error          // serviceConfig is missing or invalid
}

// findService returns the zero value if the service is not installed.
func findService(ctx context.Context) service {
	if !serviceInstalled(ctx) {
		return service{}
	}
	state, _, _ := systemctl(ctx, "show", "--value", "--property=UnitFileState", serviceName)
	s := service{installed: true, enabled: state != "disabled", fromScript: exists(scriptServiceUnit)}
	dirs, err := serviceDirs(serviceConfig)
	if err == nil {
		s.dirs, s.hasCluster = dirs, holdsCluster(dirs)
	}
	s.configErr = cmp.Or(config.Load(config.Default(), serviceConfig), err)
	return s
}

// serviceDirs returns the directories that the service's configuration file selects. It ignores the other keys,
// because the pods of an agent that rejects them keep running.
func serviceDirs(file string) (agentdirs.Dirs, error) {
	var c agentdirs.Dirs // its JSON names are the keys
	text, readErr := os.ReadFile(file)
	if err := cmp.Or(readErr, yaml.Unmarshal(text, &c)); err != nil {
		return agentdirs.Dirs{}, err
	}
	c.Data, c.Run = cmp.Or(c.Data, agentdirs.DataDir), cmp.Or(c.Run, agentdirs.RunDir)
	const workDir = "/" // of a systemd service
	return agentdirs.Dirs{Data: absoluteIn(workDir, c.Data), Run: absoluteIn(workDir, c.Run)}.Resolve()
}

// absoluteIn resolves a relative path against dir.
func absoluteIn(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// holdsCluster reports whether a data directory has a cluster's state or a node's identity, or is in use. A purge
// and a failed join leave neither.
func holdsCluster(d agentdirs.Dirs) bool {
	inUse, _ := d.Taken() // false with an error
	return inUse || d.IsMember() || exists(filepath.Join(d.Data, "journal"))
}

// defaultDirs returns the directories of an agent without any settings.
func defaultDirs() agentdirs.Dirs {
	d, _ := config.Default().Dirs().Resolve() // a directory that cannot be resolved stays as it is
	return d
}

// lastAgent is the agent that runs in the default run directory, or that ran there last since the boot.
type lastAgent struct {
	dirs       agentdirs.Dirs // zero if there is none
	hasCluster bool
	running    bool
	isService  bool // it runs with the service's configuration file
}

func findLastAgent() (last lastAgent) {
	dirs, known, _ := agentdirs.At(defaultDirs().Socket()) // a command that needs the owner file reports its damage
	if !known {
		return last
	}
	last.dirs, last.hasCluster = dirs, holdsCluster(dirs)
	if pid, _ := dirs.PID(); pid != 0 {
		if p, err := inspectAgent(pid, dirs); err == nil { // only root can inspect the agent
			last.running, last.isService = true, p.flags["config"] == serviceConfig && p.flags["data-dir"] == ""
		}
	}
	return last
}

// implicitAgent returns the data directory and the configuration file of the agent that a command means if no flag
// selects one. Empty results stand for the defaults.
func (s service) implicitAgent(last lastAgent, defaults agentdirs.Dirs) (dataDir, file string) {
	if s.configErr == nil {
		file = serviceConfig
	}
	outsideSystemd := last.dirs == defaults && last.hasCluster && (last.running || s.dirs != defaults)
	switch {
	case !s.installed:
		return "", ""
	case last.isService: // the file may have been edited since the agent started
		return last.dirs.Data, file
	case outsideSystemd:
		return "", ""
	}
	return s.dirs.Data, file
}
