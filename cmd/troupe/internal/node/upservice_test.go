//go:build linux

package node

import (
	"errors"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// want is a part of the reason why the agent runs outside systemd, or "" for the service.
func TestWhenUpStartsTheService(t *testing.T) {
	empty := service{installed: true, dirs: standardDirs}
	used := service{installed: true, dirs: standardDirs, hasCluster: true}
	moved := service{installed: true, dirs: movedDirs, hasCluster: true}
	script := service{installed: true, dirs: standardDirs, fromScript: true}
	dataDir, maxPods := flagValues{"data-dir": movedDirs.Data}, flagValues{"max-pods": "200"}
	for name, c := range map[string]struct {
		service service
		given   flagValues
		change  func(*upRequest)
		want    string
	}{
		"no flags":                {service: used},
		"a new data directory":    {service: empty, given: dataDir},
		"the same data directory": {service: moved, given: dataDir},
		"a cluster in the way":    {service: used, given: dataDir, want: "holds a cluster"},
		"an invalid file":         {service: service{installed: true, configErr: errors.New("unknown key")}, given: dataDir, want: "no valid configuration"},
		"no service":              {given: dataDir, want: "not installed"},
		"--run-dir":               {service: empty, given: flagValues{"data-dir": "/srv/b", "run-dir": "/run/b"}, want: "--run-dir"},
		"--config":                {service: empty, given: flagValues{"data-dir": "/srv/b", "config": "b.yaml"}, want: "--config"},
		"--restart=false":         {empty, dataDir, func(r *upRequest) { r.restart = false }, "--restart"},
		"in the foreground":       {empty, dataDir, func(r *upRequest) { r.detach = false }, "--detach"},
		"a socket":                {empty, dataDir, func(r *upRequest) { r.socket = true }, "--socket"},
		"another network":         {empty, dataDir, func(r *upRequest) { r.otherNetwork = true }, "network namespace"},

		"a setting after install.sh":        {service: script, given: maxPods},
		"a setting with a package":          {service: used, given: maxPods, want: "deb or rpm"},
		"a setting for a join":              {empty, maxPods, func(r *upRequest) { r.join = true }, ""},
		"a setting after a move":            {service: moved, given: maxPods},
		"a setting for the default cluster": {moved, maxPods, func(r *upRequest) { r.defaultInUse = true }, "deb or rpm"},
	} {
		request := upRequest{given: c.given, detach: true, restart: true}
		if c.change != nil {
			c.change(&request)
		}
		if got := c.service.refusal(request, standardDirs); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestNextBoot(t *testing.T) {
	second := agentdirs.Dirs{Data: "/srv/b", Run: "/run/b"}
	for _, c := range []struct {
		service service
		agent   agentdirs.Dirs
		suffix  string
	}{
		{service{dirs: standardDirs}, standardDirs, "the service troupe is disabled"},
		{service{enabled: true, configErr: errors.New("unknown key")}, movedDirs, `config check /etc/troupe/agent.yaml" succeeds`},
		{service{enabled: true, dirs: standardDirs}, standardDirs, "instead of this agent's flags"},
		{service{enabled: true, dirs: standardDirs, hasCluster: true}, movedDirs, "the cluster in /var/lib/troupe, not the one in /mnt/disk/troupe"},
		{service{enabled: true, dirs: standardDirs}, movedDirs, `"troupe up --detach --data-dir /mnt/disk/troupe" with its other settings`},
		{service{enabled: true, dirs: standardDirs}, second, "an empty cluster in /var/lib/troupe, not the one in /srv/b"},
	} {
		if got := c.service.nextBoot(c.agent); !strings.HasSuffix(got, c.suffix) {
			t.Errorf("got %q, want it to end in %q", got, c.suffix)
		}
	}
}
