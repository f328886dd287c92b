//go:build integration

package faults_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// option is one remedy that an agent prints when it refuses to start on damaged data.
type option struct {
	purpose  string
	commands []string
}

// optionText matches a line "To PURPOSE:" or "Or, to PURPOSE:", and the indented commands below it.
var optionText = regexp.MustCompile(`(?m)^(?:To|Or, to) (.*):((?:\n    .*)+)`)

func parseAdvice(text string) (options []option) {
	for _, m := range optionText.FindAllStringSubmatch(text, -1) {
		options = append(options, option{m[1], strings.Split(m[2], "\n    ")[1:]})
	}
	return options
}

// startOrFollowAdvice starts a node's agent. If it refuses, the test picks one of the advised
// options that fit the system, runs its commands, and starts the agent again. It returns the
// purposes of the options that it followed.
func (s *system) startOrFollowAdvice(n *node, what string, random *rand.Rand) (followed []string) {
	s.t.Helper()
	out, stderr, code := n.TryUp()
	if code == 0 {
		return nil
	}
	alone := len(s.nodes) == 1
	// Skip the remedy that discards all objects, and those that are meant for a cluster of another size.
	options := slices.DeleteFunc(parseAdvice(stderr), func(o option) bool {
		return strings.Contains(o.purpose, "no objects at all") ||
			strings.Contains(o.purpose, "only server") && !alone || strings.Contains(o.purpose, "join the cluster again") && alone
	})
	if len(options) == 0 {
		s.t.Fatalf("%s: the node refuses without usable advice: %s%s", what, out, stderr)
	}
	o := options[random.IntN(len(options))]
	if report, also, code := n.TryTroupe("", "doctor", "--data-dir", n.Data, "--run-dir", n.Run); code != 1 || !strings.Contains(report+also, o.commands[0]) {
		s.t.Errorf("%s: doctor exits with %d and does not advise %q: %s%s", what, code, o.commands[0], report, also)
	}
	var join []string
	for _, command := range o.commands {
		if out := s.run(n, command); strings.Contains(command, "token create") {
			join = []string{"--join", strings.TrimSpace(out)}
		}
	}
	n.disk.Sync()
	if out, again, code := n.TryUp(join...); code != 0 {
		s.t.Fatalf("%s: the node does not start after %q: %s%s\nIt had refused with: %s", what, o.commands, out, again, stderr)
	}
	if join != nil {
		n.LoadImages("busybox")
	}
	return []string{o.purpose}
}

// run runs an advised command in a shell, on the node that it is meant for. It fills in the advice's placeholders with
// the encryption key from an older copy of the data directory, and the snapshot that start has saved (system_test.go).
func (s *system) run(n *node, command string) string {
	s.t.Helper()
	command = strings.NewReplacer("PATH-TO-COPY", filepath.Join(n.stale, "seal.key"), "SNAPSHOT-FILE", s.snapshot).Replace(command)
	if strings.HasSuffix(command, "# on another server") {
		n = slices.DeleteFunc(s.servers(), func(other *node) bool { return other == n })[0]
	}
	troupe := n.TroupeCommand(s.t.Context()).Args
	path := filepath.Dir(troupe[len(troupe)-1]) + ":" + os.Getenv("PATH")
	return n.Exec("env", "PATH="+path, "TROUPE_SOCKET="+n.Socket, "sh", "-ec", command)
}
