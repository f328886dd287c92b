// Package doctor checks whether a host can run an agent. Each check reads the host through
// a [Probe] and reports a finding, with a remedy if there is a problem. No check changes the host.
package doctor

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/internal/place"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Status of a check.
type Status string

// The statuses.
const (
	OK   Status = "OK"
	Warn Status = "WARN" // it works, but not everything, or not for ever
	Fail Status = "FAIL" // an agent, or its pods, do not run like this
)

// Finding is what a check found.
type Finding struct {
	Check  string `json:"check"`
	Status Status `json:"status"`
	Found  string `json:"found"`
	Remedy string `json:"remedy,omitempty"` // what to do about it
}

// Subject is whose place is looked at: an agent that runs, or would be started
// with this.
type Subject struct {
	Dirs       place.Dirs
	Socket     string
	Name       string // of the node; empty: the host's
	Containerd string // address; empty: the machine's own, or one that the agent runs itself
	Private    bool   // that one is the agent's own, which goes with it
	PodCIDR    netip.Prefix
	Services   netip.Prefix // where services get their addresses of
	Domain     string       // that their names end in
	Version    string       // of the command that asks
	Role       Role
}

// Role is how far a node has come, which determines the settings that can still change.
type Role uint8

// The roles.
const (
	NewNode    Role = iota // no agent has run on the data directory
	SingleNode             // of a single-node cluster
	Member                 // of a multi-node cluster
)

// SetRanges sets the pod range and the Service range. An invalid one is left unchanged.
func (s *Subject) SetRanges(pods, services string) {
	if p, err := netip.ParsePrefix(pods); err == nil {
		s.PodCIDR = p
	}
	if p, err := netip.ParsePrefix(services); err == nil {
		s.Services = p
	}
}

// Room is what a file system holds.
type Room struct {
	Free, Total, FreeFiles, TotalFiles uint64
	ReadOnly                           bool
}

// Agent is how an agent fares.
type Agent struct {
	PID      int // 0: none runs
	Version  string
	Node     string
	Ready    bool
	NotReady string // why
	Skew     string // describes the nodes whose clocks are skewed; empty if there are none
}

// What a probe cannot tell.
var (
	ErrNotFound = errors.New("not found")
	ErrNotRoot  = errors.New("needs root")
	ErrTaken    = errors.New("already in use")
)

// Probe looks at the machine. Machine is the real one.
type Probe interface {
	// ReadFile reads one of the kernel's or the system's files. ErrNotFound.
	ReadFile(path string) (string, error)
	// ReadDir returns the names in a directory. ErrNotFound.
	ReadDir(path string) ([]string, error)
	// Program finds one that is installed. ErrNotFound.
	Program(name string) (string, error)
	// Output runs one and returns what it prints.
	Output(ctx context.Context, program string, args ...string) (string, error)
	// Room is that of the file system that a directory is on, or would be.
	Room(dir string) (Room, error)
	// OpenFiles is how many files a process may have open at most.
	OpenFiles() (uint64, error)
	// Root tells whether the checks run as root.
	Root() bool
	// Namespaces makes network, IPC and UTS namespaces that go at once. ErrNotRoot.
	Namespaces() error
	// Links makes a pair of links in a network namespace that goes at once. ErrNotRoot.
	Links() error
	// Nftables makes NAT rules in a network namespace that goes at once. ErrNotRoot.
	Nftables() error
	// PacketQueue opens a netfilter queue, and adds a rule for it, in a temporary network namespace. ErrNotRoot.
	PacketQueue() error
	// Firewalls looks for those that keep pods from what they need: Made are those
	// in which room for them can be made. ErrNotRoot.
	Firewalls(ctx context.Context, p netproxy.Passage) (netproxy.Admission, error)
	// Networks returns the host's addresses and routes, without Troupe's own.
	Networks() ([]host.Network, error)
	// Free tells whether nobody answers over UDP and TCP at an address, which need
	// not stand on the machine. ErrTaken, ErrNotRoot.
	Free(ctx context.Context, at netip.AddrPort) error
	// Names asks the one who answers DNS questions there for what every cluster's
	// DNS says of a domain. ErrNotFound: he does not say it.
	Names(ctx context.Context, at netip.AddrPort, domain string) error
	// Now is what the clock says, and whether somebody keeps it right.
	Now() (now time.Time, synchronised bool, err error)
	// Listens tells whether somebody answers at a unix socket. ErrNotFound: it
	// is not there, or nobody does.
	Listens(ctx context.Context, socket string) error
	// Containerd asks for the version of the one at a socket. ErrNotFound: none
	// is there; ErrNotRoot: it is not open to this user.
	Containerd(ctx context.Context, socket string) (string, error)
	// CheckData verifies the data directory. ErrNotFound: it is empty; [place.ErrTaken]: an
	// agent runs on it; ErrNotRoot.
	CheckData(ctx context.Context, dirs place.Dirs) (place.DataCheck, error)
	// Agent looks for the agent of these directories and asks how it fares; the
	// error says why it does not answer.
	Agent(ctx context.Context, s Subject) (Agent, error)
}

// Examine makes every check, in order.
func Examine(ctx context.Context, p Probe, s Subject) []Finding {
	e := &examination{Probe: p, Subject: s}
	e.agent, e.agentErr = p.Agent(ctx, s)
	findings := make([]Finding, 0, len(checks))
	for _, c := range checks {
		findings = append(findings, c.run(ctx, e))
	}
	return findings
}

// Fit tells whether no check failed.
func Fit(all []Finding) bool {
	for _, f := range all {
		if f.Status == Fail {
			return false
		}
	}
	return true
}

// examination is one run of the checks.
type examination struct {
	Probe
	Subject
	agent    Agent
	agentErr error
}

// check is one thing that is looked at.
type check struct {
	name string
	look func(context.Context, *examination) Finding
}

func (c check) run(ctx context.Context, e *examination) Finding {
	f := c.look(ctx, e)
	f.Check = c.name
	return f
}

func ok(found string) Finding { return Finding{Status: OK, Found: found} }

func warn(found, remedy string) Finding { return Finding{Status: Warn, Found: found, Remedy: remedy} }

func fail(found, remedy string) Finding { return Finding{Status: Fail, Found: found, Remedy: remedy} }

// unknown is the finding of what could not be looked at.
func unknown(err error) Finding {
	if errors.Is(err, ErrNotRoot) {
		return warn("not checked: requires root", `run "troupe doctor" as root`)
	}
	return warn("cannot be checked: "+err.Error(), checkManually)
}

const checkManually = "check it manually"

// unchecked reports whether f is the result of an error of the probe.
func (f Finding) unchecked() bool { return f.Remedy == checkManually }
