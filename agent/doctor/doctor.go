// Package doctor checks whether a host can run an agent. Each check reads the host through
// a [Probe] and reports a finding, with a remedy if there is a problem. No check leaves a change behind.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/dns/custom"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/conflict"
	"github.com/troupe-sh/troupe/runtime/host"
)

// Status of a check.
type Status string

// The statuses.
const (
	OK   Status = "OK"
	Warn Status = "WARN" // the node works, but is limited or at risk
	Fail Status = "FAIL" // the agent or its pods cannot run
)

// Finding is the result of a check.
type Finding struct {
	Check  string `json:"check"`
	Status Status `json:"status"`
	Found  string `json:"found"`
	Remedy string `json:"remedy,omitempty"` // how to fix the problem
}

// Subject has the settings of the agent to check, which need not be running.
type Subject struct {
	Dirs       agentdirs.Dirs
	Socket     string
	Name       string // node name; empty for the host name
	Containerd string // socket path; empty for the host's containerd or a private one
	Private    bool   // the agent starts and stops that containerd
	PodCIDR    netip.Prefix
	Services   netip.Prefix // Service range
	Domain     string       // cluster domain
	Version    string       // version of the CLI
	Role       Role

	Network    clusternet.Options // the IPv6 ranges, and whether CNI plugins provide the pod network
	CNIConfDir string             // empty for the default
	CNIBinDir  string             // colon-separated; empty for the default
	CNIChain   string             // empty if there is none

	ResolvConf string         // empty for the host's
	DNSRecords custom.Records // from --dns-record

	CertsDir     string // settings of image registries
	RegistryAuth string // empty if the node has no registry credentials
}

// Role is a node's cluster membership, which determines the settings that can still change.
type Role uint8

// The roles.
const (
	NewNode    Role = iota // no agent has run on the data directory
	SingleNode             // of a single-node cluster
	Member                 // of a multi-node cluster
)

// SetRanges sets the pod ranges and the Service ranges from the values of their flags. A range that is
// missing or invalid is left unchanged.
func (s *Subject) SetRanges(pods, services string) {
	if p, p6, err := config.ParseRanges(pods); err == nil {
		s.PodCIDR, s.Network.Pods6 = p, cmp.Or(p6, s.Network.Pods6)
	}
	if p, p6, err := config.ParseRanges(services); err == nil {
		s.Services, s.Network.Services6 = p, cmp.Or(p6, s.Network.Services6)
	}
}

// Room is the capacity and free space of a file system.
type Room struct {
	Free, Total, FreeFiles, TotalFiles uint64
	ReadOnly                           bool
}

// Agent is the status of an agent.
type Agent struct {
	PID       int // 0 if no agent is running
	Version   string
	Node      string
	Ready     bool
	NotReady  string // the reason, unless Ready
	Skew      string // describes the nodes whose clocks are skewed; empty if there are none
	Discovery Discovery

	// Disconnected is why the agent cannot confirm Ready with its cluster; empty if it can.
	Disconnected string
	// NoLeader is why the agent knows no leader; empty if it knows one, or does not respond.
	NoLeader, NoLeaderRemedy string

	CAExpired time.Time // zero unless the cluster's CA has expired
}

// Errors of a [Probe]. Each method's comment lists those that it returns.
var (
	ErrNotFound = errors.New("not found")
	ErrNotRoot  = errors.New("needs root")
	ErrTaken    = errors.New("already in use")
)

