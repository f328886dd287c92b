package upgrade

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

// role orders the nodes' restarts.
type role int

const (
	follower role = iota
	leader
	worker
)

func (r role) String() string { return [...]string{"follower", "leader", "worker"}[r] }

// node is a member of the cluster, with its response to the query for its installation.
type node struct {
	name         string
	role         role
	version      string // as its Node reports it
	restarting   bool   // its Node shows that it is trying a new release
	installation *messages.Installation
	err          error // of the query

	kubernetes     string // the Kubernetes version as which a server behaves; empty for other nodes and for older agents
	unreachable    bool
	supportsLatest bool // it declares the feature of kubeversion.Latest
}

// action is what a node needs.
type action int

const (
	upToDate action = iota
	restart         // the command upgrades it
	byHand          // an administrator must upgrade it
	blocked         // it is unreachable or unhealthy
)

// step is what the upgrade does with one node.
type step struct {
	node
	action  action
	archive *archive // for restart
	advice  string   // for byHand and blocked
}

// plan has a step for each node, in the order of their restarts.
type plan []step

func newPlan(nodes []node, r *release) (p plan, err error) {
	for _, n := range nodes {
		s, err := stepFor(n, r)
		if err != nil {
			return nil, err
		}
		p = append(p, s)
	}
	slices.SortFunc(p, func(a, b step) int { return cmp.Or(cmp.Compare(a.role, b.role), cmp.Compare(a.name, b.name)) })
	return p, nil
}

func stepFor(n node, r *release) (step, error) {
	s := step{node: n}
	installed := n.installation
	s.archive = r.archives[installed.GetArchitecture()]
	switch {
	case errors.Is(n.err, errors.ErrUnsupported):
		s.action, s.advice = byHand, "its version is older than this command: install the release there with install.sh or the package manager, as it was installed"
	case n.err != nil:
		s.action, s.advice = blocked, fmt.Sprintf("it does not respond (%v): start it, or delete its Node if it is permanently lost", n.err)
	case runsRelease(installed, r):
		s.action = upToDate
	case installed.GetMethod() != messages.Installation_SCRIPT:
		s.action, s.advice = byHand, manualCommand(installed, r)
	case s.archive == nil:
		return s, fmt.Errorf("%s has no archive for linux/%s, which node %s needs: add it to the TARGETS of \"make dist\"", r.source, installed.GetArchitecture(), n.name)
	case installed.GetProblem() != "":
		s.action, s.advice = blocked, fmt.Sprintf("%s; see \"troupe why node %s\"", installed.GetProblem(), n.name)
	default:
		s.action = restart
	}
	return s, nil
}

// runsRelease prefers the archive's checksum, which also tells two builds of one version apart.
func runsRelease(i *messages.Installation, r *release) bool {
	if a := r.archives[i.GetArchitecture()]; a != nil && i.GetRunningArchive() != "" {
		return a.checksum == i.GetRunningArchive()
	}
	return r.isVersion(i.GetVersion())
}

var rpmArchitectures = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}

// manualCommand tells how to upgrade a node that install.sh has not installed.
func manualCommand(i *messages.Installation, r *release) string {
	var manager, file string
	switch arch := i.GetArchitecture(); i.GetMethod() {
	case messages.Installation_DEB:
		manager, file = "apt", fmt.Sprintf("troupe_%s_%s.deb", r.version, arch)
	case messages.Installation_RPM:
		manager, file = "dnf", fmt.Sprintf("troupe-%s.%s.rpm", r.version, cmp.Or(rpmArchitectures[arch], arch))
	case messages.Installation_CONTAINER:
		return "it runs in a container: replace that with a container of the release's image, with the same volume"
	default:
		return fmt.Sprintf("its programs were copied to %s: replace them and restart the agent, or install the release with install.sh", i.GetDirectory())
	}
	if !r.files[file] {
		return fmt.Sprintf("%s owns it, but the release has no %s: add that format to \"make dist\"", manager, file)
	}
	return fmt.Sprintf("%s owns it: copy %s to the node, and run there: %s install ./%s", manager, r.location(file), manager, file)
}

// runnable returns the steps that the command can take now. The reason explains any restart that must wait.
func (p plan) runnable() (steps []step, reason string) {
	serverPending := false
	for _, s := range p {
		switch {
		case s.role == worker:
		case s.action == blocked || s.action == upToDate && s.installation.GetProblem() != "":
			return nil, "server " + s.name + " is not healthy, and restarting another could cost the quorum"
		case errors.Is(s.err, errors.ErrUnsupported):
			// A node that tries a release requests longer failure timeouts in an annotation. A server that predates
			// this command would ignore that as the leader, and could evict the node's pods.
			return nil, "server " + s.name + " is too old to keep the pods of a restarting node"
		case s.action == byHand:
			serverPending = true
		}
	}
	for _, s := range p {
		switch {
		case s.action != restart:
		case s.role == worker && serverPending:
			reason = "workers are upgraded after all servers"
		default:
			steps = append(steps, s)
		}
	}
	return steps, reason
}

func (p plan) print(w io.Writer, r *release) error {
	runnable, _ := p.runnable()
	rows := [][]string{{"NODE", "ROLE", "VERSION", "ACTION"}}
	for _, s := range p {
		text := [...]string{upToDate: "none", restart: "wait", byHand: "upgrade by hand", blocked: "repair"}[s.action]
		if slices.ContainsFunc(runnable, func(other step) bool { return other.name == s.name }) {
			text = "upgrade to " + r.version
		}
		rows = append(rows, []string{s.name, s.role.String(), cmp.Or(s.installation.GetVersion(), s.version, "-"), text})
	}
	return output.Table(w, rows)
}

// describeRemaining describes the nodes that the command cannot upgrade now. It is empty if there are none.
func (p plan) describeRemaining() string {
	runnable, reason := p.runnable()
	var lines, waiting []string
	for _, s := range p {
		if s.advice != "" {
			lines = append(lines, fmt.Sprintf("  %s: %s", s.name, s.advice))
		} else if s.action == restart && !slices.ContainsFunc(runnable, func(other step) bool { return other.name == s.name }) {
			waiting = append(waiting, s.name)
		}
	}
	if len(waiting) > 0 {
		lines = append(lines, fmt.Sprintf("  %s: waiting, because %s", strings.Join(waiting, ", "), reason))
	}
	if len(lines) == 0 {
		return ""
	}
	return "these nodes need your attention, servers first and one at a time. Then run the command again:\n" + strings.Join(lines, "\n")
}
