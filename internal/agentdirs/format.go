//go:build linux

package agentdirs

import (
	"fmt"
	"slices"
	"strings"
)

// Format is what a data directory requires of an agent.
type Format struct {
	// Features are names of package cluster/features. An agent must implement all of them.
	Features []string `json:"features,omitempty"`
	// Version is the version of an agent that implements them.
	Version string `json:"version,omitempty"`
}

// settingsFile is the content of agent.json.
type settingsFile struct {
	Settings
	Requires Format `json:"requires,omitzero"`
}

// withLegacyGuard keeps old agents from using a data directory whose features they lack.
// Agents that predate [Format] ignore the field requires. They do refuse to start, before they
// change anything, if serviceCIDR differs from their own, and they print its value. So a directory
// that has requirements stores a note after the CIDR.
func (f settingsFile) withLegacyGuard() settingsFile {
	if len(f.Requires.Features) > 0 {
		f.ServiceCIDR += fmt.Sprintf(" [STOP: this version of Troupe is too old for this data directory; install %s or newer]", f.Requires.Version)
	}
	return f
}

func (f settingsFile) withoutLegacyGuard() settingsFile {
	f.ServiceCIDR, _, _ = strings.Cut(f.ServiceCIDR, " ")
	return f
}

// Format returns what the data directory requires.
func (d Dirs) Format() (Format, error) {
	f, _, err := d.readSettings()
	return f.Requires, err
}

// Require adds features to the directory's format, on behalf of an agent of that version. Only the
// agent that holds the lock may call it, after [Dirs.Write].
func (d Dirs) Require(version string, features ...string) error {
	f, found, err := d.readSettings()
	if err != nil {
		return err
	}
	if !found {
		return fmt.Errorf("%s is missing: restart the agent to write it again", d.settingsPath())
	}
	all := slices.Concat(f.Requires.Features, features)
	slices.Sort(all)
	all = slices.Compact(all)
	if slices.Equal(all, f.Requires.Features) {
		return nil
	}
	f.Requires = Format{Features: all, Version: version}
	return d.writeSettings(f)
}
