//go:build integration

package faults_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

// damageKind is what happens to a file or directory.
type damageKind string

const (
	deleted   damageKind = "deleted"
	emptied   damageKind = "emptied"
	truncated damageKind = "truncated"
	flipped   damageKind = "bit flipped"
	stale     damageKind = "stale copy"
)

// wholeDirectory is the pattern of the data directory itself.
const wholeDirectory = "."

// outcome is how a node handled a case.
type outcome string

const (
	started       outcome = "started with all writes"
	refused       outcome = "refused with advice that worked"
	notApplicable outcome = "not applicable"
)

// stateEntries are the names in a data directory, except for containerd's files, pods'
// directories with their mounts, and files that an administrator moved aside.
func stateEntries(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	must.Succeed(t, err)
	for _, e := range entries {
		if name := e.Name(); name != "containerd" && name != "pods" && !strings.Contains(name, ".damaged") {
			names = append(names, name)
		}
	}
	return names
}

// variable matches the generated parts of a path: UIDs, pod names, hashes, timestamps and sequence numbers.
var variable = regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f-]{27}|canary-[a-z0-9]{5}|[0-9a-f]{12,}|[0-9][0-9.TZ-]*[0-9Z]|[0-9]`)

// patterns maps the files and directories in a data directory to their paths, with * for
// the parts that vary. It leaves out containerd's own files and what is mounted.
func patterns(t *testing.T, dir string) map[string][]string {
	t.Helper()
	var root unix.Stat_t
	must.Succeed(t, unix.Stat(dir, &root))
	found := map[string][]string{}
	must.Succeed(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		var info unix.Stat_t
		if err != nil || name == "." || unix.Lstat(filepath.Join(dir, name), &info) != nil {
			return nil // the agent has just removed it
		}
		if info.Dev != root.Dev || name == "containerd" || strings.Contains(name, ".damaged") || strings.Contains(name, "set-aside-") {
			if e.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		if e.Type().IsRegular() || e.IsDir() && !strings.HasPrefix(name, "pods") {
			pattern := variable.ReplaceAllString(name, "*")
			found[pattern] = append(found[pattern], name)
		}
		return nil
	}))
	return found
}

// applies reports whether a path in a node's data directory can suffer that kind of damage.
func (n *node) applies(name string, kind damageKind) bool {
	switch kind {
	case deleted:
		return true
	case stale:
		_, err := os.Stat(filepath.Join(n.stale, name))
		return err == nil
	}
	_, used := readUsed(filepath.Join(n.Data, name))
	return used > 0
}

// readUsed returns a file's content and its length without preallocated space; 0 for a directory.
func readUsed(path string) (data []byte, used int) {
	data, _ = os.ReadFile(path)
	return data, len(bytes.TrimRight(data, "\x00"))
}

// inflict damages a path in a node's data directory. n.stale is a copy of that directory from earlier in the test.
func (s *system) inflict(n *node, name string, kind damageKind, random *rand.Rand) {
	t, path := s.t, filepath.Join(n.Data, name)
	data, used := readUsed(path)
	switch at := random.IntN(max(used, 1)); {
	case name == wholeDirectory:
		for _, name := range stateEntries(t, n.Data) {
			must.Succeed(t, os.RemoveAll(filepath.Join(n.Data, name)))
		}
		copyTree(t, n.stale+"/.", n.Data)
	case kind == deleted:
		must.Succeed(t, os.RemoveAll(path))
	case kind == stale:
		must.Succeed(t, os.RemoveAll(path))
		copyTree(t, filepath.Join(n.stale, name), path)
	case kind == emptied:
		must.Succeed(t, os.Truncate(path, 0))
	case kind == truncated:
		must.Succeed(t, os.Truncate(path, int64(at)))
	case kind == flipped:
		data[at] ^= 1 << random.IntN(8)
		must.Succeed(t, os.WriteFile(path, data, 0))
	}
}

// damage kills a node's agent, damages a path that matches pattern, starts the agent, follows its advice if it refuses,
// and checks the invariants. They are that every acknowledged write is present, and that no other node restarts its
// container (system_test.go).
func (s *system) damage(n *node, pattern string, kind damageKind, random *rand.Rand) outcome {
	s.t.Helper()
	names := []string{wholeDirectory}
	if pattern != wholeDirectory {
		names = patterns(s.t, n.Data)[pattern]
	}
	if names = slices.DeleteFunc(names, func(name string) bool { return !n.applies(name, kind) }); len(names) == 0 {
		return notApplicable
	}
	name := names[random.IntN(len(names))]
	what := fmt.Sprintf("%s on %s: %s", name, n.Name, kind)
	before := s.containers()
	n.Kill()
	result, began := started, time.Now()
	s.inflict(n, name, kind, random)
	n.disk.Sync() // or a later power cut would damage the file again
	var followed []string
	s.whileWriting(time.Second, func() { followed = s.startOrFollowAdvice(n, what, random) })
	if len(followed) > 0 {
		result = refused
	}
	// A remedy that announces a loss of data is acceptable only without other servers. The lost writes are then
	// excused.
	if slices.ContainsFunc(followed, func(purpose string) bool { return strings.Contains(purpose, "losing all") }) {
		if len(s.servers()) > 1 {
			s.t.Errorf("%s: advised to lose data that the other servers have: %v", what, followed)
		}
		for _, name := range s.missing(n) {
			delete(s.acked, name)
		}
		s.awaitCurrentPod(n)
	}
	s.verify(what)
	ownFile := strings.HasPrefix(name, "pods/") // a pod whose own files are damaged may restart
	if ownFile {
		n.awaitRestart(before[n])
	}
	if result == refused || ownFile {
		s.checkContainers(what, before, n)
	} else {
		s.checkContainers(what, before)
	}
	if result == refused {
		s.copyData(n) // the node may have a new identity
	}
	s.t.Logf("%s: %s %q (%s)", what, result, followed, time.Since(began).Round(100*time.Millisecond))
	return result
}