// Probe inspects a host. [Machine] implements it for the local host.
type Probe interface {
	// ReadFile reads a kernel or system file. ErrNotFound.
	ReadFile(path string) (string, error)
	// ReadDir returns the names in a directory. ErrNotFound.
	ReadDir(path string) ([]string, error)
	// CNI loads the CNI configuration or chain as the agent does, and checks its plugins.
	// ErrNotRoot, [cni.ErrNoConfiguration].
	CNI(s Subject) (CNIConfiguration, error)
	// Program returns the path of an installed program. ErrNotFound.
	Program(name string) (string, error)
	// Output runs a program and returns its standard output.
	Output(ctx context.Context, program string, args ...string) (string, error)
	// Room describes the file system of dir, which need not exist yet.
	Room(dir string) (Room, error)
	// OpenFiles returns the limit on a process's open files.
	OpenFiles() (uint64, error)
	// Root reports whether the checks run as root.
	Root() bool
	// Namespaces creates temporary network, IPC and UTS namespaces. ErrNotRoot.
	Namespaces() error
	// Links creates a veth pair in a temporary network namespace. ErrNotRoot.
	Links() error
	// Nftables creates NAT rules in a temporary network namespace. ErrNotRoot.
	Nftables() error
	// PacketQueue opens a netfilter queue, and adds a rule for it, in a temporary network namespace. ErrNotRoot.
	PacketQueue() error
	// Firewalls finds the firewalls that block pod traffic. The result's Made lists those
	// to which the agent can add allow rules. ErrNotRoot.
	Firewalls(ctx context.Context, p netproxy.Passage) (netproxy.Admission, error)
	// RuleConflicts finds the rules of other programs that divert or drop traffic to a running agent's cluster. ErrNotRoot.
	RuleConflicts(s Subject) ([]conflict.Conflict, error)
	// Networks returns the host's addresses and routes, without Troupe's own.
	Networks() ([]host.Network, error)
	// Networks6 is Networks for IPv6.
	Networks6() ([]host.Network, error)
	// Free checks that an address, which need not be assigned to the host, has no UDP or TCP
	// listener. ErrTaken, ErrNotRoot.
	Free(ctx context.Context, at netip.AddrPort) error
	// Names queries a DNS server for the dns-version record that every cluster domain has. ErrNotFound.
	Names(ctx context.Context, at netip.AddrPort, domain string) error
	// Now returns the time, and whether the clock is synchronised.
	Now() (now time.Time, synchronised bool, err error)
	// Listens connects to a unix socket. ErrNotFound: the socket is missing or has no listener.
	Listens(ctx context.Context, socket string) error
	// Containerd returns the version of the containerd at socket. ErrNotFound, ErrNotRoot.
	Containerd(ctx context.Context, socket string) (string, error)
	// CheckData verifies the data directory. ErrNotFound: it is empty; [agentdirs.ErrTaken]: an
	// agent runs on it; ErrNotRoot.
	CheckData(ctx context.Context, dirs agentdirs.Dirs) (agentdirs.DataCheck, error)
	// Agent returns the status of the subject's agent, with an error if it does not respond.
	Agent(ctx context.Context, s Subject) (Agent, error)
}

// Examine runs every check, in order.
func Examine(ctx context.Context, p Probe, s Subject) []Finding {
	e := &examination{Probe: p, Subject: s}
	e.agent, e.agentErr = p.Agent(ctx, s)
	findings := make([]Finding, 0, len(checks))
	for _, c := range checks {
		findings = append(findings, c.run(ctx, e))
	}
	return findings
}

// Fit reports whether no check failed.
func Fit(all []Finding) bool {
	return !slices.ContainsFunc(all, func(f Finding) bool { return f.Status == Fail })
}

// examination is one run of the checks.
type examination struct {
	Probe
	Subject
	agent    Agent
	agentErr error
}

type check struct {
	name    string
	inspect func(context.Context, *examination) Finding
}

func (c check) run(ctx context.Context, e *examination) Finding {
	f := c.inspect(ctx, e)
	f.Check = c.name
	return f
}

func ok(found string) Finding { return Finding{Status: OK, Found: found} }

func warn(found, remedy string) Finding { return Finding{Status: Warn, Found: found, Remedy: remedy} }

func fail(found, remedy string) Finding { return Finding{Status: Fail, Found: found, Remedy: remedy} }

// unknown returns the finding of a check that could not run.
func unknown(err error) Finding {
	if errors.Is(err, ErrNotRoot) {
		return warn("not checked: requires root", `run "troupe doctor" as root`)
	}
	return warn("cannot be checked: "+err.Error(), checkManually)
}

const checkManually = "check it manually"

// unchecked reports whether f is the result of an error of the probe.
func (f Finding) unchecked() bool { return f.Remedy == checkManually }
