//go:build linux

package agentdirs

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/troupe-sh/troupe/internal/advice"
)

// A data directory whose disk is not mounted looks like that of a new node. An agent would start an empty cluster in
// it, and delete the real cluster's containers as orphans. The host therefore keeps a record of each agent outside
// its data directory, until a purge.

// recordsDir has one file for each containerd namespace. A moved data directory keeps its namespace, and so replaces
// the record of its earlier path.
var recordsDir = "/var/lib/troupe.agents"

// stateEntries identify a node. Unlike the log and the lock, a start that is refused creates none of them.
var stateEntries = []string{"agent.json", "api", "feed", "journal", "pki"}

type hostRecord struct {
	DataDir  string   `json:"dataDir"`
	Settings Settings `json:"settings"`
}

// records returns the host's records of the data directory by file. It skips those that cannot be read.
func (d Dirs) records() map[string]Settings {
	found := map[string]Settings{}
	files, _ := filepath.Glob(filepath.Join(recordsDir, "*.json")) // the pattern is valid
	for _, file := range files {
		var r hostRecord
		text, err := os.ReadFile(file)
		if err == nil && json.Unmarshal(text, &r) == nil && r.DataDir == d.Data {
			found[file] = r.Settings
		}
	}
	return found
}

// RecordOnHost records that an agent uses the data directory, with the settings of [Dirs.Write].
func (d Dirs) RecordOnHost() error {
	s, known, err := d.Read()
	if err != nil || !known {
		return err
	}
	file := filepath.Join(recordsDir, s.ContainerdNamespace+".json")
	earlier := d.records()
	if earlier[file] != s {
		if err := writeRecord(file, hostRecord{DataDir: d.Data, Settings: s}); err != nil {
			return err
		}
	}
	delete(earlier, file)
	return removeRecords(earlier)
}

func writeRecord(file string, r hostRecord) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		if err := os.MkdirAll(recordsDir, 0o755); err != nil {
			return err
		}
		err := writeDurably(file, text)
		removedByPurge := errors.Is(err, os.ErrNotExist) // that of another agent, which removes the empty directory
		if !removedByPurge || attempt == 3 {
			return err
		}
	}
}

// RemoveHostRecord undoes [Dirs.RecordOnHost], so that a new node can start in the data directory.
func (d Dirs) RemoveHostRecord() error { return removeRecords(d.records()) }

func removeRecords(records map[string]Settings) error {
	for file := range records {
		if err := os.Remove(file); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		_ = os.Remove(recordsDir) // fails while it has other records
	}
	return nil
}

// Vanished reports whether an agent has used the data directory, which is now missing or empty although it was not
// purged. It also returns that agent's settings.
func (d Dirs) Vanished() (Settings, bool) {
	hasEntry := func(name string) bool {
		_, err := os.Lstat(filepath.Join(d.Data, name))
		return !errors.Is(err, os.ErrNotExist) // the agent reports a failed disk itself
	}
	if !slices.ContainsFunc(stateEntries, hasEntry) {
		for _, s := range d.records() { // there is at most one
			return s, true
		}
	}
	return Settings{}, false
}

// CheckVanished fails if the data directory has vanished.
func (d Dirs) CheckVanished() error {
	s, vanished := d.Vanished()
	if !vanished {
		return nil
	}
	used := Dirs{Data: d.Data, Run: s.RunDir}
	return advice.New(fmt.Errorf("the data directory %s of node %s is missing or empty, as when its disk is not mounted; nothing was changed", d.Data, s.Node),
		advice.Option{
			Purpose:  "continue with the node's data, mount its disk or put the directory back, and run",
			Commands: []string{used.Command("up", "--detach")},
		},
		advice.Option{
			Purpose:  "start a new node here, which deletes the old node's containers and images",
			Commands: []string{used.Command("down", "--purge")},
		})
}
